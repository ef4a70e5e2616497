//! Tests of the engine on a working disk. Those with crashes and failing operations are in `kvd-state`.

mod bounds;
mod formats;
mod fuzz;
mod keys;
mod maintenance;
mod memory;
mod model;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use fastrand::Rng;

use crate::{
    Address, Allowance, Database, Direction, Edit, Expiry, Interval, Keyspace, Options, Result, Scan, Schema,
    Step,
};
use memory::Memory;

const PLAIN: Keyspace = Keyspace(0);
/// Its keys end with their time, and its rows are addresses.
const TIMED: Keyspace = Keyspace(1);

const SCHEMAS: [Schema; 2] = [
    Schema { has_filter: true, fanout: 3, expiry: None },
    Schema { has_filter: false, fanout: 8, expiry: Some(Expiry { time, address }) },
];

const ALL: Interval = (Bytes::new(), None);
const NO_GARBAGE: Allowance = Allowance { percent: 0, bytes: 0 };
const HALF_GARBAGE: Allowance = Allowance { percent: 50, bytes: 0 };

fn time(key: &[u8]) -> u64 {
    u64::from_be_bytes(*key.last_chunk().expect("a time"))
}

fn address(row: &[u8]) -> Option<Address> {
    let (ordinal, length) = row.split_first_chunk()?;
    Some(Address {
        ordinal: u64::from_be_bytes(*ordinal),
        length: u32::from_be_bytes(*length.first_chunk()?),
    })
}

/// Appends a value, and puts a row with its address.
fn put_value(edit: &mut Edit, keyspace: Keyspace, key: &[u8], value: &[u8]) -> Address {
    let address = edit.append(value).expect("append");
    edit.put(keyspace, key, &[&address.ordinal.to_be_bytes()[..], &address.length.to_be_bytes()].concat());
    address
}

fn noise(random: &mut Rng, length: usize) -> Bytes {
    let mut bytes = vec![0; length];
    random.fill(&mut bytes);
    bytes.into()
}

fn rows(scan: &mut Scan) -> Result<Vec<(Bytes, Bytes)>> {
    let mut rows = Vec::new();
    while let Some((key, value)) = scan.next_row()? {
        rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
    }
    Ok(rows)
}

const fn options(file_bytes: u64) -> Options {
    Options { keyspaces: &SCHEMAS, file_bytes, cache_bytes: 64 << 10, open_files: 4 }
}

/// A database in memory.
struct Fixture {
    database: Database,
    files: Arc<Memory>,
    options: Options,
}

impl Fixture {
    fn new(file_bytes: u64) -> Self {
        let (files, options) = (Arc::<Memory>::default(), options(file_bytes));
        Self { database: Database::create(files.clone(), Path::new(""), options), files, options }
    }

    /// A database with every kind of frame and row, an embedded table and a released value.
    fn sample() -> Self {
        let fixture = Self::new(2 << 10);
        fixture.commit(&mut |edit| {
            edit.put(PLAIN, b"key-a", b"the first");
            edit.delete(PLAIN, b"key-b");
            edit.put(PLAIN, b"key-c", b"");
            put_value(edit, TIMED, &7_u64.to_be_bytes(), &[b'v'; 100]);
            let released = edit.append(b"garbage").expect("append");
            edit.release(released);
            edit.expire_before(5);
            edit.set_note(Bytes::from_static(b"note"));
        });
        fixture.database.checkpoint().expect("checkpoint");
        fixture
    }

    fn open(&self) -> Result<Database> {
        Database::open(self.files.clone(), Path::new(""), self.options)
    }

    fn commit(&self, change: &mut dyn FnMut(&mut Edit)) {
        let mut edit = self.database.edit();
        change(&mut edit);
        self.database.commit(edit).expect("commit");
    }

    fn step(&self, allowance: Allowance) -> Step {
        self.database.maintain(allowance, &mut |_| true).expect("maintain")
    }

    fn settle(&self, allowance: Allowance) {
        assert!((0..10_000).any(|_| self.step(allowance) == Step::Done), "maintenance does not end");
    }
}
