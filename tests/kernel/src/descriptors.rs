//! What the descriptors of a process stand for, and `epoll`, with the edge-triggered events that tokio asks for.
//!
//! Each descriptor is also a real one, so that Linux numbers them and enforces their limit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use nix::errno::Errno;
use nix::libc;

use crate::Kernel;
use crate::ProcessId;
use crate::handles::{Descriptor, ObjectId};
use crate::network::Socket;
use crate::outcome::{Attempt, DONE, Outcome, Wait, count, fail};
use crate::timers::{Timer, TimerId};
use crate::tracee::Call;

#[derive(Default)]
pub(crate) struct Objects {
    last: ObjectId,
    /// The number of descriptors of each object, besides its first.
    duplicates: BTreeMap<ObjectId, u32>,
    pub(crate) sockets: BTreeMap<ObjectId, Socket>,
    /// The signals that were written since they were last read.
    raised: BTreeSet<ObjectId>,
    /// The last timer of each `timerfd`.
    alarms: BTreeMap<ObjectId, TimerId>,
    /// For each object and each `epoll` that watches it, the wanted events and their token.
    interests: BTreeMap<(ObjectId, ObjectId), (i32, u64)>,
    /// Each `epoll` with the objects that have changed since its last wait.
    changed: BTreeSet<(ObjectId, ObjectId)>,
}

impl Objects {
    pub(crate) const fn new_id(&mut self) -> ObjectId {
        self.last += 1;
        self.last
    }

    fn events(&self, object: ObjectId) -> i32 {
        match self.sockets.get(&object) {
            Some(socket) => socket.events(),
            None if self.raised.contains(&object) => libc::EPOLLIN | libc::EPOLLOUT,
            None => libc::EPOLLOUT,
        }
    }
}

impl Descriptor {
    const fn object(&self) -> Option<ObjectId> {
        match *self {
            Self::Socket(id) | Self::Epoll(id) | Self::Signal(id) => Some(id),
            Self::Output | Self::File(_) => None,
        }
    }
}

impl Kernel {
    /// Gives the descriptor that a call has returned a meaning, unless the call has failed.
    pub(crate) fn register(&mut self, process: ProcessId, result: i64, descriptor: Descriptor) -> bool {
        let number = i32::try_from(result).expect("it is a descriptor or an error");
        if number >= 0 {
            self.processes[process.0].descriptors.insert(number, descriptor);
        }
        number >= 0
    }

    pub(crate) fn create(&mut self, process: ProcessId, call: &Call) -> Result<Outcome> {
        let kind =
            if call.number == libc::SYS_epoll_create1 { Descriptor::Epoll } else { Descriptor::Signal };
        let descriptor = kind(self.objects.new_id());
        self.register(process, call.execute()?, descriptor);
        Ok(Outcome::Continue)
    }

    pub(crate) fn duplicate(&mut self, process: ProcessId, call: &Call) -> Result<Outcome> {
        let Some(original) = self.processes[process.0].descriptors.get(&call.int(0)).cloned() else {
            return Ok(Outcome::Continue);
        };
        let object = original.object();
        if self.register(process, call.execute()?, original)
            && let Some(object) = object
        {
            *self.objects.duplicates.entry(object).or_default() += 1;
        }
        Ok(Outcome::Continue)
    }

    pub(crate) fn close(&mut self, process: ProcessId, number: i32) -> Outcome {
        if let Some(descriptor) = self.processes[process.0].descriptors.remove(&number) {
            self.release(&descriptor);
        }
        Outcome::Continue
    }

    /// Ends the object of a descriptor that is gone, unless it has another.
    pub(crate) fn release(&mut self, descriptor: &Descriptor) {
        let Some(object) = descriptor.object() else { return };
        if let Some(duplicates @ 1..) = self.objects.duplicates.get_mut(&object) {
            *duplicates -= 1;
            return;
        }
        self.objects.interests.extract_if((object, 0)..(object + 1, 0), |_, _| true).for_each(drop);
        self.close_socket(object);
    }

