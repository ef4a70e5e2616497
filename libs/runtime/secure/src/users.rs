//! The file of `--users`, in PgBouncer's format: one `"name" "password or verifier"` per line.

use std::collections::{HashMap, HashSet};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::OnceLock;
use std::time::SystemTime;

use ring::hmac;

use crate::files::{FileError, lines, read_text};
use crate::scram::{Hash, MIN_ITERATIONS, Verifier};
use crate::secret::{Secret, loggable};

/// What a comment begins with.
const COMMENT: [char; 2] = [';', '#'];

/// The users of a file.
#[derive(Debug, Default)]
pub struct Users {
    entries: HashMap<String, Entry>,
    /// The digests of all entries that this process has had.
    known: HashSet<Vec<u8>>,
    /// The latest [`Entry::since`] so far.
    latest: u64,
    warnings: Vec<String>,
}

#[derive(Debug)]
struct Entry {
    credential: Credential,
    /// Identifies the name with its password.
    digest: Vec<u8>,
    /// See [`Users::since`].
    since: u64,
}

#[derive(Debug)]
enum Credential {
    /// No password logs in, for this reason. The other lines of the file still count.
    Absent(&'static str),
    Verifier {
        verifier: Verifier,
        is_empty: OnceLock<bool>,
    },
    /// Its verifiers, one for each [`Derivation`], are derived on first use, so that a long file loads at once.
    Password {
        password: Secret,
        salt: Vec<u8>,
        derived: Box<[OnceLock<Verifier>; 3]>,
    },
}

#[derive(Clone, Copy)]
enum Derivation {
    Sha256,
    Sha512,
    Normalised,
}

/// Derives salts from names. A salt then survives a reload, and that of an unknown name looks like any other.
#[derive(Clone, Debug)]
pub(crate) struct Salts(hmac::Key);

impl Salts {
    pub(crate) fn new(key: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, key))
    }

    pub(crate) fn of(&self, user: &str) -> Vec<u8> {
        hmac::sign(&self.0, format!("salt of {user}").as_bytes()).as_ref()[..16].to_vec()
    }

    fn digest(&self, user: &str, password: &str) -> Vec<u8> {
        hmac::sign(&self.0, format!("entry of {user}\n{password}").as_bytes()).as_ref().to_vec()
    }
}

impl Users {
    pub(crate) fn read(path: &Path, salts: &Salts, previous: Option<&Self>) -> Result<Self, FileError> {
        let mut users =
            Self::parse(&read_text(path)?, salts).map_err(|problem| FileError::new(path, problem))?;
        let now = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_secs());
        if let Some(previous) = previous {
            users.succeed(previous, now);
        } else {
            // Unlike the time of modification, this one is not kept when a copy is put back.
            let changed = path.metadata().ok().and_then(|file| u64::try_from(file.ctime()).ok());
            users.begin(changed.unwrap_or(now).min(now));
        }
        Ok(users)
    }

    pub(crate) fn parse(text: &str, salts: &Salts) -> Result<Self, String> {
        let mut users = Self::default();
        for (number, line) in (1..).zip(lines(text).map(str::trim)) {
            if line.is_empty() || line.starts_with(COMMENT) {
                continue;
            }
            let (name, entry) =
                parse_line(line, salts).map_err(|problem| format!("line {number}: {problem}"))?;
            let mut warn = |what: &str| {
                users.warnings.push(format!("line {number} of --users: {:?} {what}", loggable(&name)));
            };
            if let Credential::Absent(reason) = entry.credential {
                warn(reason);
            }
            if users.entries.get(&name).is_some_and(|earlier| earlier.digest != entry.digest) {
                warn("has another password on an earlier line, which does not count");
            }
            users.known.insert(entry.digest.clone());
            users.entries.insert(name, entry);
        }
        if users.is_empty() {
            return Err("it contains no users: add a line \"NAME\" \"PASSWORD\"".to_owned());
        }
        Ok(users)
    }

    /// Any entry may have been absent until the file last `changed`.
    fn begin(&mut self, changed: u64) {
        self.latest = changed + 1;
        for entry in self.entries.values_mut() {
            entry.since = self.latest;
        }
    }

    fn succeed(&mut self, previous: &Self, now: u64) {
        self.latest = previous.latest;
        for (name, entry) in &mut self.entries {
            entry.since = match previous.entries.get(name) {
                Some(old) if old.digest == entry.digest => old.since,
                _ if previous.known.contains(&entry.digest) => now.max(previous.latest) + 1,
                // Other nodes may have read a new entry earlier, and have issued tokens for it.
                _ => previous.latest,
            };
            self.latest = self.latest.max(entry.since);
        }
        self.known.extend(previous.known.iter().cloned());
    }

    pub(crate) fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The first second since 1970 whose logins still count for this user; 0 if it is not in the file. It is later
    /// than all logins before a removal or a change of the password that was undone, so it may be a moment ahead.
    #[must_use]
    pub fn since(&self, name: &str) -> u64 {
        self.entries.get(name).map_or(0, |entry| entry.since)
    }

    /// The verifier of a user, if the file has its password or a verifier of this kind.
    #[must_use]
    pub fn verifier(&self, name: &str, hash: Hash) -> Option<&Verifier> {
        self.derive(name, hash, if hash == Hash::Sha256 { Derivation::Sha256 } else { Derivation::Sha512 })
    }

    /// The same with SHA-256, for clients that [normalise](Secret::normalised) their password.
    #[must_use]
    pub fn normalised_verifier(&self, name: &str) -> Option<&Verifier> {
        self.derive(name, Hash::Sha256, Derivation::Normalised)
    }

    fn derive(&self, name: &str, hash: Hash, derivation: Derivation) -> Option<&Verifier> {
        match &self.entries.get(name)?.credential {
            Credential::Absent(_) => None,
            Credential::Verifier { verifier, is_empty } => (verifier.hash == hash
                && !is_empty.get_or_init(|| verifier.is_of_empty_password()))
            .then_some(verifier),
            Credential::Password { password, salt, derived } => {
                Some(derived[derivation as usize].get_or_init(|| {
                    let password = match derivation {
                        Derivation::Normalised => &password.normalised(),
                        Derivation::Sha256 | Derivation::Sha512 => password,
                    };
                    Verifier::with_salt(hash, password.expose().as_bytes(), salt.clone(), MIN_ITERATIONS)
                }))
            }
        }
    }

    /// The password of a user, unless the file has only its verifier.
    #[must_use]
    pub fn password(&self, name: &str) -> Option<&Secret> {
        match &self.entries.get(name)?.credential {
            Credential::Absent(_) | Credential::Verifier { .. } => None,
            Credential::Password { password, .. } => Some(password),
        }
    }

    /// Whether the file has this user.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.entries.contains_key(name)
    }

    /// Whether there is no file.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

