//! Framing and metadata.

use std::time::Duration;

use http::{HeaderMap, HeaderValue};

use super::*;
use crate::messages::PutRequest;
use crate::status::{Code, Status};

#[test]
fn messages_are_found_wherever_the_data_is_cut() {
    let requests = [PutRequest::new("k", vec![7; 40]), PutRequest::default(), PutRequest::new("l", "v")];
    let data: Vec<u8> = requests.iter().flat_map(encode).collect();
    for size in 1..=data.len() {
        let (mut deframer, mut found) = (Deframer::new(45), Vec::<PutRequest>::new());
        for chunk in data.chunks(size) {
            deframer.push(chunk);
            while let Some(message) = deframer.pop().unwrap() {
                found.push(decode(message).unwrap());
            }
        }
        assert_eq!((&found[..], deframer.buffered()), (&requests[..], 0));
    }
}

#[test]
fn a_prefix_is_enough_to_refuse_a_message() {
    for (prefix, code) in [([0, 0, 0, 0, 46], Code::ResourceExhausted), ([1, 0, 0, 0, 1], Code::Internal)] {
        let mut deframer = Deframer::new(45);
        deframer.push(prefix);
        assert_eq!(deframer.pop().unwrap_err().code, code);
    }
}

#[test]
fn timeouts_have_up_to_eight_digits_and_a_unit() {
    let parse = |text| parse_timeout(&HeaderValue::from_static(text));
    assert_eq!(parse("250m"), Some(Duration::from_millis(250)));
    assert_eq!(parse("99999999H"), Some(Duration::from_hours(99_999_999)));
    assert_eq!(["", "S", "1", "1s", "+1S", "100000000n"].map(parse), [None; 6]);
    assert_eq!(format_timeout(Duration::new(5, 1)), "5000001u");
    assert_eq!(format_timeout(Duration::MAX), "99999999H");
}

#[test]
fn a_status_survives_its_trailers() {
    let (mut trailers, status) = (HeaderMap::new(), Status::new(Code::NotFound, "100% é\n"));
    assert_eq!(read_status(&trailers), None);
    write_status(&mut trailers, Ok(()));
    assert_eq!(read_status(&trailers), Some(Ok(())));
    write_status(&mut trailers, Err(&status));
    assert_eq!(trailers["grpc-message"], "100%25 %C3%A9%0A");
    assert_eq!(read_status(&trailers), Some(Err(status)));
}
