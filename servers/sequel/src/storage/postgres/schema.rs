//! The schema `sequel`, which sequeld keeps in each database.

use xxhash_rust::xxh3::xxh3_64;

use super::changes;

pub(super) const SCHEMA: &str = include_str!("schema.sql");
const FUNCTIONS: &str = concat!(
    include_str!("functions.sql"),
    include_str!("turns.sql"),
    include_str!("advisory.sql"),
    include_str!("sessions.sql"),
    include_str!("replay.sql")
);

/// Every role calls the functions, also where the default privileges would forbid it. Only a trigger function has
/// `SECURITY DEFINER`.
const GRANT: &str = "GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA sequel TO PUBLIC;";

/// Queries the edition of a database's functions, which equals [`edition`] if they are current.
pub(super) const EDITION: &str =
    "SELECT prosrc FROM pg_catalog.pg_proc WHERE oid = to_regprocedure('sequel.edition()')";

pub(super) fn edition() -> String {
    format!("SELECT '{:016x}'", xxh3_64((FUNCTIONS.to_owned() + &changes::functions()).as_bytes()))
}

/// The statements that make or replace the functions.
pub(super) fn functions() -> String {
    format!(
        "{FUNCTIONS} {} CREATE OR REPLACE FUNCTION sequel.edition() RETURNS text LANGUAGE sql AS $${}$$; {GRANT}",
        changes::functions(),
        edition()
    )
}
