//! Classifies errors as results of a request or as faults of one server.

/// Whether every database returns this SQLSTATE for the request, so that it is the request's result. Other
/// errors stop the server until their cause is fixed: a request is never skipped because of them.
///
/// An unknown class counts as a fault, which costs only time.
#[must_use]
pub fn is_result(code: &str) -> bool {
    match code {
        // Another session of this server holds a lock.
        "55P03" => false,
        // The database was configured as read-only.
        "25006" => false,
        // The request has too few or too many values for its parameters.
        "08P01" => true,
        _ if needs_majority(code) => true,
        _ => {
            matches!(
                code.get(..2),
                Some(
                    "0A" | "0B"
                        | "0F"
                        | "0L"
                        | "0P"
                        | "0Z"
                        | "20"
                        | "21"
                        | "22"
                        | "23"
                        | "24"
                        | "25"
                        | "26"
                        | "27"
                        | "28"
                        | "2B"
                        | "2D"
                        | "2F"
                        | "34"
                        | "38"
                        | "39"
                        | "3B"
                        | "3D"
                        | "3F"
                        | "42"
                        | "44"
                        | "54"
                        | "55"
                        | "P0"
                )
            ) || is_user_defined(code)
        }
    }
}

/// Whether one server's installation can cause this error as well as the request can: a missing extension,
/// role, privilege, time zone or encoding, or a different version. It is a result only if the other servers
/// have it too (`ballot`).
///
/// Routine errors, such as a duplicate key, follow from the data and need no ballot.
pub(super) fn needs_ballot(code: &str) -> bool {
    matches!(code.get(..2), Some("0A" | "28" | "38" | "39" | "3D" | "3F" | "42"))
        || matches!(code, "22023" | "22P05" | "54001")
        || needs_majority(code)
}

/// Whether this error can indicate corruption as well as an ordinary mistake: a missing file, a foreign
/// table, a database that `dblink` cannot reach, or the catch-all code of extensions. One server's vote is
/// not enough, even if all others are offline.
pub(super) fn needs_majority(code: &str) -> bool {
    matches!(code.get(..2), Some("F0" | "HV")) || matches!(code, "08001" | "08003" | "58P01" | "XX000")
}

/// Whether an earlier request of the same transaction may have caused this error from within a function:
/// through a new enum value, an open cursor, or a table that is still in use.
pub(super) fn may_depend_on_earlier_request(code: &str) -> bool {
    matches!(code, "55P04" | "42P03" | "55006")
}

/// Whether the code is user-defined, as with `RAISE … USING ERRCODE`. The classes 5 to 9 and I to Z are
/// available for that, although PostgreSQL uses some of them.
fn is_user_defined(code: &str) -> bool {
    let class = code.get(..2).unwrap_or_default();
    let free = matches!(class.as_bytes().first(), Some(b'6'..=b'9' | b'I'..=b'Z'));
    free && !matches!(class, "XX")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_one_server_are_not_results() {
        for code in [
            "23505", "22012", "42601", "42P01", "P0001", "54000", "0A000", "55000", "U1234", "2D000", "08P01",
        ] {
            assert!(is_result(code), "{code} is the same everywhere");
        }
        assert!(
            ["XX000", "58P01", "08001", "08003"]
                .into_iter()
                .all(|code| is_result(code) && needs_ballot(code) && needs_majority(code))
        );
        for code in [
            "53100", "53200", "57014", "57P01", "58030", "08006", "40001", "40P01", "XX001", "25006",
            "55P03", "00", "",
        ] {
            assert!(!is_result(code), "{code} is one server's");
        }
    }
}
