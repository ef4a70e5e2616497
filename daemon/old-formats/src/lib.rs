//! Converts a state of the formats 2 to 5, which is a fjall database (docs/design/store.md#conversion).
//!
//! This crate reads the old database, and [`kvd_state::conversion`] loads its rows. No other crate knows fjall.

mod error;
mod foreign_files;
mod journal;
mod source;
mod value_files;

#[cfg(test)]
mod tests;

use std::path::Path;

pub use kvd_state::conversion::{ConversionError, needs_conversion};
use kvd_state::{Options, State, conversion};

/// Opens the state in `dir`, which is converted first if it has an earlier format.
///
/// # Errors
/// See [`ConversionError`].
pub fn convert_and_open(dir: &Path, options: Options) -> Result<State, ConversionError> {
    conversion::convert(dir, options, source::Source::open)?;
    Ok(State::open(dir, options)?)
}
