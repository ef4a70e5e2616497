//! Cross-checks the codec against the crate `kafka-protocol`, which is generated from Kafka's schemas.

use bytes::BytesMut;
use kafka_protocol::messages::{ApiKey, RequestHeader, RequestKind, ResponseHeader, ResponseKind};
use kafka_protocol::protocol::Decodable;

use super::codec::Uuid;
use super::*;

fn whole(parts: &[Bytes]) -> Bytes {
    parts.concat().into()
}

/// The other crate lacks the older versions.
fn versions_of_kafka_4(key: Key) -> RangeInclusive<i16> {
    ApiKey::try_from(key.number()).expect("it is one of Kafka's").valid_versions().min..=*key.versions().end()
}

#[test]
fn an_offset_commit_of_version_1_has_a_timestamp_for_each_partition() {
    let header = [0, 8, 0, 1, 0, 0, 0, 1, 0, 0].as_slice();
    let member = [0, 1, b'g', 0, 0, 0, 3, 0, 1, b'm'].as_slice();
    let partition = [0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 2].as_slice();
    let frame = [header, member, partition, &5_i64.to_be_bytes(), &[0xff; 8], &[0, 1, b'x']].concat();
    let Ok((_, Some(Request::OffsetCommit(request)))) = Request::decode(frame.into()) else { panic!() };
    let committed = &request.topics[0].partitions[0];
    assert_eq!((committed.committed_offset, committed.committed_metadata.as_deref()), (5, Some("x")));
}

#[test]
fn a_request_has_a_bounded_number_of_elements() {
    let decode = |count| {
        let topic =
            groups::OffsetFetchRequestTopic { name: "t".to_owned(), partition_indexes: vec![0; count] };
        let request = OffsetFetchRequest { topics: Some(vec![topic; 2]), ..Default::default() };
        Request::decode(whole(&Request::OffsetFetch(request).encode(5, 7, "me")).slice(4..)).err()
    };
    assert_eq!([decode(124_999), decode(125_000)], [None, Some(CodecError::Elements.into())]);
}

#[test]
fn requests_of_all_versions_match_the_reference_codec() {
    let mut rng = fastrand::Rng::with_seed(1);
    for &key in Key::ALL {
        for version in versions_of_kafka_4(key) {
            for _ in 0..20 {
                let (request, _) = key.random(&mut rng, version);
                let frame = whole(&request.encode(version, 7, "me"));
                let what = format!("{key:?} {version}: {request:?}");
                let mut theirs = frame.slice(4..);
                let theirs_key = ApiKey::try_from(key.number()).expect("it is one of Kafka's");
                let header = RequestHeader::decode(&mut theirs, theirs_key.request_header_version(version))
                    .expect(&what);
                assert_eq!((header.request_api_key, header.correlation_id), (key.number(), 7), "{what}");
                let body = theirs.clone();
                let read = RequestKind::decode(theirs_key, &mut theirs, version).expect(&what);
                assert!(theirs.is_empty(), "they leave {} bytes of {what}", theirs.len());
                let mut again = BytesMut::new();
                read.encode(&mut again, version).expect(&what);
                assert_eq!(body, again.freeze(), "{what}");
                let (header, decoded) = Request::decode(frame.slice(4..)).expect(&what);
                assert_eq!((header.key, header.client.as_deref()), (key, Some("me")));
                assert_eq!(decoded, Some(request));
            }
        }
    }
}

