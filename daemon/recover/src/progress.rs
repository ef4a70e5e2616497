//! Reports the progress of long work on stderr, or in a node's log.

use std::fmt::Arguments;
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

/// The pause between two reports on a terminal.
const TERMINAL_INTERVAL: Duration = Duration::from_secs(1);

/// The pause between two reports to a file or a pipe.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Limits the rate of reports.
pub struct Progress {
    /// `None` if nothing is reported.
    interval: Option<Duration>,
    reported: Instant,
    is_logged: bool,
}

impl Progress {
    /// Reports only on a terminal, for a command whose stderr a program takes for the error.
    pub fn on_terminal() -> Self {
        Self {
            interval: io::stderr().is_terminal().then_some(TERMINAL_INTERVAL),
            reported: Instant::now(),
            is_logged: false,
        }
    }

    /// Reports anywhere, but less often if not on a terminal.
    pub fn anywhere() -> Self {
        let progress = Self::on_terminal();
        Self { interval: progress.interval.or(Some(LOG_INTERVAL)), ..progress }
    }

    /// Reports in the log.
    pub fn in_log() -> Self {
        Self { is_logged: true, ..Self::anywhere() }
    }

    /// Reports less often, if the interval is longer than the usual one.
    pub fn at_most_every(self, interval: Duration) -> Self {
        Self { interval: self.interval.map(|usual| usual.max(interval)), ..self }
    }

    /// Whether the next report is printed.
    pub fn is_due(&self) -> bool {
        self.interval.is_some_and(|interval| self.reported.elapsed() >= interval)
    }

    /// Prints a line, if one is due.
    pub fn report(&mut self, line: Arguments<'_>) {
        if self.is_due() {
            self.reported = Instant::now();
            if self.is_logged {
                tracing::info!("{line}");
                return;
            }
            // Stderr may be closed.
            let _ = writeln!(io::stderr(), "kvd: {line}");
        }
    }
}
