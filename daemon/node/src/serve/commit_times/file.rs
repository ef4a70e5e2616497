//! The file `times`: for each period its last version, its bounds and a checksum, as 64-bit little-endian numbers.
//!
//! Appends are not synced. Each checksum is the seed of the next, and the first seed is the node's identity, so a
//! reader gets a prefix of what this node has written. A lost tail only widens bounds.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use quorumkv_protocol::Version;
use quorumkv_server::data_dir::write_atomic;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::index::{MAX_PERIODS, Period};

const RECORD_BYTES: usize = 32;

pub(super) struct TimesFile {
    path: PathBuf,
    seed: u64,
    /// The last checksum; `None` if the file has to be replaced.
    chain: Option<u64>,
}

impl TimesFile {
    /// Reads the intact periods in a log's folder, where older builds ignore unknown files.
    pub(super) fn open(log: &Path, owner: &str) -> (Self, Vec<Period>) {
        let (path, seed, mut bytes) = (log.join("times"), xxh3_64(owner.as_bytes()), Vec::new());
        let limit = (MAX_PERIODS * RECORD_BYTES) as u64;
        let read = File::open(&path).and_then(|file| file.take(limit).read_to_end(&mut bytes));
        let (mut periods, mut chain) = (Vec::new(), seed);
        for record in bytes.as_chunks::<RECORD_BYTES>().0 {
            let number = |index: usize| u64::from_le_bytes(record.as_chunks().0[index]);
            let period =
                Period { last: Version::new(number(0)), earliest_ms: number(1), latest_ms: number(2) };
            if encode(period, &mut chain) != record {
                break;
            }
            periods.push(period);
        }
        let is_intact = read.map_or_else(
            |error| error.kind() == io::ErrorKind::NotFound,
            |length| length == periods.len() * RECORD_BYTES,
        );
        (Self { path, seed, chain: is_intact.then_some(chain) }, periods)
    }

    /// Appends a period. After a thinning, damage or a failed write, it replaces the file with `all` periods.
    pub(super) fn save(
        &mut self,
        period: Period,
        is_thinned: bool,
        all: impl FnOnce() -> Vec<Period>,
    ) -> io::Result<()> {
        let last = self.chain.take().filter(|_| !is_thinned);
        let mut chain = last.unwrap_or(self.seed);
        if last.is_some() {
            File::options()
                .append(true)
                .create(true)
                .open(&self.path)?
                .write_all(&encode(period, &mut chain))?;
        } else {
            let bytes: Vec<u8> = all().into_iter().flat_map(|period| encode(period, &mut chain)).collect();
            write_atomic(&self.path, &bytes)?;
        }
        self.chain = Some(chain);
        Ok(())
    }
}

fn encode(period: Period, chain: &mut u64) -> Vec<u8> {
    let mut record = [period.last.get(), period.earliest_ms, period.latest_ms].map(u64::to_le_bytes).concat();
    *chain = xxh3_64_with_seed(&record, *chain);
    record.extend(chain.to_le_bytes());
    record
}