fn parse_line(line: &str, salts: &Salts) -> Result<(String, Entry), &'static str> {
    let (name, rest) = quoted(line).ok_or("write \"NAME\" \"PASSWORD\", with straight quotes")?;
    let (password, rest) =
        quoted(rest.trim_start()).ok_or("there is no password in quotes after the name")?;
    // Exports have a third field. After a password with a quote, it is rather the end of a line that was joined.
    let third = quoted(rest.trim_start()).filter(|(third, _)| third.is_empty() || !password.contains('"'));
    let rest = third.map_or(rest, |(_, rest)| rest).split(COMMENT).next().unwrap_or_default();
    if rest.starts_with(char::is_alphanumeric) || rest.contains('"') {
        return Err(
            "more follows the password: give each user a line, and write a quote in a password twice",
        );
    }
    let (digest, trimmed) = (salts.digest(&name, &password), password.trim());
    let is_md5 = |hash: &str| hash.len() == 32 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    let credential = if trimmed.is_empty() {
        Credential::Absent("has an empty password, and can log in only with a certificate")
    } else if name.trim().is_empty() {
        Credential::Absent("is an empty name, and cannot log in")
    } else if [&name, &password].iter().any(|text| text.contains(char::REPLACEMENT_CHARACTER)) {
        Credential::Absent("cannot log in, since its line is not in UTF-8: save the file in that encoding")
    } else if trimmed.strip_prefix("md5").is_some_and(is_md5) {
        return Err("this is an MD5 hash; give the password, or the SCRAM-SHA-256 verifier from pg_authid");
    } else if trimmed.starts_with("SCRAM-SHA-") {
        // A shell that has expanded its `$` leaves a text that must not become the password.
        let verifier = Verifier::parse(trimmed).ok_or("the SCRAM verifier is incomplete")?;
        Credential::Verifier { verifier, is_empty: OnceLock::new() }
    } else {
        Credential::Password {
            password: Secret::new(password),
            salt: salts.of(&name),
            derived: Box::default(),
        }
    };
    Ok((name, Entry { credential, digest, since: 0 }))
}

