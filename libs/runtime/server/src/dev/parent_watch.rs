//! Ends a server together with the `dev` command that started it.

use std::io::{self, Read};
use std::time::Duration;

use rustix::process::{Signal, getpid, kill_process};

use crate::logging;

/// How long a server has for a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// From now on, this process ends when its standard input is closed. The system closes it when the process at
/// the other end is gone, for whatever reason. The server shuts down as after SIGTERM, and is ended
/// after a time limit.
///
/// # Errors
/// The thread cannot be started.
pub(crate) fn stop_with_stdin() -> io::Result<()> {
    std::thread::Builder::new().name("parent-watch".to_owned()).spawn(|| {
        wait_for_end(io::stdin().lock());
        // This cannot fail, because the process signals itself.
        let _ = kill_process(getpid(), Signal::TERM);
        std::thread::sleep(STOP_TIMEOUT);
        logging::flush();
        std::process::exit(1);
    })?;
    Ok(())
}

/// Reads until the input ends.
fn wait_for_end(mut input: impl Read) {
    let mut ignored = [0; 64];
    loop {
        match input.read(&mut ignored) {
            Ok(0) => return,
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_of_the_input_ends_the_wait() {
        let mut input = io::Cursor::new(vec![7; 1000]);
        wait_for_end(&mut input);
        assert_eq!(input.position(), 1000);
    }
}
