//! Everyday work with keys, for kvctl and kvd's console (docs/guides/keys.md). It consists of ordinary transactions, so
//! the node checks the user's rights.
//!
//! | Module | What it does |
//! |---|---|
//! | [`store`] | the connection to the cluster, and the error |
//! | [`tree`] | lists one level |
//! | [`bulk`] | copies, renames, deletes and imports |
//! | [`versions`] | reads old values, replaces a value by compare-and-set, shows times |
//! | [`usage`] | ranks keys and prefixes by size and by changes |
//! | [`formats`] | reads the files of an import |

pub mod bulk;
pub mod formats;
pub mod rights;
pub mod store;
pub mod tree;
pub mod usage;
pub mod versions;