/// Parses a double-quoted string, in which `""` is an escaped quote. Returns it and the remaining text.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut rest = text.strip_prefix('"')?;
    let mut found = String::new();
    loop {
        let end = rest.find('"')?;
        found.push_str(&rest[..end]);
        rest = &rest[end + 1..];
        match rest.strip_prefix('"') {
            Some(after) => {
                found.push('"');
                rest = after;
            }
            None => return Some((found, rest)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Users, String> {
        Users::parse(text, &Salts::new(b"key"))
    }

    #[test]
    fn a_line_has_a_password_or_a_verifier() {
        let stored = Verifier::new(Hash::Sha256, b"open sesame", MIN_ITERATIONS);
        let text = format!("; users\r\n\"ann\" \"se\"\"cret\"\r\n\"bob\" \"{}\" \"\"\n", stored.to_text());
        let users = parse(&text).unwrap();
        assert!(users.verifier("ann", Hash::Sha256).unwrap().matches(b"se\"cret"));
        assert!(users.verifier("ann", Hash::Sha512).unwrap().matches(b"se\"cret"));
        assert_eq!(users.verifier("bob", Hash::Sha256), Some(&stored));
        assert_eq!((users.verifier("bob", Hash::Sha512), users.password("bob")), (None, None));
        assert_eq!(users.verifier("ann", Hash::Sha256), parse(&text).unwrap().verifier("ann", Hash::Sha256));
        assert!(!format!("{users:?}").contains("\"cret"));
    }

    #[test]
    fn a_password_has_a_verifier_for_each_spelling() {
        let users = parse("\"ann\" \"a\u{a0}b\"").unwrap();
        assert!(users.verifier("ann", Hash::Sha256).unwrap().matches("a\u{a0}b".as_bytes()));
        assert!(users.normalised_verifier("ann").unwrap().matches(b"a b"));
    }

    #[test]
    fn an_empty_password_is_none() {
        let hashed = Verifier::new(Hash::Sha256, b"", 16).to_text();
        let users = parse(&format!("\"a\" \"\"\n\"b\" \" \"\n\"c\" \"{hashed}\"\n\"d\" \"\u{ad}\"")).unwrap();
        for name in ["a", "b", "c"] {
            assert!(users.contains(name) && users.password(name).is_none());
            assert_eq!((users.verifier(name, Hash::Sha256), users.normalised_verifier(name)), (None, None));
        }
        assert!(!users.normalised_verifier("d").unwrap().matches(b""));
        assert!(users.warnings()[0].contains("line 1 of --users: \"a\" has an empty password"));
    }

    #[test]
    fn an_unusable_line_does_not_hold_up_the_others() {
        let users = parse("\"\" \"a\"\n\"ann\" \"\u{fffd}\"\n\"bob\" \"b\" \"infinity\"").unwrap();
        assert_eq!(["", "ann", "bob"].map(|name| users.password(name).is_some()), [false, false, true]);
        assert!(users.warnings()[0].contains("empty name") && users.warnings()[1].contains("UTF-8"));
    }

    #[test]
    fn every_line_end_separates_users() {
        for end in ["\n", "\r\n", "\r", "\r\r\n", "\n\u{feff}", " # \"x\"\r"] {
            let users = parse(&format!("# all{end}\"ann\" \"a\"{end}\"bob\"\t\"b\"{end}\u{1a}")).unwrap();
            assert_eq!(
                ["ann", "bob"].map(|name| users.password(name).unwrap().expose()),
                ["a", "b"],
                "{end:?}"
            );
        }
    }

    #[test]
    fn an_entry_that_returns_does_not_bring_back_its_logins() {
        let file = |line: &str| parse(&format!("\"bob\" \"b\"\n{line}")).unwrap();
        let (first, second) = ("\"ann\" \"first\"", "\"ann\" \"second\"");
        let mut users = file(first);
        users.begin(10);
        for (line, now, since) in
            [(second, 20, 11), (first, 30, 31), ("", 30, 0), (first, 30, 32), (first, 40, 32)]
        {
            let previous = std::mem::replace(&mut users, file(line));
            users.succeed(&previous, now);
            assert_eq!((users.since("ann"), users.since("bob")), (since, 11), "{line} at {now}");
        }
    }

    #[test]
    fn malformed_lines_are_reported_without_their_content() {
        for (text, reason) in [
            ("\"a\" \"b\"\nann hunter2", "line 2: write"),
            ("\"ann\" hunter2", "no password"),
            ("\"ann\" \"md5d41d8cd98f00b204e9800998ecf8427e\"", "MD5"),
            ("\"ann\" \"SCRAM-SHA-256$4096:hunter2\"", "incomplete"),
            ("\"a\" \"b\"\r\"ann\" \"hunter2\"\"bob\" \"c\"", "line 2: more follows"),
            ("\"ann\" \"a\"hunter2\"", "more follows"),
            ("\"ann\" \"SCRAM-SHA-256096:hunter2\"", "incomplete"),
            ("# nobody", "no users"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(reason) && !error.contains("hunter2"), "{error}");
        }
    }
}
