//! The state of a client's watches, without IO: their cursors, their buffers, and the requests to send.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use ahash::RandomState;
use quorumkv_protocol::watch::{Event, WatchFilter, WatchId, WatchRequest, WatchResponse};
use quorumkv_protocol::{Rejection, Version};

use super::Changes;
use crate::client::request::RequestError;
use crate::endpoint::Endpoint;
use crate::error::{Cause, ReadError};

/// The bytes of unread events from which a watch is paused: it is cancelled at the node, and created again from
/// its cursor when half of them have been read.
const BUFFER_BYTES: usize = 4 << 20;

/// Identifies a watch for its whole life. It has a new [`WatchId`] each time that it is created at a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Handle(u64);

#[derive(Debug, Default)]
pub(super) struct Table {
    entries: HashMap<Handle, Entry, RandomState>,
    /// The watches that exist on the connection.
    ids: HashMap<WatchId, Handle, RandomState>,
    /// The last handle or id.
    counter: u64,
    /// The watches to create, and those to cancel.
    unsent: BTreeSet<Handle>,
    cancelled: Vec<WatchId>,
    wants_progress: bool,
    /// The watches for which the node lacks events, with the oldest version that it has.
    stranded: Vec<(Handle, Version)>,
    /// The tasks to wake once the table is unlocked.
    woken: Vec<Waker>,
    endpoint: Option<Endpoint>,
    last_failure: Option<ReadError>,
    /// Whether a task maintains the connection.
    pub(super) has_task: bool,
}

#[derive(Debug)]
struct Entry {
    filter: WatchFilter,
    state: State,
    /// The version after which the events begin, once a node has confirmed the watch.
    start: Option<Version>,
    /// The version up to which all events have been received.
    cursor: Option<Version>,
    /// The version up to which all events have been read.
    upto: Version,
    /// The first part of the version after the cursor.
    fragment: Vec<Event>,
    /// The unread changes, with their sizes.
    buffer: VecDeque<(Changes, usize)>,
    buffered_bytes: usize,
    reports_progress: bool,
    wants_progress: bool,
    /// Whether the reader is due a report of progress.
    has_progress: bool,
    reader: Option<Waker>,
}

#[derive(Debug)]
enum State {
    /// It is unsent or stranded.
    Detached,
    /// The node has not confirmed it yet, so the node's progress does not apply to it.
    Creating(WatchId),
    Active(WatchId),
    /// Its buffer is full.
    Paused,
    Ended(Box<RequestError>),
}

impl Table {
    pub(super) fn add(
        &mut self,
        filter: WatchFilter,
        after: Option<Version>,
        reports_progress: bool,
    ) -> Handle {
        self.counter += 1;
        let handle = Handle(self.counter);
        let entry = Entry {
            filter,
            state: State::Detached,
            start: None,
            cursor: after,
            upto: Version::ZERO,
            fragment: Vec::new(),
            buffer: VecDeque::new(),
            buffered_bytes: 0,
            reports_progress,
            wants_progress: false,
            has_progress: false,
            reader: None,
        };
        self.entries.insert(handle, entry);
        self.unsent.insert(handle);
        handle
    }

    pub(super) fn remove(&mut self, handle: Handle) {
        let cancelled = self.detach(handle, State::Detached);
        self.cancelled.extend(cancelled);
        self.unsent.remove(&handle);
        self.stranded.retain(|(stranded, _)| *stranded != handle);
        self.entries.remove(&handle);
    }

    /// The version after which the watch begins, once a node has confirmed it.
    pub(super) fn poll_start(
        &mut self,
        handle: Handle,
        context: &Context,
    ) -> Poll<Result<Version, RequestError>> {
        let entry = self.entry(handle);
        entry.start.map_or_else(|| entry.wait(context), |start| Poll::Ready(Ok(start)))
    }

    pub(super) fn poll_next(
        &mut self,
        handle: Handle,
        context: &Context,
    ) -> Poll<Result<Changes, RequestError>> {
        let entry = self.entry(handle);
        let Some(changes) = entry.read() else { return entry.wait(context) };
        if matches!(entry.state, State::Paused) && entry.buffered_bytes <= BUFFER_BYTES / 2 {
            entry.state = State::Detached;
            self.unsent.insert(handle);
        }
        Poll::Ready(Ok(changes))
    }

    pub(super) fn upto(&self, handle: Handle) -> Version {
        self.entries[&handle].upto
    }

