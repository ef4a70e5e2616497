//! Arbitrary streams into the framing.

use futures::FutureExt;
use quorumkv_fuzzing::{Case, fuzz, peak_of};

use super::*;

/// The frames are those of the stream, and an announced length alone takes little memory.
#[test]
fn frames_in_two_chunks() {
    let samples = vec![
        b"\0\0\0\x03one\0\0\0\0\0\0\0\x02to".to_vec(),
        b"\0\xff\0\0x".to_vec(),
        b"\x16\x03\x01\0".to_vec(),
    ];
    let large_frames = Arc::new(Semaphore::new(LARGE_FRAMES_BYTES));
    fuzz!(samples, |case: &mut Case| {
        let mut rest = &case.bytes[..];
        let (first, second) = rest.split_at(usize::from(case.flavour).min(rest.len()));
        let mut stream = AsyncReadExt::chain(first, second);
        loop {
            // Larger frames are allocated whole, from their own budget.
            let (frame, taken) = peak_of(|| read(&mut stream, LARGE_FRAME, &large_frames).now_or_never());
            assert!(taken <= 4 * (rest.len() + STEP), "{} bytes took {taken}", rest.len());
            let frame = frame.expect("memory is always ready").map_err(|error| error.kind());
            let Some((&length, after)) = rest.split_first_chunk() else { return assert_eq!(frame, Ok(None)) };
            let length = u32::from_be_bytes(length);
            if length > LARGE_FRAME {
                return assert_eq!(frame, Err(io::ErrorKind::InvalidData));
            }
            let Some((body, later)) = after.split_at_checked(length as usize) else {
                return assert_eq!(frame, Err(io::ErrorKind::UnexpectedEof));
            };
            assert_eq!(frame, Ok(Some(Bytes::copy_from_slice(body))));
            rest = later;
        }
    });
}
