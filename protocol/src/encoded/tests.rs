use super::*;
use crate::entry::Body;
use crate::ids::{ClientId, RequestId};
use crate::mutation::{Effect, Mutation, Outcome};

/// Writes of values with these lengths to one key that all of them share, and a delete.
fn write(lengths: &[usize]) -> Body<Mutation> {
    let memory = Bytes::from(vec![7; 10_000]);
    let put = |length: &usize| Effect::put(memory.slice(..9), memory.slice(..*length));
    let delete = Effect::Delete { key: memory.slice(1..3) };
    Body::Write(Mutation::of_request(
        RequestId { client: ClientId::new(u64::MAX), sequence: 1 << 40 },
        3,
        lengths.iter().map(put).chain([delete]).collect(),
        Outcome::Applied,
    ))
}

#[test]
fn all_parts_of_an_encoded_value_are_parts_of_its_encoding() {
    let mut space = BytesMut::new();
    for lengths in [&[][..], &[256], &[0, 9, 8, 9_999, 9, 0], &[5; 100]] {
        let body = write(lengths);
        for mut encoded in [Encoded::new(body.clone(), &mut space), body.clone().into()] {
            assert_eq!(*encoded, body);
            assert_eq!(Encoded::decode(encoded.bytes.clone()), Ok(encoded.clone()));
            let memory = encoded.bytes.as_ptr_range();
            encoded.value.each_part(|part| {
                let range = part.as_ptr_range();
                let is_within = memory.start <= range.start && range.end <= memory.end;
                assert!(is_within || part.is_empty(), "{} bytes elsewhere", part.len());
            });
        }
    }
}

#[test]
fn consecutive_values_share_memory() {
    let mut space = BytesMut::new();
    let [first, second] = [(); 2].map(|()| Encoded::new(write(&[100]), &mut space));
    assert_eq!(first.bytes.as_ptr_range().end, second.bytes.as_ptr());
}