    pub(super) fn request_progress(&mut self, handle: Handle) {
        self.entry(handle).wants_progress = true;
        self.wants_progress = true;
    }

    pub(super) fn endpoint(&self) -> Option<Endpoint> {
        self.endpoint.clone()
    }

    /// Why a watch has not started in time.
    pub(super) fn last_failure(&self) -> RequestError {
        self.last_failure.clone().unwrap_or(ReadError::TimedOut { cause: Cause::TimedOut }).into()
    }

    /// Whether any watch needs a connection, now or later.
    pub(super) fn is_in_use(&self) -> bool {
        self.entries.values().any(|entry| !matches!(entry.state, State::Ended(_)))
    }

    pub(super) fn has_requests(&self) -> bool {
        self.wants_progress || !self.unsent.is_empty() || !self.cancelled.is_empty()
    }

    /// The next request to send.
    pub(super) fn next_request(&mut self) -> Option<WatchRequest> {
        if let Some(watch) = self.cancelled.pop() {
            return Some(WatchRequest::Cancel { watch });
        }
        let Some(handle) = self.unsent.pop_first() else {
            return mem::take(&mut self.wants_progress).then_some(WatchRequest::Progress);
        };
        self.counter += 1;
        let watch = WatchId(self.counter);
        self.ids.insert(watch, handle);
        let entry = self.entry(handle);
        entry.state = State::Creating(watch);
        Some(WatchRequest::Create { watch, filter: entry.filter.clone(), after: entry.cursor })
    }

    pub(super) fn take_woken(&mut self) -> Vec<Waker> {
        mem::take(&mut self.woken)
    }

    pub(super) fn on_connected(&mut self, endpoint: Endpoint) {
        self.endpoint = Some(endpoint);
        self.last_failure = None;
    }

    /// The connection is gone, or could not be opened. The next one creates the watches again.
    pub(super) fn on_disconnected(&mut self, failure: Option<ReadError>) {
        for handle in mem::take(&mut self.ids).into_values() {
            self.detach(handle, State::Detached);
            self.unsent.insert(handle);
        }
        self.unsent.extend(self.stranded.drain(..).map(|(handle, _)| handle));
        self.cancelled.clear();
        self.endpoint = None;
        self.last_failure = failure;
    }

    /// Responses for a watch that has been cancelled meanwhile are ignored.
    pub(super) fn on_response(&mut self, response: WatchResponse) {
        match response {
            WatchResponse::Created { watch, after } => self.on_created(watch, after),
            WatchResponse::Events { watches, events, upto } => self.on_events(&watches, events, upto),
            WatchResponse::Progress { upto, except } => self.on_progress(upto, &except.into_iter().collect()),
            WatchResponse::Ended { watch, reason } => self.on_ended(watch, reason),
            _ => {}
        }
    }

    pub(super) fn has_stranded(&self) -> bool {
        !self.stranded.is_empty()
    }

    /// Ends the stranded watches whose events the other nodes lack as well; `elsewhere` is the oldest version
    /// that one of them has. Returns whether any watch is left that can continue there.
    pub(super) fn end_stranded(&mut self, elsewhere: Option<Version>) -> bool {
        for (handle, here) in mem::take(&mut self.stranded) {
            let cursor = self.entry(handle).cursor;
            if elsewhere.is_some_and(|oldest| cursor.is_none_or(|cursor| cursor >= oldest.previous())) {
                self.stranded.push((handle, here));
            } else {
                let oldest = elsewhere.map_or(here, |elsewhere| elsewhere.min(here));
                self.end(handle, Rejection::Compacted { oldest }.into());
            }
        }
        self.has_stranded()
    }

    pub(super) fn end_all(&mut self, error: &RequestError) {
        self.on_disconnected(None);
        self.unsent.clear();
        let open = self.entries.iter().filter(|(_, entry)| !matches!(entry.state, State::Ended(_)));
        for handle in open.map(|(handle, _)| *handle).collect::<Vec<_>>() {
            self.end(handle, error.clone());
        }
    }

    fn on_created(&mut self, watch: WatchId, after: Version) {
        let Some(&handle) = self.ids.get(&watch) else { return };
        let entry = self.entry(handle);
        entry.state = State::Active(watch);
        entry.advance(after);
        if entry.start.is_none() {
            entry.start = Some(after);
            self.wake(handle);
        }
    }

