use super::*;

#[test]
fn only_complete_frames_are_taken() {
    let mut buffer = BytesMut::new();
    command_complete(&mut buffer, "INSERT 0 1");
    ready(&mut buffer, b'I');
    let all = buffer.clone();
    let mut part = BytesMut::from(&all[..all.len() - 1]);
    let first = Frame::take(&mut part).expect("a frame").expect("all of it");
    assert_eq!((first.tag(), first.body()), (b'C', &b"INSERT 0 1\0"[..]));
    assert_eq!(Frame::take(&mut part), Ok(None));
    part.put_u8(b'I');
    let last = Frame::take(&mut part).expect("a frame").expect("all of it");
    assert_eq!((last.tag(), last.body(), part.len()), (b'Z', &b"I"[..], 0));
}

#[test]
fn impossible_lengths_are_refused() {
    for length in [0_i32, 3, -1, i32::MAX] {
        let mut buffer = BytesMut::from(&b"Q"[..]);
        buffer.put_i32(length);
        assert_eq!(Frame::take(&mut buffer), Err(WireError::Length(length.into())));
    }
}

#[test]
fn a_truncated_bind_is_rejected() {
    let mut out = BytesMut::new();
    postgres_protocol::message::frontend::bind(
        "p",
        "s",
        [1],
        [Some(b"\0\0\0\x07".to_vec()), None],
        |value, buffer| {
            Ok(value.map_or(postgres_protocol::IsNull::Yes, |value| {
                buffer.extend_from_slice(&value);
                postgres_protocol::IsNull::No
            }))
        },
        [0],
        &mut out,
    )
    .unwrap_or_else(|_| panic!("a message"));
    let body = &out[HEADER..];
    let bind = Bind::read(body).expect("a bind");
    assert_eq!((bind.portal, bind.statement), ("p", "s"));
    assert_eq!(bind.values, [Some(&b"\0\0\0\x07"[..]), None]);
    for end in 0..body.len() {
        assert!(Bind::read(&body[..end]).is_err(), "{end} of {} bytes", body.len());
    }
}

#[test]
fn fields_of_errors_are_found() {
    let error = Message::error("23505", "duplicate key").hint("use another");
    let bytes = error.bytes();
    assert_eq!(error_field(&bytes[HEADER..], b'C'), Some("23505"));
    assert_eq!(error_field(&bytes[HEADER..], b'H'), Some("use another"));
    assert_eq!(error_field(&bytes[HEADER..], b'D'), None);
}

#[test]
fn an_oversized_frame_is_rejected_by_its_header() {
    let header = || BytesMut::from(&b"p\0\0\x10\0"[..]);
    assert_eq!(Frame::take_within(&mut header(), 4_095), Err(WireError::Length(4_096)));
    assert_eq!(Frame::take_within(&mut header(), 4_096), Ok(None));
}
