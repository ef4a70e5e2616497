//! The IO of a session's commit: its changes go to the log, then it commits, and then its notifications follow.

use std::io;
use std::time::Duration;

use tokio::time::timeout;

use super::answers::warning;
use super::connection::Front;
use super::pump::forward;
use super::session::Session;
use super::turns::Filling;
use super::waiting::Database;
use crate::core::Answer;
use crate::core::request::{Request, Work};
use crate::server::orderer::Turn;
use crate::sql::Dialect;
use crate::storage::postgres::Overhearing;
use crate::wire::Message;

/// How long the database may take for the commit. The applier has evicted the session by then.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

impl Front {
    /// Commits a turn. This goes on if the client disconnects. An error ends the session.
    pub(super) async fn commit(
        &self,
        session: &mut Session,
        database: Database<'_>,
        mut turn: Turn,
        Filling { changes, channels, is_redefined }: Filling,
    ) -> Result<(), Message> {
        let overhearing = match self.overhearer.as_ref().filter(|_| !channels.is_empty()) {
            Some(overhearer) => match timeout(COMMIT_TIMEOUT, overhearer.listen(&channels)).await {
                Ok(Ok(overhearing)) => Some(overhearing),
                _ => {
                    session
                        .on_not_committed(Answer::NotOrdered("its notifications cannot be read".to_owned()));
                    return Ok(());
                }
            },
            None => None,
        };
        // A session of SQLite has rolled back its writes, and commits only its settings.
        if let Err(answer) = self.orderer.fill(&mut turn, changes, session.dialect == Dialect::Postgres).await
        {
            session.on_not_committed(answer);
            return Ok(());
        }
        session.on_decided();
        let replaced = session.replaced.clone();
        let local =
            timeout(COMMIT_TIMEOUT, replaced.run_until_cancelled(commit_locally(session, database))).await;
        let Ok(Some(Ok(has_committed))) = local else { return Err(session.closed_by_database()) };
        self.catalog.iter().filter(|_| is_redefined).for_each(|catalog| catalog.redefined());
        turn.end(has_committed).await;
        if let Some(overhearing) = overhearing
            && let Err(reason) = self.pass_on(overhearing, session.process).await
        {
            tracing::warn!(reason, "notifications have reached only the listeners of this server");
            let text = format!(
                "the transaction is committed, but other servers may lack its notifications: {reason}"
            );
            warning(text).put(&mut session.to_client);
        }
        session.on_committed();
        Ok(())
    }

    /// Sends what a process has notified to the other servers.
    async fn pass_on(&self, overhearing: Overhearing<'_>, process: i32) -> Result<(), String> {
        let heard =
            timeout(COMMIT_TIMEOUT, overhearing.heard(process)).await.map_err(|error| error.to_string())?;
        let notifications = heard.map_err(|error| error.to_string())?;
        if notifications.is_empty() {
            return Ok(());
        }
        match self.orderer.order(Request { work: Work::Notify(notifications), ..Request::default() }).await {
            Answer::Reply(_) | Answer::ResultLost => Ok(()),
            Answer::NotOrdered(reason) | Answer::Unknown(reason) => Err(reason),
        }
    }
}

/// Returns whether the `COMMIT` has succeeded.
async fn commit_locally(session: &mut Session, (stream, answers): Database<'_>) -> io::Result<bool> {
    while stream.write.has_pending(&session.to_database) {
        stream.write.send(&mut session.to_database).await?;
    }
    loop {
        if let Some(has_committed) = session.local_commit() {
            return Ok(has_committed);
        }
        if stream.read.receive(answers).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        forward(answers, session).map_err(io::Error::other)?;
    }
}
