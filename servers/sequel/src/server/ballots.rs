//! Keeps the ballots on failed requests in ZooKeeper: `failed/<position>` has those of one batch, by the
//! times of their requests.

use std::collections::BTreeMap;
use std::time::Duration;

use quorumkv_zookeeper::{OperationError, Session};
use tokio::time::{Instant, sleep};

use super::servers::list;
use crate::core::ballot::{Absentees, Ballot, BallotSubject, Tally, Voter};

/// A server that has not voted after this time delays the ballot.
const DELAY: Duration = Duration::from_millis(250);

/// After this time a majority decides. A server that has succeeded publishes its position within a second.
const BALLOT_TIMEOUT: Duration = Duration::from_secs(3);

/// After this time the transaction is rolled back and retried. The session of a dead server has expired by
/// then.
const GIVE_UP: Duration = Duration::from_secs(9);

/// Votes that a request has failed here, and waits for the other servers. The inner error explains why they
/// do not agree. The times of `absentees` count from `epoch`.
pub(super) async fn consult(
    session: &Session,
    root: &str,
    name: &str,
    subject: BallotSubject,
    absentees: &mut Absentees,
    epoch: Instant,
) -> Result<Result<(), String>, OperationError> {
    let path = format!("{root}/failed/{}", subject.position);
    let begun = Instant::now();
    loop {
        let mut servers = list(session, root).await?;
        // An outvoted database has no vote, nor has a copy whose server has never run.
        servers.retain(|_, (about, runs)| !about.outvoted && (*runs || about.sender != 0));
        // The position that this server has published may be from before a crash of its database.
        servers.entry(name.to_owned()).or_default().0.position = subject.position;
        let now = i64::try_from(epoch.elapsed().as_micros()).unwrap_or(i64::MAX);
        let voters: Vec<Voter<'_>> = servers
            .iter()
            .map(|(name, (about, runs))| Voter {
                name,
                position: about.position,
                runs: *runs,
                serves: about.serving,
                is_sender: about.sender == subject.sender,
                is_absentee: absentees.contains(now, name, &subject),
            })
            .collect();
        let stored = session.read(&path).await?;
        let mut ballots: BTreeMap<i64, Ballot> =
            stored.as_ref().and_then(|(data, _)| serde_json::from_slice(data).ok()).unwrap_or_default();
        let ballot = ballots.entry(subject.time).or_default();
        if ballot.agreed {
            return Ok(Ok(()));
        }
        let is_new = ballot.failed.insert(name.to_owned());
        let tally = ballot.tally(subject.position, &voters, begun.elapsed() >= BALLOT_TIMEOUT);
        let is_enough = !subject.needs_majority || ballot.has_majority(&voters);
        ballot.agreed = tally == Tally::Agreed && is_enough;
        if is_new || ballot.agreed {
            let data = serde_json::to_vec(&ballots).unwrap_or_default();
            let is_stored = match stored {
                Some((_, version)) => session.replace(&path, &data, version).await?,
                None => session.create(&path, &data).await?,
            };
            if !is_stored {
                continue;
            }
        }
        match tally {
            Tally::Agreed if is_enough => return Ok(Ok(())),
            Tally::Agreed => {
                return Ok(Err(
                    "this may be corruption, and too few other servers are running to decide".to_owned()
                ));
            }
            Tally::Passed(other) => {
                return Ok(Err(format!(
                    "{other} has no such error, so give this database the packages, roles and privileges \
                     that it had before this write"
                )));
            }
            Tally::Awaited(other) if begun.elapsed() >= GIVE_UP => {
                return Ok(Err(format!("{other} has not yet reported whether it has this error too")));
            }
            Tally::Awaited(other) => {
                if begun.elapsed() >= DELAY {
                    absentees.insert(now, other, &subject);
                }
                sleep((begun.elapsed() / 4).min(Duration::from_millis(200))).await;
            }
        }
    }
}

/// Deletes the ballots on requests before this position.
pub(super) async fn trim(session: &Session, root: &str, end: u64) -> Result<(), OperationError> {
    for name in session.children(&format!("{root}/failed")).await?.unwrap_or_default() {
        if name.parse().is_ok_and(|position: u64| position < end) {
            session.delete(&format!("{root}/failed/{name}")).await?;
        }
    }
    Ok(())
}