    fn on_events(&mut self, watches: &[WatchId], mut events: Vec<Event>, upto: Version) {
        let fragment = events.split_off(events.partition_point(|event| event.item.version <= upto));
        let bytes = memory_of(&events);
        let whole = Arc::<[Event]>::from(events);
        for watch in watches {
            let Some(&handle) = self.ids.get(watch) else { continue };
            let entry = self.entry(handle);
            if entry.buffered_bytes >= BUFFER_BYTES {
                let cancelled = self.detach(handle, State::Paused);
                self.cancelled.extend(cancelled);
                continue;
            }
            if entry.fragment.first().is_some_and(|first| first.item.version <= upto) {
                let events: Arc<[Event]> =
                    mem::take(&mut entry.fragment).into_iter().chain(whole.iter().cloned()).collect();
                let bytes = memory_of(&events);
                entry.push(Changes { events, upto }, bytes);
            } else if !whole.is_empty() {
                entry.push(Changes { events: Arc::clone(&whole), upto }, bytes);
            }
            entry.fragment.extend_from_slice(&fragment);
            entry.advance(upto);
            self.wake(handle);
        }
    }

    fn on_progress(&mut self, upto: Version, except: &HashSet<WatchId>) {
        for entry in self.entries.values_mut() {
            let State::Active(watch) = entry.state else { continue };
            if except.contains(&watch) || !entry.fragment.is_empty() {
                continue;
            }
            let is_news = entry.reports_progress && entry.cursor < Some(upto);
            entry.advance(upto);
            if mem::take(&mut entry.wants_progress) || is_news {
                entry.has_progress = true;
                self.woken.extend(entry.reader.take());
            }
        }
    }

    fn on_ended(&mut self, watch: WatchId, reason: Rejection) {
        let Some(&handle) = self.ids.get(&watch) else { return };
        match reason {
            // Previous values come from the history, which all nodes compact alike.
            Rejection::Compacted { oldest } if !self.entry(handle).filter.previous => {
                self.detach(handle, State::Detached);
                self.stranded.push((handle, oldest));
            }
            _ => self.end(handle, reason.into()),
        }
    }

    fn end(&mut self, handle: Handle, error: RequestError) {
        self.detach(handle, State::Ended(Box::new(error)));
        self.wake(handle);
    }

    /// Takes a watch off the connection, and returns the id that it had there.
    fn detach(&mut self, handle: Handle, state: State) -> Option<WatchId> {
        let entry = self.entry(handle);
        entry.fragment = Vec::new();
        let (State::Creating(watch) | State::Active(watch)) = mem::replace(&mut entry.state, state) else {
            return None;
        };
        self.ids.remove(&watch);
        Some(watch)
    }

    fn wake(&mut self, handle: Handle) {
        let reader = self.entry(handle).reader.take();
        self.woken.extend(reader);
    }

    fn entry(&mut self, handle: Handle) -> &mut Entry {
        self.entries.get_mut(&handle).expect("a watch has an entry until it is dropped")
    }
}

impl Entry {
    fn push(&mut self, changes: Changes, bytes: usize) {
        self.buffered_bytes += bytes;
        self.buffer.push_back((changes, bytes));
    }

    fn advance(&mut self, upto: Version) {
        self.cursor = self.cursor.max(Some(upto));
        if self.buffer.is_empty() {
            self.upto = self.upto.max(upto);
        }
    }

    fn read(&mut self) -> Option<Changes> {
        let mut changes = match self.buffer.pop_front() {
            Some((changes, bytes)) => {
                self.buffered_bytes -= bytes;
                changes
            }
            None if self.has_progress => Changes { events: Arc::default(), upto: self.upto },
            None => return None,
        };
        if self.buffer.is_empty() {
            // The last changes report the progress since as well.
            changes.upto = self.cursor.unwrap_or(changes.upto);
            self.has_progress = false;
        }
        self.upto = changes.upto;
        Some(changes)
    }

    /// Returns the error with which the watch has ended, or registers the reader.
    fn wait<T>(&mut self, context: &Context) -> Poll<Result<T, RequestError>> {
        if let State::Ended(error) = &self.state {
            return Poll::Ready(Err((**error).clone()));
        }
        self.reader = Some(context.waker().clone());
        Poll::Pending
    }
}

/// The approximate memory that events take.
fn memory_of(events: &[Event]) -> usize {
    let previous = events.iter().filter_map(|event| event.previous.as_deref());
    let items = events.iter().map(|event| &event.item).chain(previous);
    items.map(|item| size_of::<Event>() + item.key.len() + item.value.len()).sum()
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
