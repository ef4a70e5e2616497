//! Controls the servers that a test has started itself.

use anyhow::Result;

/// Servers of a test, counted from 0. Their ports and data stay while they stop and start.
pub(super) trait Servers {
    /// How many there are, running or not.
    fn len(&self) -> usize;

    /// Those that run, paused ones among them.
    fn running(&self) -> Result<Vec<usize>>;

    /// The one that leads, or serves alone.
    fn leader(&self) -> Result<Option<usize>>;

    /// Stops servers with SIGTERM.
    fn stop(&self, servers: &[usize]) -> Result<()>;

    /// Kills servers with SIGKILL.
    fn kill(&self, servers: &[usize]) -> Result<()>;

    /// Freezes a server.
    fn pause(&self, server: usize) -> Result<()>;

    /// Resumes a paused server.
    fn unpause(&self, server: usize) -> Result<()>;

    /// Starts servers that were stopped or killed. Waits until all that run serve, if they are a majority.
    fn restart(&self, servers: &[usize]) -> Result<()>;
}
