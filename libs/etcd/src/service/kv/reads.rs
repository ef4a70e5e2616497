//! Runs reads of a view: on the right thread, and within the memory for responses.

use std::sync::Arc;

use quorumkv_protocol::Version;
use tokio::sync::oneshot;

use super::after_commit;
use crate::call::{Call, Charge};
use crate::messages::KeyValue;
use crate::service::Service;
use crate::status::{Code, Status};
use crate::store::View;

/// The most single keys that are read in the task of a call.
const MAX_INLINE_KEYS: usize = 8;

/// A charge grows by this much at least, and a smaller response takes none. With its encoding, such a response is
/// within what the server leaves to each call.
const CHARGE_STEP: usize = 3 << 10;

/// gRPC's limit for a response. A read ends there, and does not first collect what cannot be sent.
const MAX_RESPONSE_BYTES: usize = 2 << 30;

/// The limit for the response of a transaction, which may read the same keys thousands of times.
pub(crate) const MAX_TXN_RESPONSE_BYTES: usize = 256 << 20;

/// How much a job reads: a number of single keys, where a range counts as too many for a task.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Cost(usize);

/// The memory of a response that is being built.
pub(crate) struct Memory {
    charge: Charge,
    used: usize,
    granted: usize,
    limit: usize,
}

impl Cost {
    pub(crate) const NOTHING: Self = Self(0);
    pub(crate) const KEY: Self = Self(1);
    pub(crate) const RANGE: Self = Self(MAX_INLINE_KEYS + 1);

    /// That of a request with this `range_end`.
    pub(crate) const fn of(range_end: &[u8]) -> Self {
        if range_end.is_empty() { Self::KEY } else { Self::RANGE }
    }
}

impl std::ops::AddAssign for Cost {
    fn add_assign(&mut self, other: Self) {
        self.0 += other.0;
    }
}

impl Memory {
    pub(crate) const fn new(charge: Charge) -> Self {
        Self { charge, used: 0, granted: CHARGE_STEP, limit: MAX_RESPONSE_BYTES }
    }

    /// Lowers the limit.
    pub(crate) fn limited_to(&mut self, limit: usize) -> &mut Self {
        self.limit = self.limit.min(limit);
        self
    }

    /// The memory of one key in a response.
    pub(crate) const fn size_of(item: &KeyValue) -> usize {
        size_of::<KeyValue>() + item.key.len() + item.value.len()
    }

    /// The bytes that are left below the limit.
    pub(crate) const fn room(&self) -> usize {
        self.limit.saturating_sub(self.used)
    }

    /// Fails beyond the limit, or if other calls have the memory. The job must then end with that error.
    pub(crate) fn take(&mut self, bytes: usize) -> Result<(), Status> {
        if self.used + bytes > self.limit {
            let message =
                format!("kvd: the response exceeds {} MiB: read the keys in pages", self.limit >> 20);
            return Err(Status::new(Code::ResourceExhausted, message));
        }
        self.used += bytes;
        if self.is_exceeded() {
            if !self.charge.try_raise(self.used + CHARGE_STEP) {
                return Err(Status::TOO_MANY_REQUESTS);
            }
            self.granted = self.used + CHARGE_STEP;
        }
        Ok(())
    }

    pub(crate) const fn give_back(&mut self, bytes: usize) {
        self.used -= bytes;
    }

    const fn is_exceeded(&self) -> bool {
        self.used > self.granted
    }
}

/// Keeps memory for a response that is built already, unless other calls have it.
pub(super) fn try_hold(call: &Call, bytes: usize) -> bool {
    if bytes <= CHARGE_STEP {
        return true;
    }
    let mut charge = call.charge();
    let is_granted = charge.try_raise(bytes);
    if is_granted {
        call.hold(charge);
    }
    is_granted
}

impl Service {
    /// Runs a job on the keys before a committed entry.
    pub(crate) async fn read_before<T, F>(
        &self,
        call: &Call,
        entry: Version,
        cost: Cost,
        job: F,
    ) -> Result<T, Status>
    where
        T: Send + 'static,
        F: Fn(&dyn View, &mut Memory) -> Result<T, Status> + Send + Sync + 'static,
    {
        let view =
            self.store.view(call.deadline).and_then(|view| view.before(entry)).map_err(after_commit)?;
        self.read(call, view, cost, job).await.map_err(after_commit)
    }

    /// Runs a job, and keeps its memory until the response is written. A job that runs out of memory is repeated
    /// when twice as much is free, so that no thread waits for it.
    pub(crate) async fn read<T, F>(
        &self,
        call: &Call,
        view: Box<dyn View>,
        cost: Cost,
        job: F,
    ) -> Result<T, Status>
    where
        T: Send + 'static,
        F: Fn(&dyn View, &mut Memory) -> Result<T, Status> + Send + Sync + 'static,
    {
        // After the view was taken, so that it has nothing from after a revocation.
        self.recheck(call)?;
        let (read, mut memory) = (Arc::new((view, job)), Memory::new(call.charge()));
        let is_short = cost.0 <= MAX_INLINE_KEYS;
        let is_inline = cost == Cost::NOTHING || (is_short && self.store.fits_cache());
        loop {
            memory.limited_to(self.store.max_response_bytes());
            let read = Arc::clone(&read);
            let run = move || ((read.1)(&*read.0, &mut memory), memory);
            let (result, spent) = if is_inline {
                run()
            } else {
                let (sender, receiver) = oneshot::channel();
                let job = Box::new(move || drop(sender.send(run())));
                match is_short {
                    true => self.store.spawn_lookup(job, call.deadline).await?,
                    false => self.store.spawn_blocking(job, call.deadline).await?,
                }
                receiver.await.map_err(|_| Status::STOPPED)?
            };
            if !spent.is_exceeded() {
                call.hold(spent.charge);
                return result;
            }
            let wanted = 2 * spent.used;
            drop((result, spent));
            // The charge of an earlier read of this call could be the one that it would wait for.
            call.hold(call.charge());
            memory = Memory::new(call.reserve(wanted).await?);
        }
    }
}
