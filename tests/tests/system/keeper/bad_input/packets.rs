//! Malformed packets.

use anyhow::{Context, Result, ensure};
use quorumkv_tests::keeperd::Keeperd;
use quorumkv_zookeeper_wire::{
    Connection, Hello, Session, body, encode_hello, encoded, framed, op, open_acl, request,
};

use super::check;
use super::healthy_client::Bystander;

/// ZooKeeper's `jute.maxbuffer`.
const MAX_PACKET_BYTES: usize = 0xf_ffff;

#[test]
fn a_malformed_connect_request_closes_the_connection_silently() -> Result<()> {
    let mut keeperd = Keeperd::start(&[])?;
    let bystander = Bystander::start(&keeperd.address(), "hello")?;
    let mut random = fastrand::Rng::with_seed(7);
    let mut cases: Vec<Vec<u8>> = vec![
        (-1_i32).to_be_bytes().to_vec(),
        i32::MIN.to_be_bytes().to_vec(),
        i32::MAX.to_be_bytes().to_vec(),
        (1_i32 << 20).to_be_bytes().to_vec(),
        0_i32.to_be_bytes().to_vec(),
        framed(&[]),
        framed(&[0; 3]),
        framed(&encode_hello(&Hello::default())[..20]),
        // A password of a negative and of a huge length.
        framed(&encoded(|e| {
            e.int(0).long(0).int(1000).long(0).int(-2);
        })),
        framed(&encoded(|e| {
            e.int(0).long(0).int(1000).long(0).int(i32::MAX);
        })),
        b"GET / HTTP/1.1\r\nHost: keeper\r\n\r\n".to_vec(),
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".to_vec(),
        // Operations before anything else.
        framed(&request(1, op::GET_DATA, &body::watched("/", false))),
        framed(&request(1, op::CREATE, &body::create("/early", None, &open_acl(), 0))),
        framed(&request(-2, op::PING, &[])),
        framed(&request(1, op::CLOSE_SESSION, &[])),
    ];
    for _ in 0..300 {
        let length = random.usize(4..100);
        let mut noise: Vec<u8> = (0..length).map(|_| random.u8(..)).collect();
        // Limit the share of negative or huge lengths.
        if random.bool() {
            noise[..3].fill(0);
        }
        cases.push(noise);
    }
    for case in cases {
        let mut connection = Connection::open(&keeperd.address())?;
        // The server may close before all is sent.
        let _ = connection.send_bytes(&case).and_then(|()| connection.finish());
        let answer = connection.rest()?;
        ensure!(answer.is_empty(), "{case:?} is answered {answer:?}");
    }
    bystander.end()?;
    let mut session = Session::start(&keeperd.address())?;
    ensure!(
        session.error(op::EXISTS, &body::watched("/early", false))? == -101,
        "an operation before a session counts"
    );
    check(&mut keeperd)
}

#[test]
fn lengths_of_packets_are_bounded_and_the_largest_one_is_served() -> Result<()> {
    let mut keeperd = Keeperd::start(&[])?;
    let bystander = Bystander::start(&keeperd.address(), "lengths")?;
    for length in [-1, i32::MIN, i32::MAX, 1 << 20, -4] {
        let mut session = Session::start(&keeperd.address())?;
        session.connection.send_bytes(&length.to_be_bytes())?;
        let rest = session.connection.rest()?;
        ensure!(rest.is_empty(), "a length of {length} is answered {rest:?}");
        // The session lives.
        session.reattach(&keeperd.address())?;
        session.close()?;
    }
    let mut session = Session::start(&keeperd.address())?;
    session.create("/large", b"", 0)?;
    let around = body::set("/large", Some(&[]), -1).len() + 8;
    for (length, fits) in
        [(MAX_PACKET_BYTES - 1, true), (MAX_PACKET_BYTES, true), (MAX_PACKET_BYTES + 1, false)]
    {
        let data = vec![b'x'; length - around];
        let sent = session.connection.send(&request(9, op::SET_DATA, &body::set("/large", Some(&data), -1)));
        ensure!(sent.is_ok() || !fits, "a packet of {length} bytes is not taken");
        let answer = session.answer()?;
        ensure!(answer.is_some() == fits, "a packet of {length} bytes is answered {answer:?}");
    }
    session.reattach(&keeperd.address())?;
    let read = session.ok(op::GET_DATA, &body::watched("/large", false))?;
    ensure!(read.len() == 4 + MAX_PACKET_BYTES - around + 68, "{} bytes come back", read.len());
    // A hundred such packets take at most 100 MiB.
    for _ in 0..100 {
        let mut large = Session::start(&keeperd.address())?;
        large
            .connection
            .send_bytes(&framed(&vec![0; MAX_PACKET_BYTES])[..MAX_PACKET_BYTES])
            .context("most of a large packet")?;
    }
    bystander.end()?;
    check(&mut keeperd)
}
