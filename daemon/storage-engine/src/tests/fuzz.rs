//! Arbitrary bytes into each format, behind its checksum.

use quorumkv_fuzzing::{Case, Counting, fuzz, peak_of};

use super::*;
use crate::block::{Block, BlockBuilder};
use crate::filter::{self, Fingerprint};
use crate::frame::{self, Compressor};
use crate::index::{Index, IndexBuilder};
use crate::manifest::Manifest;
use crate::{Access, Error, values};

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// serde reserves up to 1 MiB for a sequence before it has the elements, and manifests nest three.
const RESERVED_BYTES: usize = 4 << 20;

#[test]
fn frame() {
    let sealed = |payload: &[u8]| {
        let mut frame = payload.to_vec();
        Compressor::default().seal(&mut frame, 0, 7);
        frame
    };
    fuzz!(vec![sealed(b""), sealed(b"plain"), sealed(&b"again".repeat(40))], |case: &mut Case| {
        assert_eq!(frame::open(sealed(&case.bytes), 7).expect("it is intact"), case.bytes);
        if let Some((checked, checksum)) = case.bytes.split_last_chunk_mut() {
            *checksum = crc32c::crc32c_append(7, checked).to_le_bytes();
        }
        assert_eq!(frame::open(case.bytes.clone(), 8), None);
        let (_, peak) = peak_of(|| frame::open(case.bytes.clone(), 7));
        assert!(peak <= 256 * case.bytes.len() + 1024, "{peak} bytes");
    });
}

#[test]
fn block() {
    let sample = |count| {
        let (mut builder, mut out) = (BlockBuilder::default(), Vec::new());
        (0..count).for_each(|row| builder.add(&mut out, &[b'k', row], (row != 1).then_some(b"value")));
        builder.finish(&mut out);
        out
    };
    fuzz!(vec![sample(1), sample(2), sample(5)], |case: &mut Case| {
        if Block::is_valid(&case.bytes) {
            let block = Block::new(Bytes::copy_from_slice(&case.bytes));
            let is_sorted = (1..block.rows()).all(|row| block.suffix(row - 1) < block.suffix(row));
            for row in 0..block.rows() {
                assert_eq!(block.owned_value(row).as_deref(), block.value(row));
                assert!(block.search(&[block.prefix(), block.suffix(row)].concat()) == Ok(row) || !is_sorted);
            }
        }
    });
}

#[test]
fn index() {
    let sample = |count| {
        let (mut builder, mut out) = (IndexBuilder::default(), Vec::new());
        for block in 1..=count {
            builder.begin_block(&[4 * block, b'k']);
            builder.end_block(100 * usize::from(block));
        }
        builder.finish(&mut out);
        out
    };
    fuzz!(vec![sample(1), sample(5)], |case: &mut Case| {
        if Index::is_valid(&case.bytes) {
            let index = Index::new(Bytes::copy_from_slice(&case.bytes));
            assert!(index.find(&[case.flavour]) < index.blocks());
            assert!((1..index.blocks()).all(|block| index.frame(block - 1).end == index.frame(block).start));
        }
    });
}

#[test]
fn filter() {
    let sample = |count| filter::build(&vec![Fingerprint::of(&[0]); count]).concat();
    fuzz!(vec![sample(1), sample(60)], |case: &mut Case| {
        if filter::is_valid(&case.bytes) {
            let (key, inverse) =
                (Fingerprint::of(&[case.flavour]), Vec::from_iter(case.bytes.iter().map(|byte| !byte)));
            assert!(!(key.is_in(&case.bytes) && key.is_in(&inverse)));
        }
        let keys = Vec::from_iter(case.bytes.windows(2).map(Fingerprint::of));
        let pages = filter::build(&keys);
        assert!(keys.iter().all(|key| key.is_in(&pages[key.page(pages.len())])));
    });
}

/// Reads whatever a manifest describes.
fn read_all(database: &Database) -> Result<()> {
    let snapshot = database.snapshot();
    assert!(snapshot.usage().garbage_bytes <= snapshot.usage().stored_bytes);
    snapshot.get(PLAIN, b"key-a", Access::CACHED, <[u8]>::len)?;
    rows(&mut snapshot.scan(PLAIN, ALL, Direction::Descending))?;
    rows(&mut snapshot.scan(TIMED, ALL, Direction::Ascending))?;
    snapshot.value(Address { ordinal: 0, length: 100 }, Access::CACHED)?;
    snapshot.layout.tables().try_for_each(|table| table.verify())
}

