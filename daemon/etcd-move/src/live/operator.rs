//! Waits for the operator's confirmation, which ends `--follow`.

use std::io::{self, IsTerminal};

use rustix::{process, termios};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

use super::note;

/// The line on stdin that ends following.
const WORD: &str = "finish";

/// Listens for [`WORD`] on stdin, and for SIGUSR1.
pub(super) struct Operator {
    signal: Signal,
    typed: mpsc::Receiver<()>,
}

impl Operator {
    pub(super) fn listen() -> io::Result<Self> {
        let (sender, typed) = mpsc::channel(1);
        // A background job that reads from its terminal is stopped.
        let is_background = io::stdin().is_terminal()
            && termios::tcgetpgrp(io::stdin()).is_ok_and(|group| group != process::getpgrp());
        if !is_background {
            // A read cannot be interrupted, so this thread ends with the process.
            std::thread::Builder::new().spawn(move || {
                for line in io::stdin().lines().map_while(Result::ok) {
                    if line.trim() == WORD {
                        let _ = sender.try_send(());
                        return;
                    }
                    note(format_args!("{}", Self::instruction()));
                }
            })?;
        }
        Ok(Self { signal: signal(SignalKind::user_defined1())?, typed })
    }

    pub(super) fn instruction() -> String {
        format!("stop all writers of etcd, then type `{WORD}` or run `kill -USR1 {}`", std::process::id())
    }

    /// Waits for the word. The end of stdin is none. It is cancel safe.
    pub(super) async fn says_finish(&mut self) {
        tokio::select! {
            Some(()) = self.typed.recv() => {}
            _ = self.signal.recv() => {}
        }
    }
}
