//! Arbitrary bytes into the files of an old database that this crate reads itself.

use kvd_state::OpenStateError;
use quorumkv_fuzzing::{Case, Counting, fuzz, peak_of};

use crate::ConversionError;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// A whole batch of fjall's journal.
fn batch(sequence: u64, items: &[(&[u8], &[u8])]) -> Vec<u8> {
    let mut content = Vec::new();
    for (key, value) in items {
        let value_length = u32::try_from(value.len()).expect("a value is short").to_le_bytes();
        content.extend([2, 0, 0]);
        content.extend(7_u64.to_le_bytes());
        content.extend(u16::try_from(key.len()).expect("a key is short").to_le_bytes());
        content.extend([value_length, value_length].concat());
        content.extend([*key, *value].concat());
    }
    content.extend([&[4][..], &7_u64.to_le_bytes()].concat());
    let count = u32::try_from(items.len() + 1).expect("a few").to_le_bytes();
    let hash = xxhash_rust::xxh3::xxh3_64(&content).to_le_bytes();
    [&[1][..], &count, &sequence.to_le_bytes(), &content, &[3], &hash, b"FJL\x03"].concat()
}

/// Whole batches at the front are kept, and nothing that is not whole.
#[test]
fn fjall_journal() {
    let batches =
        [batch(5, &[(b"key", b"value"), (b"k", b"")]), batch(6, &[]), batch(7, &[(b"a", &[9; 40])])];
    let whole = batches.concat();
    let samples =
        vec![whole.clone(), batches[0].clone(), [&whole[..], &[0; 30]].concat(), batches[1].repeat(4)];
    fuzz!(samples, move |case: &mut Case| {
        let bytes = &case.bytes;
        let read = |bytes: &[u8]| crate::journal::whole(bytes, bytes.len() as u64).expect("memory is read");
        let ((end, last), taken) = peak_of(|| read(bytes));
        assert!(taken <= 2 * bytes.len(), "{} bytes took {taken}", bytes.len());
        let end = usize::try_from(end).expect("within the bytes");
        assert_eq!(read(&bytes[..end]), (end as u64, last), "what is kept is whole");
        let mut same = 0;
        for batch in &batches {
            if bytes.get(same..same + batch.len()) != Some(&whole[same..same + batch.len()]) {
                break;
            }
            same += batch.len();
        }
        assert!(end >= same, "{end} bytes were kept of {same} that are whole");
    });
}

/// A pointer of an earlier format, and then the file that it points into. A value has the length in its pointer.
#[test]
fn value_pointer() {
    let sample = |stored: &[u8], value_length: u32| {
        let length = u32::try_from(stored.len()).expect("it is short");
        let place = [1_u64, 0].map(u64::to_be_bytes).concat();
        [&place[..], &length.to_be_bytes(), &value_length.to_be_bytes(), stored].concat()
    };
    let database = tempfile::tempdir().expect("a directory");
    let path = database.path().join("values/1");
    std::fs::create_dir(database.path().join("values")).expect("it is made");
    let samples = vec![sample(b"value", 5), sample(&lz4_flex::block::compress(&[7; 300]), 300)];
    fuzz!(samples, |case: &mut Case| {
        let Some((pointer, file)) = case.bytes.split_first_chunk::<24>() else { return };
        std::fs::write(&path, file).expect("it is written");
        let record = [&[0x81, 9], &pointer[..], &crc32c::crc32c(file).to_be_bytes()].concat();
        let (resolved, taken) = peak_of(|| crate::value_files::resolve(database.path(), &record));
        assert!(taken <= 512 * file.len() + (4 << 10), "{} bytes took {taken}", file.len());
        let value_length = u32::from_be_bytes(*pointer.last_chunk().expect("four bytes"));
        match resolved {
            Ok(record) => assert_eq!((&record[..2], record.len() - 2), (&[1, 9][..], value_length as usize)),
            Err(error) => {
                assert!(matches!(error, ConversionError::State(OpenStateError::Damaged { .. })), "{error}");
            }
        }
    });
}