#[test]
fn responses_of_all_versions_match_the_reference_codec() {
    let mut rng = fastrand::Rng::with_seed(2);
    for &key in Key::ALL {
        for version in versions_of_kafka_4(key) {
            for _ in 0..20 {
                let (_, response) = key.random(&mut rng, version);
                let header = Header { key, version, correlation: 9, client: None };
                let frame = whole(&response.encode(&header));
                let what = format!("{key:?} {version}: {response:?}");
                let mut theirs = frame.slice(4..);
                let theirs_key = ApiKey::try_from(key.number()).expect("it is one of Kafka's");
                let version_of_header = theirs_key.response_header_version(version);
                let header = ResponseHeader::decode(&mut theirs, version_of_header).expect(&what);
                assert_eq!(header.correlation_id, 9);
                let body = theirs.clone();
                let read = ResponseKind::decode(theirs_key, &mut theirs, version).expect(&what);
                assert!(theirs.is_empty(), "they leave {} bytes of {what}", theirs.len());
                let mut again = BytesMut::new();
                read.encode(&mut again, version).expect(&what);
                assert_eq!(body, again.freeze(), "{what}");
                assert_eq!(Response::decode(frame.slice(4..), key, version), Ok((9, response)));
            }
        }
    }
}

#[test]
fn false_lengths_allocate_no_memory() {
    // Metadata version 1 with two billion topics.
    let mut frame = vec![0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xff];
    frame.extend([0x7f, 0xff, 0xff, 0xff]);
    assert_eq!(Request::decode(frame.into()), Err(RequestError::Malformed(CodecError::Budget)));
    let mut rng = fastrand::Rng::with_seed(3);
    for _ in 0..200_000 {
        let key = Key::ALL[rng.usize(..Key::ALL.len())];
        let version = rng.i16(key.versions());
        let mut frame = vec![0; 8];
        frame[..2].copy_from_slice(&key.number().to_be_bytes());
        frame[2..4].copy_from_slice(&version.to_be_bytes());
        frame.extend((0..rng.usize(..80)).map(|_| if rng.bool() { 0 } else { rng.u8(..) }));
        // Decoding must terminate, with or without an error.
        let _ = Request::decode(frame.into());
    }
}

#[test]
fn unsupported_keys_and_versions_are_distinguished() {
    let ask = |key: i16, version: i16| {
        let mut frame = Vec::new();
        frame.extend(key.to_be_bytes());
        frame.extend(version.to_be_bytes());
        frame.extend([0, 0, 0, 5, 0xff, 0xff]);
        Request::decode(frame.into())
    };
    assert_eq!(ask(999, 0), Err(RequestError::Key { key: 999 }));
    assert_eq!(ask(0, 2), Err(RequestError::Version { key: Key::Produce, version: 2 }));
    // A newer client learns the supported versions from the response.
    let (header, request) = ask(18, 99).expect("that is answered");
    assert_eq!((header.version, header.correlation, request), (99, 5, None));
    assert_eq!(Key::Produce.offer().min_version, 0);
    assert_eq!(Uuid::default(), Uuid(0));
}

#[test]
fn bytes_after_a_request_are_ignored() {
    let mut rng = fastrand::Rng::with_seed(4);
    for &key in Key::ALL {
        let version = *key.versions().end();
        let (request, _) = key.random(&mut rng, version);
        let frame = [&whole(&request.encode(version, 7, "me"))[4..], &[0, 0, 0]].concat();
        assert_eq!(Request::decode(frame.into()).map(|(_, decoded)| decoded), Ok(Some(request)));
    }
}

#[test]
fn a_client_id_need_not_be_utf8() {
    let (header, _) = Request::decode(vec![0, 18, 0, 0, 0, 0, 0, 1, 0, 2, b'a', 0xe4].into()).expect("read");
    assert_eq!(header.client.as_deref(), Some("a\u{fffd}"));
}

#[test]
fn an_overlong_error_message_is_cut() {
    let message = |length| {
        let error_message = Some("é".repeat(length));
        Response::FindCoordinator(FindCoordinatorResponse { error_message, ..Default::default() })
    };
    for version in [1, 3] {
        let header = Header { key: Key::FindCoordinator, version, correlation: 9, client: None };
        let frame = whole(&message(20_000).encode(&header));
        assert_eq!(Response::decode(frame.slice(4..), header.key, version), Ok((9, message(16_383))));
    }
}
