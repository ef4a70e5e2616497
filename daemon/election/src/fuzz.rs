//! Arbitrary bytes into what is read from ZooKeeper.

use quorumkv_fuzzing::{Case, fuzz, texts};

use crate::Starts;
use crate::candidates::Candidate;
use crate::client_urls::ClientUrl;
use crate::epochs::parse_epoch;
use crate::registry::parse_id;

/// The accepted text is the number in decimal digits; zeros before it and white space around it change
/// nothing.
#[test]
fn epoch_node() {
    let samples = texts(&["0", "17\n", " 18446744073709551615 ", "0007"]);
    fuzz!(samples, |case: &mut Case| {
        let Some(epoch) = parse_epoch(&case.bytes) else { return };
        let text = std::str::from_utf8(&case.bytes).expect("digits are text");
        let digits = text.trim().trim_start_matches('0');
        assert_eq!(if digits.is_empty() { "0" } else { digits }, epoch.to_string());
    });
}

/// The mark of a copy is neither lost nor invented, and what was read is read again as it is written.
#[test]
fn start_counter() {
    let samples = texts(&["0", "17\n", "3 copy", " 18446744073709551615 copy\n", "3 other", "3  copy"]);
    fuzz!(samples, |case: &mut Case| {
        let Some(starts) = Starts::parse(&case.bytes) else { return };
        let text = std::str::from_utf8(&case.bytes).expect("it was read as text");
        let mut words = text.split_whitespace();
        assert_eq!(words.next().map(str::parse), Some(Ok(starts.count)));
        assert_eq!((words.next(), words.next()), (starts.with_copy.then_some("copy"), None));
        assert_eq!(Starts::parse(starts.to_string().as_bytes()), Some(starts));
    });
}

/// A node's id has one spelling, alone or before its URL, and any URL survives as the name of one znode.
#[test]
fn member_name() {
    let samples = texts(&[
        "00000000000000ff",
        "ffffffffffffffff",
        "0123456789abcdef",
        "00000000000000ff_http:%2F%2F10.0.0.1:2379",
        "ffffffffffffffff_https:%2F%2F%C3%BC%5Fb:1%2F%2541",
    ]);
    fuzz!(samples, |case: &mut Case| {
        let Ok(name) = std::str::from_utf8(&case.bytes) else { return };
        if let Some(id) = parse_id(name) {
            assert_eq!(format!("{id:016x}"), name);
        }
        if let Some(parsed) = ClientUrl::parse(name) {
            assert_eq!(parsed.to_string(), name);
        }
        let registered = ClientUrl { node: u64::MAX >> case.flavour, url: name.to_owned() };
        let znode = registered.to_string();
        assert!(znode.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/'), "{znode:?}");
        assert_eq!(ClientUrl::parse(&znode), Some(registered));
    });
}

/// Two names never stand for the same candidate: one is watched under the name that it has.
#[test]
fn contender_name() {
    let samples = texts(&["zk-1:5000_0000000007", "[::1]:1_2147483647", "a_b:80_-2147483648"]);
    fuzz!(samples, |case: &mut Case| {
        let Ok(name) = std::str::from_utf8(&case.bytes) else { return };
        let Some(candidate) = Candidate::parse(name) else { return };
        assert_eq!(candidate.name, name);
        let (address, digits) = name.rsplit_once('_').expect("there is one");
        assert_eq!(candidate.address, address);
        assert_eq!(digits.parse(), Ok(candidate.sequence));
    });
}