    /// Tells each `epoll` that watches an object of a change.
    pub(crate) fn notify(&mut self, object: ObjectId) {
        let watching = self.objects.interests.range((object, 0)..(object + 1, 0));
        for epoll in Vec::from_iter(watching.map(|(&(_, epoll), _)| epoll)) {
            if self.objects.changed.insert((epoll, object)) {
                for thread in self.waiting(|_, wait| wait == Wait::Events(epoll)) {
                    self.wake(thread, Attempt::Woken);
                }
            }
        }
    }

    pub(crate) fn signal(&mut self, signal: ObjectId, call: &Call, is_write: bool) -> Result<Outcome> {
        if is_write {
            self.raise(signal);
        } else if self.objects.raised.remove(&signal) {
            call.tracee.write(call.arguments[1], &1_u64.to_le_bytes())?;
        } else {
            return Ok(fail(Errno::EAGAIN));
        }
        Ok(count(size_of::<u64>()))
    }

    pub(crate) fn raise(&mut self, signal: ObjectId) {
        self.objects.raised.insert(signal);
        self.notify(signal);
    }

    /// `timerfd_settime`, for one alarm after a time.
    pub(crate) fn set_alarm(&mut self, process: ProcessId, call: &Call) -> Result<Outcome> {
        let (signal, [_, flags, times, ..]) = (self.object(process, call.int(0))?, call.arguments);
        let (interval, time) = (call.tracee.read_time(times)?, call.tracee.read_time(times + 16)?);
        ensure!(flags == 0 && interval == Some(Duration::ZERO), "this kind of alarm is not simulated");
        self.objects.raised.remove(&signal);
        self.timers.cancel(self.objects.alarms.remove(&signal));
        if let Some(time) = time.filter(|time| !time.is_zero()) {
            self.objects.alarms.insert(signal, self.timers.add(self.now + time, Timer::Alarm(signal)));
        }
        Ok(DONE)
    }

    pub(crate) fn epoll_control(&mut self, process: ProcessId, call: &Call) -> Result<Outcome> {
        let (epoll, object) = (self.object(process, call.int(0))?, self.object(process, call.int(2))?);
        if call.int(1) == libc::EPOLL_CTL_DEL {
            self.objects.interests.remove(&(object, epoll));
        } else {
            let (tracee, event) = (call.tracee, call.arguments[3]);
            let wanted = i32::from_le_bytes(tracee.read_array(event)?);
            self.objects.interests.insert((object, epoll), (wanted, tracee.read_u64(event + 4)?));
            self.notify(object);
        }
        Ok(DONE)
    }

    pub(crate) fn epoll_wait(
        &mut self,
        process: ProcessId,
        call: &Call,
        attempt: Attempt,
    ) -> Result<Outcome> {
        let (epoll, objects) = (self.object(process, call.int(0))?, &mut self.objects);
        let changed = objects.changed.extract_if((epoll, 0)..(epoll + 1, 0), |_| true);
        let (mut events, mut found) = (Vec::new(), 0);
        for (_, object) in Vec::from_iter(changed.take(call.int(2).try_into()?)) {
            let Some(&(wanted, token)) = objects.interests.get(&(object, epoll)) else { continue };
            let ready = objects.events(object) & (wanted | libc::EPOLLERR | libc::EPOLLHUP);
            if ready != 0 {
                events.extend(ready.to_le_bytes().into_iter().chain(token.to_le_bytes()));
                found += 1;
            }
        }
        if found == 0 && attempt == Attempt::First && call.int(3) != 0 {
            let timeout = u64::try_from(call.int(3)).ok().map(Duration::from_millis);
            return Ok(Outcome::Wait(Wait::Events(epoll), timeout));
        }
        call.tracee.write(call.arguments[1], &events)?;
        Ok(count(found))
    }

    pub(crate) fn object(&self, process: ProcessId, number: i32) -> Result<ObjectId> {
        match self.processes[process.0].descriptors.get(&number).and_then(Descriptor::object) {
            Some(object) => Ok(object),
            None => bail!("descriptor {number} is not simulated"),
        }
    }
}
