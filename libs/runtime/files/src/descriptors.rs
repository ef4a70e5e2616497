//! Waits for a free file descriptor.

use std::io;
use std::thread::sleep;
use std::time::Duration;

use rustix::io::Errno;

/// The pause between attempts.
const PAUSE: Duration = Duration::from_millis(20);

/// Whether the process or the system has no free file descriptor.
#[must_use]
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Repeats `open` for as long as no descriptor is free, and blocks meanwhile. Such a failure has changed nothing, so
/// a server need not exit for it: its disk looks stalled.
///
/// # Errors
/// Any other error of `open`.
pub fn await_descriptor<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut has_warned = false;
    loop {
        match open() {
            Err(error) if is_out_of_descriptors(&error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!("waiting to open a file: {error}");
                }
                sleep(PAUSE);
            }
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lack_of_descriptors_is_waited_for() {
        let mut errors = [Errno::MFILE, Errno::NFILE, Errno::IO, Errno::MFILE].into_iter();
        let outcome = await_descriptor(|| errors.next().map_or(Ok(()), |error| Err(error.into())));
        assert_eq!(Errno::from_io_error(&outcome.unwrap_err()), Some(Errno::IO));
    }
}
