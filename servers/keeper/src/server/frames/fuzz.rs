//! Fuzzes the framing with arbitrary streams in arbitrary chunks.

use quorumkv_fuzzing::{Case, fuzz, peak_of};

use super::*;

/// The packets of a stream that arrives in chunks of these lengths, cyclically; and the number of bytes left,
/// or the invalid length prefix.
fn decode_stream(
    stream: &[u8],
    chunks: &[u8],
    mut frames: Vec<Bytes>,
) -> (Vec<Bytes>, Result<usize, [u8; 4]>) {
    let (mut decoder, mut rest) = (PacketSplitter::default(), stream);
    let mut lengths = chunks.iter().cycle();
    let mut ended = Ok(());
    while !rest.is_empty() && ended.is_ok() {
        let length = lengths.next().map_or(rest.len(), |&length| usize::from(length).max(1));
        let (chunk, later) = rest.split_at(length.min(rest.len()));
        rest = later;
        ended = decoder.feed(chunk, &mut frames);
        assert!(decoder.expected_len() <= u32::MAX as usize);
    }
    // As the read half does after complete packets.
    match ended.and_then(|()| complete(&decoder.rest, MAX_PACKET)) {
        Ok(end) => {
            assert_eq!(end, 0, "a whole packet was left");
            (frames, Ok(decoder.rest.len()))
        }
        Err(ConnectionError::Length(header)) => (frames, Err(header)),
        Err(other) => panic!("unexpected error: {other}"),
    }
}

/// The first byte is the number of chunk lengths that follow it.
#[test]
fn packets_in_pieces() {
    let packet =
        |content: &[u8]| [&u32::try_from(content.len()).expect("short").to_be_bytes()[..], content].concat();
    let samples = vec![
        [&[3, 1, 7, 30][..], &packet(b"one"), &packet(b""), &packet(&[9; 40])].concat(),
        [&[1, 5][..], &packet(b"whole"), b"ruok"].concat(),
        b"\0srvr".to_vec(),
        [&[0][..], &MAX_PACKET.to_be_bytes(), b"x"].concat(),
    ];
    fuzz!(samples, |case: &mut Case| {
        let (count, rest) = case.bytes.split_first().unwrap_or((&0, &[]));
        let (chunks, stream) = rest.split_at(usize::from(*count % 8).min(rest.len()));
        // The list of packets is the test's memory, not the decoder's.
        let room = Vec::with_capacity(stream.len() / size_of::<u32>());
        let ((frames, end), taken) = peak_of(|| decode_stream(stream, chunks, room));
        assert!(taken <= 32 * stream.len() + 1024, "{} bytes allocated {taken}", stream.len());
        let whole = decode_stream(stream, &[], Vec::new());
        assert_eq!((&frames, &end), (&whole.0, &whole.1), "the chunking changed the result");
        let again: Vec<u8> = frames.iter().flat_map(|frame| packet(frame)).collect();
        assert!(stream.starts_with(&again), "the packets differ from the input");
        match end {
            Ok(left) => assert_eq!(again.len() + left, stream.len()),
            Err(header) => {
                assert!(
                    stream[again.len()..].starts_with(&header) && u32::from_be_bytes(header) > MAX_PACKET
                );
            }
        }
    });
}
