//! Learns the notifications of a client's transaction, so that they can be sent to the other servers.
//!
//! PostgreSQL reveals their channels when they are sent, but their payloads only to a listener, after the commit.

use tokio::sync::{Mutex, MutexGuard};

use super::pipeline::Link;
use super::postmaster::Postmaster;
use crate::storage::DatabaseError;
use crate::wire::Body;

/// The connection that listens. Turns follow each other, so it serves one transaction at a time.
#[derive(Debug)]
pub struct Overhearer {
    postmaster: Postmaster,
    link: Mutex<Option<Link>>,
}

/// That connection, while it listens.
#[derive(Debug)]
pub struct Overhearing<'a>(MutexGuard<'a, Option<Link>>);

impl Overhearer {
    /// This does not connect.
    #[must_use]
    pub fn new(postmaster: Postmaster) -> Self {
        Self { postmaster, link: Mutex::default() }
    }

    /// Listens to these channels.
    ///
    /// # Errors
    ///
    /// The database is not available.
    pub async fn listen(&self, channels: &[String]) -> Result<Overhearing<'_>, DatabaseError> {
        let listen = |channel: &String| format!("; LISTEN \"{}\"", channel.replace('"', "\"\""));
        let commands = format!("UNLISTEN *{}", channels.iter().map(listen).collect::<String>());
        let mut slot = self.link.lock().await;
        // The connection may predate a restart of the database.
        if let Some(mut link) = slot.take()
            && link.query(&commands).await.is_none()
        {
            *slot = Some(link);
        } else {
            let mut link = self.postmaster.open("sequeld notifications").await?;
            link.query(&commands).await.map_or(Ok(()), Err)?;
            *slot = Some(link);
        }
        slot.iter_mut().for_each(|link| link.notifications.clear());
        Ok(Overhearing(slot))
    }
}

impl Overhearing<'_> {
    /// The channels and payloads that this process has committed.
    ///
    /// # Errors
    ///
    /// The connection is lost.
    pub async fn heard(mut self, process: i32) -> Result<Vec<(String, String)>, DatabaseError> {
        let Some(mut link) = self.0.take() else { return Ok(Vec::new()) };
        // A session delivers its notifications at the end of a transaction, unless that has ended its listening.
        for command in ["SELECT", "UNLISTEN *"] {
            link.query(command).await.map_or(Ok(()), Err)?;
        }
        let frames = std::mem::take(&mut self.0.insert(link).notifications);
        let own = frames.iter().filter_map(|frame| {
            let mut body = Body(frame.body());
            (body.i32().ok()? == process)
                .then_some((body.text().ok()?.to_owned(), body.text().ok()?.to_owned()))
        });
        Ok(own.collect())
    }
}
