//! Arbitrary bytes as values.

use quorumkv_fuzzing::{Case, fuzz};

use crate::difference::{self, Change};
use crate::json;
use crate::kubernetes::{self, Object};

const POD: &[u8] =
    b"k8s\0\n\x09\n\x02v1\x12\x03Pod\x12\x15\n\x13\n\x03web\x1a\x04shop\x5a\x06\n\x01a\x12\x01b";
const RESOURCE: &[u8] = br#"{"apiVersion":"a/v1","kind":"K","metadata":{"name":"\u001b n"},"n":[1e400, {}]}"#;

/// No view has a control character, a comparison loses no line, and JSON changes only in its white space.
#[test]
fn views() {
    assert_eq!(kubernetes::summary(POD).unwrap(), "Pod shop/web (v1)");
    assert_eq!(kubernetes::summary(RESOURCE).unwrap(), r"K \x1b n (a/v1)");
    let samples =
        [POD, RESOURCE, b"k8s:enc:aescbc:v1:key:\xff", b"a\nb\nc\nb\nc\nd\n"].map(<[u8]>::to_vec).to_vec();
    fuzz!(samples, |case: &mut Case| {
        let (value, (old, new)) = (&case.bytes[..], case.bytes.split_at(case.bytes.len() / 2));
        let lines = difference::between(old, new);
        assert_eq!(lines.is_empty(), old == new);
        let facts = Object::decode(value).map(Object::facts).into_iter().flatten().map(|(_, fact)| fact);
        let lines = lines.into_iter().chain(difference::between(POD, value)).map(|line| line.text);
        for text in lines.chain(facts).chain(kubernetes::summary(value)) {
            assert!(!text.contains(|c: char| c.is_control() && c != '\t'), "{text:?}");
        }
        let [old, new] = [old, new].map(|half| {
            half.iter().take(200).map(|&byte| ["a", "b", "c"][usize::from(byte % 3)]).collect::<Vec<_>>()
        });
        let script = difference::compare(&old, &new);
        for (side, absent) in [(old, Change::Added), (new, Change::Removed)] {
            assert!(script.iter().filter(|line| line.0 != absent).map(|line| line.1).eq(side));
        }
        if let Some(text) = json::document(value) {
            let parse = |text: &str| serde_json::from_str::<serde_json::Value>(text).ok();
            assert_eq!(parse(&json::compact(&json::formatted(text))), parse(text));
        }
    });
}
