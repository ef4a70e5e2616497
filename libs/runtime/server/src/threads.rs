//! Threads that a server cannot do without.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::{Builder, JoinHandle};

use crate::command_line::fail;

/// Starts a thread whose panic ends the process with status 1.
///
/// Nobody waits for a maintenance thread. Without it, the server would look healthy while its disk fills,
/// whereas a restart recovers.
pub fn spawn_essential(
    program: &'static str,
    name: &'static str,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    Builder::new().name(name.to_owned()).spawn(move || {
        // Nothing can see what the panic has left, except for the moment until the exit.
        if catch_unwind(AssertUnwindSafe(work)).is_err() {
            fail(program, &format!("the thread `{name}` has panicked; this server stops"), 1);
            std::process::exit(1);
        }
    })
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Set in the process that is to end.
    const IS_CHILD: &str = "QUORUMKV_TEST_PANICKING_THREAD";

    #[test]
    fn a_panic_ends_the_process_and_a_return_does_not() {
        let run = |work: fn()| drop(spawn_essential("server", "reclaim", work).expect("a thread").join());
        run(|| ());
        if std::env::var_os(IS_CHILD).is_some() {
            return run(|| panic!("a bug"));
        }
        let mut child = Command::new(std::env::current_exe().expect("this program"));
        let output = child.args(["threads::", "--nocapture"]).env(IS_CHILD, "1").output().expect("it starts");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{stderr}");
        assert!(stderr.contains("server: the thread `reclaim` has panicked"), "{stderr}");
    }
}
