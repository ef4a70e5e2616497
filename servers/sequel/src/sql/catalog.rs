//! What the front end knows of the definitions of a database: what they may do, and the names of types.
//!
//! Tables and functions are known by their names alone. The catalog assumes the worst of those that share a
//! name.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::reach::Source;
use super::{Reach, Reaches, Tokens, begins_with};

/// The definitions of one database.
#[derive(Debug, Default)]
pub struct Catalog {
    /// The names of user-defined types, by OID.
    types: HashMap<u32, String>,
    reaches: Reaches,
    /// The channels that its functions notify by name.
    pub channels: Vec<String>,
    /// How often definitions had changed when it was last read, or failed to be.
    edition: AtomicU64,
    /// Whether definitions have changed since, and could not be read.
    is_outdated: AtomicBool,
}

impl Catalog {
    /// Reads the result of `storage/postgres/sources.sql`.
    ///
    /// # Errors
    ///
    /// It is malformed.
    pub fn of(json: &str) -> serde_json::Result<Self> {
        let (sources, types, channels): (Vec<Source>, _, _) = serde_json::from_str(json)?;
        Ok(Self { types, channels, reaches: Reaches::new(&sources), ..Self::default() })
    }

    /// Whether any function catches the refusal of its own write.
    #[must_use]
    pub fn has_hidden_writes(&self) -> bool {
        self.reaches.has_hidden_writes()
    }

    /// What a statement may do. `new` has the definitions of its own transaction.
    #[must_use]
    pub fn reach(&self, tokens: &Tokens<'_>, new: &Reaches) -> Reach {
        self.reaches.of(tokens, new)
    }

    /// Adds to `new` what a statement defines.
    pub fn define(&self, sql: &str, new: &mut Reaches) {
        if begins_with(sql, &["alter", "create"])
            || begins_with(sql, &["do"]) && sql.to_ascii_lowercase().contains("create")
        {
            self.reaches.define(&Tokens::of(sql), new);
        }
    }

    /// The edition of the definitions for which it stands.
    #[must_use]
    pub fn edition(&self) -> u64 {
        self.edition.load(Ordering::Relaxed)
    }

    /// Makes it stand for this edition.
    pub fn set_edition(&self, edition: u64) {
        self.edition.store(edition, Ordering::Relaxed);
    }

    /// Records that the database may have definitions which this catalog lacks.
    pub fn outdate(&self) {
        self.is_outdated.store(true, Ordering::Relaxed);
    }

    /// Whether [`Self::outdate`] was called.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::Relaxed)
    }

    pub(super) fn type_name(&self, oid: u32) -> Option<&str> {
        self.types.get(&oid).map(String::as_str)
    }
}
