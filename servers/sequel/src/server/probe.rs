//! Notices a PostgreSQL that hangs while this server has the turn, and so would hold up the writes of all servers.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{Event, Orderer};
use crate::core::Input;
use crate::storage::postgres::Postmaster;

/// The interval of the probes during a long turn.
const INTERVAL: Duration = Duration::from_secs(1);

/// How long the database may take to accept or refuse a login.
const TIMEOUT: Duration = Duration::from_secs(4);

pub(super) async fn run(mut orderer: Orderer, postmaster: Postmaster) -> Option<String> {
    loop {
        let position =
            orderer.status.wait_for(|status| status.has_held_turn_for(INTERVAL)).await.ok()?.position;
        if timeout(TIMEOUT, postmaster.probe()).await.is_err() {
            orderer.events.send(Event::Input(Input::Stalled(position))).await.ok()?;
        }
        sleep(INTERVAL).await;
    }
}
