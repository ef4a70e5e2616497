//! Validates records before they are written, so that the log is always consistent.

use crate::format::record_size;
use crate::housekeeper::Housekeeper;
use crate::index::Shared;
use crate::record::Record;
use crate::tail::{InvalidRecord, Tail};

/// The size of the largest record. Recovery reads a whole segment into memory.
const MAX_RECORD_BYTES: usize = 1 << 30;

/// The state that the log will have when every admitted record is written.
#[derive(Debug)]
pub(crate) struct Gate {
    tail: Tail,
}

impl Gate {
    pub(crate) fn new(shared: &Shared) -> Gate {
        Gate { tail: shared.read().tail.clone() }
    }

    /// Admits all records, or none.
    pub(crate) fn admit_all(&mut self, records: Vec<Record>) -> Result<Vec<Record>, InvalidRecord> {
        let before = self.tail.clone();
        let admitted = self.admit(records);
        if admitted.is_err() {
            self.tail = before;
        }
        admitted
    }

    /// Checks the records against the tail, and advances it. Adds a truncation before every entry that
    /// overwrites others.
    fn admit(&mut self, mut records: Vec<Record>) -> Result<Vec<Record>, InvalidRecord> {
        let mut at = 0;
        while at < records.len() {
            let record = &records[at];
            let bytes = record_size(record.payload().len());
            if bytes > MAX_RECORD_BYTES {
                return Err(InvalidRecord::TooLarge { bytes, limit: MAX_RECORD_BYTES });
            }
            match record {
                Record::Entry { mark, .. } => {
                    if let Some(to) = self.tail.truncation_before(*mark)? {
                        records.insert(at, Record::Truncate { to });
                    }
                }
                Record::Truncate { to } if to.index < self.tail.base.index => {
                    return Err(InvalidRecord::BelowBase { mark: *to, base: self.tail.base.index });
                }
                Record::Promise { .. } | Record::Base { .. } | Record::Truncate { .. } => {}
            }
            let change = records[at].change();
            self.tail.check(change)?;
            self.tail.apply(change);
            at += 1;
        }
        Ok(records)
    }

    /// See [`Writer::trim`](crate::Writer::trim).
    pub(crate) fn trim(&mut self, shared: &Shared, housekeeper: &Housekeeper, below: u64) -> u64 {
        let (removed, base) = {
            let mut index = shared.write();
            (index.trim(below), index.tail.base)
        };
        if !removed.is_empty() {
            tracing::debug!(segments = removed.len(), %base, "trimmed the log");
            housekeeper.retire(removed);
        }
        // A queued record (a snapshot) may have moved the base already. That base then takes precedence.
        if self.tail.mark(base.index) == Some(base) {
            self.tail.trim(base);
        }
        base.index + 1
    }
}
