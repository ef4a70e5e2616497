//! Makes every server commit a write of 0.3.0, which all of them execute, with the same outcome: its command tags,
//! or its SQLSTATE.
//!
//! The outcomes of a batch are recorded once, beside the log. A server executes a transaction up to its
//! commit, and commits only if each batch in it has the recorded outcomes. Clients are answered after the
//! commit, so every acknowledged outcome is recorded, and no database ever commits a different one. A server
//! with a different outcome rolls back and retries. It needs no state to stay stopped: after a restart, it
//! reads the same record.
//!
//! A server with a waiting client proposes its own outcomes immediately. The others wait for that record, and
//! propose theirs only after a timeout. A proposal covers all unrecorded batches of a transaction, and is
//! made only if the recorded ones match, so no record depends on a diverged state.

use std::collections::{BTreeMap, BTreeSet};

use quorumkv_mutants::mutant;
use xxhash_rust::xxh3::xxh3_64;

use super::{Output, Reply};
use crate::core::request::Request;
use crate::sql::{Tokens, stores_rows};
use crate::wire::error_field;

/// How long a server waits for the record of a batch's sender, in microseconds.
const SENDER_TIMEOUT: i64 = 2_000_000;

/// How long a sender that missed that timeout is no longer awaited. It may be dead, or run a version that
/// records nothing.
const LATE_FOR: i64 = 30_000_000;

/// Longer outcomes are recorded as a prefix and a hash.
const MAX_OUTCOME_BYTES: usize = 40;

/// The maximum number of characters of a statement that name a write.
const MAX_SHOWN_CHARS: usize = 120;

/// The outcome of a named request that was deduplicated.
pub(super) const REPEATED: &str = "REPEATED";

/// The outcomes of the writes of one batch, in their order. Their texts are a stored format.
pub type Record = Vec<String>;

/// The type and the body of each message in a statement's result.
pub(crate) fn frames(mut rest: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&[tag, a, b, c, d], after) = rest.split_first_chunk()?;
        let length = usize::try_from(u32::from_be_bytes([a, b, c, d])).ok()?.checked_sub(4)?;
        let body;
        (body, rest) = after.split_at_checked(length)?;
        Some((tag, body))
    })
}

/// The bodies of the messages of one type in a reply.
fn messages(reply: &Reply, wanted: u8) -> impl Iterator<Item = &[u8]> {
    let all = reply.frames.iter().flat_map(|bytes| frames(bytes));
    all.filter(move |(tag, _)| *tag == wanted).map(|(_, body)| body)
}

/// The outcome of a request that has succeeded.
pub(super) fn of_success(request: &Request, reply: &Reply) -> String {
    let tag = |body| std::str::from_utf8(body).unwrap_or_default().trim_end_matches('\0');
    of_tags(request, messages(reply, b'C').map(tag).collect())
}

/// The outcome of a request whose statements have these command tags.
pub(super) fn of_tags(request: &Request, mut tags: Vec<&str>) -> String {
    let statements = request.statements();
    if tags.iter().any(|tag| query_verb(tag).is_some()) {
        // An empty statement has no tag.
        let texts = statements.iter().map(|statement| Tokens::of(&statement.sql));
        for (tag, tokens) in tags.iter_mut().zip(texts.filter(|tokens| !matches!(tokens.text(0), "" | ";"))) {
            if let Some(verb) = query_verb(tag).filter(|_| !stores_rows(&tokens)) {
                *tag = verb;
            }
        }
    }
    let text = tags.join("; ");
    if text.len() <= MAX_OUTCOME_BYTES {
        return text;
    }
    let beginning: String = text.chars().take(MAX_OUTCOME_BYTES / 2).collect();
    format!("{beginning}… {:016x}", xxh3_64(text.as_bytes()))
}

/// The tag without its count, if that is a number of rows read. Catalogs, foreign tables and the views over
/// them have other rows on each server, and reading those must not stop one.
fn query_verb(tag: &str) -> Option<&'static str> {
    ["SELECT", "FETCH", "MOVE"].into_iter().find(|verb| tag.starts_with(verb))
}

/// The outcome of a request that has failed. `class` is the code by which the error was classified, which
/// need not be the one in the reply.
pub(super) fn of_failure(class: &str, reply: &Reply) -> String {
    let code = messages(reply, b'E').last().and_then(|body| error_field(body, b'C'));
    format!("ERROR {}", code.unwrap_or(class))
}

