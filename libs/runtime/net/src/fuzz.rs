//! Arbitrary bytes as the file of last known addresses.

use quorumkv_fuzzing::{Case, fuzz, texts};

use crate::file;

/// What is loaded and saved once stays the same from then on.
#[test]
fn known_addresses() {
    let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    let rewritten = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        let names = file::load(&path);
        assert!(names.iter().all(|(_, addresses)| (1..=file::MAX_ADDRESSES).contains(&addresses.len())));
        file::encode(names.iter().map(|(host, addresses)| (&host[..], &addresses[..])))
    };
    fuzz!(texts(&["a.example 192.0.2.1:0 [fe80::1%2]:0\nlocalhost 127.0.0.1:0\nb 1"]), |case: &mut Case| {
        let text = rewritten(&case.bytes);
        assert_eq!(rewritten(text.as_bytes()), text);
    });
}
