//! Functions whose results come from the request. A request of 0.3.0 has one time and one seed in every database.

use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::{Mutex, MutexGuard};
use rusqlite::Connection;
use rusqlite::functions::FunctionFlags;

use super::guard::Reason;
use super::{clock, times, values};
use crate::core::Moment;

/// The largest value that SQLite has.
const MAX_VALUE_BYTES: i64 = 1_000_000_000;

/// The functions' view of the request that is being executed.
#[derive(Clone, Debug, Default)]
pub(super) struct RequestContext(Arc<Mutex<State>>);

#[derive(Debug, Default)]
pub(super) struct State {
    /// Microseconds since 1970.
    pub(super) time: i64,
    /// The state of the generator of random values, if every server executes the request.
    random: Option<u64>,
    /// The rows that the request has changed up to this statement.
    pub(super) changes: i64,
    /// Whether a date function has used `'now'`.
    pub(super) has_read_now: bool,
}

impl RequestContext {
    /// A request begins.
    pub(super) fn begin(&self, moment: Moment) {
        *self.lock() = State { time: moment.time, random: Some(moment.seed), ..State::default() };
    }

    /// A transaction begins that only this server executes.
    pub(super) fn begin_now(&self) {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        *self.lock() =
            State { time: i64::try_from(since.as_micros()).unwrap_or(i64::MAX), ..State::default() };
    }

    /// Whether every server executes the request, so that nothing in it may depend on one.
    pub(super) fn is_replayed(&self) -> bool {
        self.lock().random.is_some()
    }

    /// Runs a query that leaves the request's random values untouched. Also returns whether it has used `'now'`.
    pub(super) fn probe<T>(&self, query: impl FnOnce() -> T) -> (T, bool) {
        let before = std::mem::take(&mut *self.lock());
        let result = query();
        (result, std::mem::replace(&mut *self.lock(), before).has_read_now)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    /// The next random number. From a seed it is SplitMix64, which is the same in all versions of sequeld.
    fn draw(&mut self) -> u64 {
        let Some(state) = &mut self.random else { return rand::random() };
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes: Vec<u8> = (0..length.div_ceil(8)).flat_map(|_| self.draw().to_be_bytes()).collect();
        bytes.truncate(length);
        bytes
    }

    /// A random UUID, version 4.
    fn uuid(&mut self) -> String {
        let mut bytes = (u128::from(self.draw()) << 64 | u128::from(self.draw())).to_be_bytes();
        bytes[6] = bytes[6] & 0x0f | 0x40;
        bytes[8] = bytes[8] & 0x3f | 0x80;
        values::uuid_text(&bytes)
    }
}

/// Like SQLite's own volatile functions, they are allowed in defaults, checks and triggers, but not in
/// indexes.
pub(super) const VOLATILE: FunctionFlags = FunctionFlags::SQLITE_UTF8.union(FunctionFlags::SQLITE_INNOCUOUS);

/// Adds PostgreSQL's functions that SQLite lacks.
pub(super) fn add(connection: &Connection, present: &RequestContext) -> rusqlite::Result<()> {
    let state = present.clone();
    connection.create_scalar_function("gen_random_uuid", 0, VOLATILE, move |_| Ok(state.lock().uuid()))?;
    let state = present.clone();
    connection
        .create_scalar_function("now", 0, VOLATILE, move |_| Ok(times::timestamp_text(state.lock().time)))
}

/// Overrides SQLite's functions that depend on the clock, randomness or the connection.
pub(super) fn replace(
    connection: &Connection,
    present: &RequestContext,
    reason: &Reason,
) -> rusqlite::Result<()> {
    let state = present.clone();
    connection
        .create_scalar_function("random", 0, VOLATILE, move |_| Ok(state.lock().draw().cast_signed()))?;
    let state = present.clone();
    connection.create_scalar_function("randomblob", 1, VOLATILE, move |context| {
        // SQLite treats a length below 1 as 1.
        let length = context.get::<Option<i64>>(0).unwrap_or_default().unwrap_or_default().max(1);
        match usize::try_from(length) {
            Ok(bytes) if length <= MAX_VALUE_BYTES => Ok(state.lock().bytes(bytes)),
            _ => Err(rusqlite::Error::UserFunctionError("string or blob too big".into())),
        }
    })?;
    let state = present.clone();
    connection.create_scalar_function("total_changes", 0, VOLATILE, move |_| Ok(state.lock().changes))?;
    clock::replace(connection, present, reason)
}
