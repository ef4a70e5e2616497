//! Files and directories that survive a power cut, in places that the user chooses.
//!
//! A new name is durable only once its directory is synced. Logs and tables do that through their own file
//! systems, into which tests inject faults.

pub mod checksum;
mod descriptors;
mod directory;
mod file;
mod locked;
mod text;

pub use descriptors::{await_descriptor, is_out_of_descriptors};
pub use directory::{create_directory, create_private_directory, sync_parent};
pub use file::{PRIVATE_MODE, is_same_file, private};
pub use locked::LockedFile;
pub use text::escape_c1;