/// Describes a write for logs. The text ends before the first literal, which may be a password.
pub(super) fn describe(request: &Request) -> String {
    let texts = request.statements().iter().take(MAX_SHOWN_CHARS).map(|statement| statement.sql.as_str());
    describe_statement(&texts.collect::<Vec<_>>().join("; "))
}

/// Describes SQL text for logs, up to its first literal.
fn describe_statement(sql: &str) -> String {
    let is_literal = |&(at, letter): &(usize, char)| {
        letter == '\'' || (letter == '$' && !sql[at + 1..].starts_with(|next: char| next.is_ascii_digit()))
    };
    let mut letters = sql.char_indices().enumerate();
    let end = letters.find(|(count, letter)| *count == MAX_SHOWN_CHARS || is_literal(letter));
    let (shown, more) = end.map_or((sql, ""), |(_, (at, _))| (&sql[..at], " …"));
    format!("{}{more}", shown.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// A batch as this server has executed it.
#[derive(Debug)]
pub(super) struct Executed<'a> {
    pub(super) position: u64,
    pub(super) sender: u64,
    /// Each write with its outcome.
    pub(super) writes: Vec<(&'a Request, &'a str)>,
}

impl Executed<'_> {
    pub(super) fn record(&self) -> Record {
        self.writes.iter().map(|(_, outcome)| (*outcome).to_owned()).collect()
    }

    /// Describes the first write whose outcome differs from the recorded one.
    fn divergence(&self, record: &Record) -> Option<String> {
        self.writes.iter().enumerate().find_map(|(index, (request, outcome))| {
            let recorded = record.get(index).map_or("missing", String::as_str);
            (recorded != *outcome).then(|| {
                format!(
                    "write {} of the batch ({}) has the outcome \"{outcome}\" here, and \"{recorded}\" is recorded: \
                     repair this database or replace it with a copy (docs/sequeld/divergence.md#outcomes)",
                    index + 1,
                    describe(request)
                )
            })
        })
    }
}

/// The result of comparing a transaction with the records.
#[derive(Debug)]
pub(super) enum Check {
    /// It may commit.
    Matches,
    /// A record is missing.
    Pending,
    /// It has to be rolled back, for this reason.
    Diverges(String),
}

/// This server's view of the records at and after its position.
#[derive(Debug, Default)]
pub(super) struct Records {
    known: BTreeMap<u64, Record>,
    /// The positions whose records are being read.
    in_flight: BTreeSet<u64>,
    /// Whether a proposal is in flight.
    proposing: bool,
    /// Senders that are not awaited, and until when.
    late: BTreeMap<u64, i64>,
    /// Whether this database is known to differ from the others, so that it proposes nothing.
    pub(super) outvoted: bool,
}

impl Records {
    /// Reads the record of a batch, unless that is done already.
    pub(super) fn fetch(&mut self, position: u64, outputs: &mut Vec<Output>) {
        if !self.known.contains_key(&position) && self.in_flight.insert(position) {
            outputs.push(Output::ReadRecord(position));
        }
    }

    pub(super) fn has(&self, position: u64) -> bool {
        self.known.contains_key(&position)
    }

    /// The number of batches that are recorded, and not applied here.
    pub(super) fn count(&self) -> usize {
        self.known.len()
    }

    pub(super) fn found(&mut self, position: u64, record: Record) {
        self.in_flight.remove(&position);
        self.known.insert(position, record);
    }

    /// Handles a completed proposal. `records` are those that exist for its positions, whichever server wrote
    /// them.
    pub(super) fn proposed(&mut self, records: Vec<(u64, Record)>) {
        self.proposing = false;
        self.known.extend(records);
    }

    /// Drops the reads and proposals of a lost session.
    pub(super) fn disconnected(&mut self) {
        self.in_flight.clear();
        self.proposing = false;
    }

    /// Drops the cached records, since an operator may have discarded one.
    pub(super) fn invalidate(&mut self) {
        self.known.clear();
    }

    /// Drops the cached records before this position, and cancels their reads: a duplicate or removed batch
    /// never gets a record.
    pub(super) fn advance(&mut self, position: u64, outputs: &mut Vec<Output>) {
        if self.in_flight.range(..position).any(|in_flight| !self.known.contains_key(in_flight)) {
            outputs.push(Output::CancelRecordReads(position));
        }
        self.in_flight = self.in_flight.split_off(&position);
        self.known = self.known.split_off(&position);
    }

