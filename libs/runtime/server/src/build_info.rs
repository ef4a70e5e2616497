//! What identifies this build.

/// The version of the servers.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The commit that they are built from.
pub const COMMIT: &str = env!("COMMIT");
