//! The server: sockets, threads and clocks around [`crate::core`] and [`crate::storage`].
//!
//! One task, the owner, holds both. Each connection has a task that reads packets for the owner, and writes
//! its outbox.
//!
//! Every queue is bounded, and exerts backpressure instead of dropping. While the log lags, the owner accepts
//! no requests. While a connection has too many outstanding requests or unsent replies, it is not read. A
//! client that reads so slowly that watch events pile up is disconnected.

mod admin;
mod bootstrap;
mod clock;
mod connection;
mod dates;
mod discovery;
mod forwarding;
mod four_letter;
mod frames;
#[cfg(test)]
mod fuzz;
mod interfaces;
mod join;
mod listener;
mod locator;
mod login;
mod notices;
mod outbox;
mod owner;
mod peers;
mod pods;
mod run;
mod settings;
mod starts;
mod startup;
mod subject;
mod succession;
mod tasks;
mod tls;
mod witnesses;

use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use quorumkv_scaling::Pod;
use quorumkv_secure::FileError;
use quorumkv_server::listener::ListenError;
use thiserror::Error;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::run::{Addresses, Run};
use crate::storage;

pub use self::four_letter::{UnknownWord, Whitelist, Word};
pub use self::settings::{Config, Limits};

/// File descriptors reserved for the log, snapshots, libraries, and the links to other servers.
pub(crate) const OWN_FILES: usize = 100;

/// An event from other servers, for the replica.
type PeerEvent = quorumkv_links::PeerEvent<crate::core::txn::LoggedTxn>;

/// Why a server cannot start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The storage cannot be opened.
    #[error(transparent)]
    Storage(#[from] storage::OpenError),
    /// A port cannot be bound.
    #[error("cannot listen on {address}: {source} (is another server running there?)")]
    Listen {
        /// The address and port.
        address: SocketAddr,
        /// The system's error.
        source: std::io::Error,
    },
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] FileError),
    /// The server's settings or data conflict with the ensemble.
    #[error("{0}")]
    Ensemble(String),
    /// Opening the storage has panicked.
    #[error("the storage could not be opened: {0}")]
    Panic(String),
}

impl From<ListenError> for StartError {
    fn from(ListenError { address, source }: ListenError) -> Self {
        Self::Listen { address, source }
    }
}

/// A running server. Dropping this stops it without waiting.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    secure_address: Option<SocketAddr>,
    admin_address: Option<SocketAddr>,
    failure: watch::Receiver<Option<String>>,
    running: JoinHandle<()>,
    pod: Option<Pod>,
    stopping: DropGuard,
}

impl Server {
    /// Recovers the data in the directory, and serves it. Needs a tokio runtime, which it keeps using.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(config: Config) -> Result<Self, StartError> {
        Self::boxed_start(config).await
    }

    /// The code of a future is generated in the crate that polls it. Boxing compiles the server once, here,
    /// instead of in every program that embeds a keeper.
    #[inline(never)]
    fn boxed_start(config: Config) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::recover_and_serve(config))
    }

    async fn recover_and_serve(mut config: Config) -> Result<Self, StartError> {
        let (to_failure, failure) = watch::channel(None);
        let (to_failure, stopping) = (Arc::new(to_failure), CancellationToken::new());
        // A start that fails or is cancelled closes the ports that are already open.
        let stop_on_drop = stopping.clone().drop_guard();
        let run = Run::start(&mut config, &to_failure, &stopping).await?;
        let (Addresses { address, secure_address, admin_address }, pod) = (run.addresses, config.pod.clone());
        let running = tokio::spawn(run.supervise(config, to_failure, stopping));
        Ok(Self { address, secure_address, admin_address, failure, running, pod, stopping: stop_on_drop })
    }

    /// The client address.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The TLS client address, if there is one.
    #[must_use]
    pub const fn secure_address(&self) -> Option<SocketAddr> {
        self.secure_address
    }

    /// The address for health and metrics, if there is one.
    #[must_use]
    pub const fn admin_address(&self) -> Option<SocketAddr> {
        self.admin_address
    }

    /// Stops accepting connections, finishes the requests in flight, and syncs. Sessions survive, and can be
    /// resumed after the next start. A pod first waits until the ensemble can do without it.
    ///
    /// # Errors
    /// Not everything could be synced. No unsynced write was acknowledged.
    pub async fn stop(self) -> Result<(), String> {
        if let Some(pod) = &self.pod {
            tokio::select! {
                () = pod.before_stop() => {}
                _ = self.failed() => {}
            }
        }
        let Self { stopping, running, failure, .. } = self;
        drop(stopping);
        if let Err(error) = running.await {
            return Err(format!("graceful shutdown failed: {error}"));
        }
        failure.borrow().clone().map_or(Ok(()), Err)
    }

    /// Waits until the server fails, and returns the reason. It has acknowledged nothing that is not on disk.
    /// Never returns while the server is healthy.
    pub async fn failed(&self) -> String {
        let mut failure = self.failure.clone();
        // The channel's guard must be gone before the next wait, or this future would not be `Send`.
        let failed = failure.wait_for(Option::is_some).await.map(|reason| reason.clone());
        match failed {
            Ok(reason) => reason.unwrap_or_default(),
            // The server was stopped.
            Err(_) => std::future::pending().await,
        }
    }
}

/// Records why the server has failed. The first reason wins.
fn fail(to_failure: &watch::Sender<Option<String>>, reason: String) {
    tracing::error!("{reason}; shutting down");
    to_failure.send_if_modified(|first| {
        let is_first = first.is_none();
        first.get_or_insert(reason);
        is_first
    });
}

/// Runs slow work on a blocking thread.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StartError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| StartError::Panic(error.to_string()))
}