#[test]
fn manifest() {
    let (fixture, seed) = (Fixture::sample(), frame::seed(0, 0));
    let files =
        Vec::from_iter(fixture.files.names().into_iter().map(|name| (fixture.files.get(&name), name)));
    let sample = frame::open(fixture.files.get("MANIFEST"), seed).expect("it is intact");
    fuzz!(vec![sample.to_vec()], |case: &mut Case| {
        let (manifest, peak) = peak_of(|| Manifest::decode(&case.bytes, SCHEMAS.len()));
        assert!(peak <= RESERVED_BYTES + 256 * case.bytes.len(), "{peak} bytes");
        let Some(manifest) = manifest else { return };
        files.iter().for_each(|(content, name)| fixture.files.set(name, content));
        fixture.files.set("MANIFEST", &manifest.encode());
        fixture.database.verify_manifest().expect("it is valid when it is written again");
        let read = fixture.open().and_then(|database| read_all(&database));
        assert!(matches!(read, Ok(()) | Err(Error::Damaged { .. })), "{read:?}");
    });
}

/// The file of a table with several blocks, whose rows shadow those of an older one. What passes the check of all
/// bytes can be read, and gives each kind of read the same rows.
#[test]
fn table_file() {
    let fixture = Fixture::sample();
    fixture.commit(&mut |edit| {
        edit.put(PLAIN, b"key-a", &[1; 130]);
        (0..20).for_each(|row| edit.delete(PLAIN, &[b'l', row]));
        edit.put(PLAIN, b"m", b"the last");
    });
    fixture.database.checkpoint().expect("checkpoint");
    let snapshot = fixture.database.snapshot();
    let table = &snapshot.layout.trees[PLAIN.0].runs[1].tables[0];
    assert!(
        table.blocks > 1 && table.filter_pages == 1 && table.embedded.is_none(),
        "{:?}",
        table.descriptor
    );
    let index = table.index(Access::ONCE).expect("it is intact");
    let mut frames = Vec::from_iter((0..index.blocks()).map(|block| index.frame(block)));
    frames.extend([table.filter_at..table.index_at, table.index_at..table.length]);
    let path = snapshot.context.path(table.number);
    let name = path.to_str().expect("paths are text");
    fuzz!(vec![fixture.files.get(name)], |case: &mut Case| {
        case.bytes.truncate(table.length as usize);
        for place in &frames {
            let frame = case.bytes.get_mut(place.start as usize..place.end as usize);
            if let Some((checked, checksum)) = frame.and_then(<[u8]>::split_last_chunk_mut) {
                *checksum =
                    crc32c::crc32c_append(frame::seed(table.number, place.start), checked).to_le_bytes();
            }
        }
        fixture.files.set(name, &case.bytes);
        let (reopened, is_intact) =
            (fixture.open().expect("it reads no table").snapshot(), table.verify().is_ok());
        let scan = |interval, direction| rows(&mut reopened.scan(PLAIN, interval, direction)).map(drop);
        let part = (Bytes::from_static(b"l"), Some(Bytes::from_static(b"m")));
        for read in [
            reopened.get(PLAIN, b"key-a", Access::CACHED, <[u8]>::len).map(drop),
            scan(ALL, Direction::Ascending),
            scan(ALL, Direction::Descending),
            scan(part.clone(), Direction::Ascending),
            scan(part, Direction::Descending),
        ] {
            assert!(read.is_ok() || !is_intact && matches!(read, Err(Error::Damaged { .. })), "{read:?}");
        }
        if is_intact {
            let all = |direction| rows(&mut reopened.scan(PLAIN, ALL, direction)).expect("it is intact");
            let ascending = all(Direction::Ascending);
            assert!(ascending.iter().eq(all(Direction::Descending).iter().rev()), "{ascending:?}");
            for (key, value) in ascending {
                let found = reopened.get(PLAIN, &key, Access::CACHED, Bytes::copy_from_slice);
                assert_eq!(found.expect("it is intact"), Some(value), "{key:?}");
            }
        }
    });
}

#[test]
fn a_manifest_with_one_number_for_two_tables_is_malformed() {
    let decode = |content| Manifest::decode(&frame::open(content, frame::seed(0, 0))?, SCHEMAS.len());
    let mut manifest = decode(Fixture::sample().files.get("MANIFEST")).expect("it is intact");
    manifest.layout.segments[0].table.number = manifest.layout.trees[PLAIN.0].runs[0].tables[0].number;
    assert!(decode(manifest.encode()).is_none());
}

#[test]
fn garbage_list() {
    let samples =
        vec![vec![0; 17], [&[1; 16][..], &[3, 1, 0x80, 1, 5]].concat(), [&[0xff; 16][..], &[1, 0]].concat()];
    fuzz!(samples, |case: &mut Case| {
        let (key, list) = case.bytes.split_at(case.bytes.len().min(16));
        let (ordinals, peak) = peak_of(|| values::decode_list(key, list));
        assert!(peak <= RESERVED_BYTES + 64 * list.len(), "{peak} bytes");
        if let Some(ordinals) = ordinals {
            assert!(
                ordinals[0].to_be_bytes() == key[8..] && ordinals.is_sorted() && ordinals.len() <= list.len()
            );
        }
    });
}