    /// Compares batches that were executed at the time `since` with their records, and reads or proposes those
    /// that are missing. `has_client` says whether a write of this server waits for them. `queued` are the
    /// senders of the writes after them.
    pub(super) fn check(
        &mut self,
        now: i64,
        since: i64,
        batches: &[Executed<'_>],
        has_client: bool,
        queued: impl Iterator<Item = u64>,
        outputs: &mut Vec<Output>,
    ) -> Check {
        let divergence = batches.iter().find_map(|batch| batch.divergence(self.known.get(&batch.position)?));
        let missing: Vec<_> =
            batches.iter().filter(|batch| !self.known.contains_key(&batch.position)).collect();
        let proposal = || missing.iter().map(|batch| (batch.position, batch.record())).collect();
        if let Some(reason) = mutant!(OutcomeNotCompared => None, else divergence) {
            mutant!(RecordsAfterDivergence => outputs.push(Output::Propose(proposal())));
            return Check::Diverges(reason);
        }
        let Some(first) = missing.first() else { return Check::Matches };
        if self.proposing {
            return Check::Pending;
        }
        self.late.retain(|_, until| now < *until);
        if now - since >= SENDER_TIMEOUT {
            // Any server with a waiting write would have proposed, so all of them are late. Otherwise each dead
            // one would add a timeout of its own.
            let senders = missing.iter().map(|batch| batch.sender).chain(queued);
            let senders = senders.take(mutant!(DeadSendersAwaitedInTurn => 1, else usize::MAX));
            self.late.extend(senders.map(|sender| (sender, now + LATE_FOR)));
        }
        if !self.outvoted && (has_client || self.late.contains_key(&first.sender)) {
            self.proposing = true;
            outputs.push(Output::Propose(proposal()));
            return mutant!(CommitsBeforeRecord => Check::Matches, else Check::Pending);
        }
        missing.iter().for_each(|batch| self.fetch(batch.position, outputs));
        Check::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::request::Work;
    use crate::core::tests::completed;
    use crate::sql::Statement;
    use crate::wire::Message;

    fn request(texts: &[&str]) -> Request {
        let statement = |sql: &&str| Statement { sql: (*sql).to_owned(), ..Statement::default() };
        Request { work: Work::Statements(texts.iter().map(statement).collect()), ..Request::default() }
    }

    #[test]
    fn a_query_has_its_row_count_only_if_it_stores_or_changes_rows() {
        let reply = completed(&["UPDATE 2", "SELECT 3", "SELECT 7"]);
        let outcome =
            |query| of_success(&request(&["UPDATE t SET n = 1", "", "TABLE pg_locks", query]), &reply);
        for query in ["SELECT * FROM sessions", "WITH s AS (TABLE t) SELECT * FROM s FOR UPDATE"] {
            assert_eq!(outcome(query), "UPDATE 2; SELECT; SELECT", "{query}");
        }
        for query in [
            "CREATE TABLE u AS SELECT jpg_url FROM t",
            "SELECT * INTO u FROM t",
            "WITH d AS (DELETE FROM t RETURNING jpg_url) TABLE d",
        ] {
            assert_eq!(outcome(query), "UPDATE 2; SELECT; SELECT 7", "{query}");
        }
        assert_eq!(of_success(&request(&["FETCH ALL c"]), &completed(&["FETCH 4"])), "FETCH");
    }

    #[test]
    fn long_outcomes_are_bounded_and_every_tag_counts() {
        let outcome = |last: &str| {
            let mut tags = vec!["INSERT 0 1"; 1_000];
            tags.push(last);
            of_success(&request(&[]), &completed(&tags))
        };
        assert!(outcome("DELETE 1").len() <= MAX_OUTCOME_BYTES);
        assert_ne!(outcome("DELETE 1"), outcome("DELETE 2"));
    }

    #[test]
    fn a_failure_has_the_code_that_the_client_gets() {
        let reply = Reply { failed: true, frames: vec![Message::error("U0042", "no").bytes()] };
        assert_eq!(of_failure("P0001", &reply), "ERROR U0042");
    }

    #[test]
    fn a_write_is_named_without_its_literals() {
        for literal in ["'secret'", "$$secret$$", "$p$secret$p$"] {
            let sql = format!("ALTER ROLE ann\n  PASSWORD {literal}");
            assert_eq!(describe(&request(&[&sql])), "ALTER ROLE ann PASSWORD …");
        }
        assert_eq!(describe(&request(&["DELETE FROM t WHERE n = $1"])), "DELETE FROM t WHERE n = $1");
    }
}
