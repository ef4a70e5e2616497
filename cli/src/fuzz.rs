//! Arbitrary bytes as import input, as checkpoints and as transactions.

use std::io::Read;
use std::sync::Arc;

use flate2::Compression;
use flate2::read::GzEncoder;
use quorumkv_fuzzing::{Case, fuzz, texts};
use quorumkv_keys::formats::{self, Options};
use quorumkv_records::error::is_defect;
use quorumkv_records::lines::{Lines, Record, format};

use crate::checkpoint::Mark;
use crate::commands::txn::parser;
use crate::output::{printable, to_json};

/// Every line is accounted for, and every parsed record round-trips.
#[test]
fn import_lines() {
    let samples = texts(&[
        "{\"key\":\"a\",\"value\":\"1\"}\n\n{\"key\":\"b\",\"value\":\"\",\"version\":\"9\"}",
        "{\"key_base64\":\"aw==\",\"value_base64\":\"/v8=\"}\r\n",
        "{\"value\":\"gr\\u00fcn\\n\\\"\\\\\",\"key\":\"\\ud83d\\ude00\",\"version\":{\"a\":[1,2.5e3,null]}}",
        r#"{"Key":"a","Value":null,"Flags":1,"Session":"s","Namespace":"default","Partition":"p"}"#,
        r#"{"key":"a","flags":0,"value":"Yg==","session":"","namespace":"n","partition":null}"#,
        r#"{"key":"YQ==","mod_revision":2}"#,
        r#"{"quorumkv_backup":1}"#,
    ]);
    fuzz!(samples, |case: &mut Case| {
        let mut lines = Lines::new(&case.bytes[..]);
        let (mut number, mut end) = (0, 0);
        while let Some(line) = lines.next().expect("memory can be read") {
            number += 1;
            assert_eq!(line.number, number);
            let bytes = &case.bytes[end..usize::try_from(line.end).expect("small")];
            end += bytes.len();
            assert_eq!(line.complete, bytes.ends_with(b"\n"));
            assert_eq!(line.checksum, crc32c::crc32c(&case.bytes[..end]));
            let Ok(Some(record)) = line.record else { continue };
            assert!(!record.key.is_empty() && record.key.len() + record.value.len() <= bytes.len());
            let written = format(&record.key, &record.value);
            let again = Lines::new(written.as_bytes()).next().expect("read").expect("a line").record;
            // An import drops the omitted properties, so they are not written.
            assert_eq!(again, Ok(Some(Record { omitted: Vec::new(), ..record })));
        }
        assert_eq!(end, case.bytes.len());
    });
}

/// Any input is converted to lines that are records, or is refused as a defect.
#[test]
fn import_formats() {
    let mut samples = texts(&[
        "sep=;\r\nTitle\r\nkey; value;\r\na; \"b\"\"\r\nc\" ;\r\n;;\r\n",
        "[{\"key\":\"a\",\"value\":\"\\\"}\"},\n{\"key\":\"b\",\"flags\":0,\"value\":\"Yg==\"}]",
        "{\"header\":{},\"kvs\":[{\"key\":\"YQ==\",\"value\":\"Yg==\"}],\"more\":false,\"count\":1}",
        "k\0e\0y\0,\0v\0a\0l\0u\0e\0\n\0a\0,\0b\0",
        "\u{feff}| Key | Value base64 |\n|---|:-:|\n| \u{e4} | Yg== |\n",
        "key\t\"value\"\tversion\n\"a\"\tb\\n\t1\nkey\tvalue\t\nc\t\"d\te\nf\"\t2",
        r#"{"kvs":[{"key":"YQ==","lease":"7"}],"more":true,"count":"2"}
           {"kvs":[{"key":"Yg==","value":"Yg=="}],"count":1} {"kvs":null}"#,
    ]);
    let mut packed = Vec::new();
    GzEncoder::new(&b"key,value\na,b\n"[..], Compression::fast())
        .read_to_end(&mut packed)
        .expect("memory is read");
    samples.push(packed);
    fuzz!(samples, |case: &mut Case| {
        let options =
            Options { allow_empty_values: case.flavour & 1 != 0, allow_partial: case.flavour & 2 != 0 };
        let read = formats::open(&case.bytes[..], options, Arc::new(|_| {})).and_then(|converted| {
            let mut lines = Lines::new(converted.lines);
            while let Some(line) = lines.next()? {
                assert!(converted.is_as_given || matches!(line.record, Ok(Some(_))), "{line:?}");
            }
            Ok(())
        });
        assert!(read.as_ref().err().is_none_or(is_defect), "{read:?}");
    });
}

#[test]
fn checkpoint() {
    let mark = Mark { cluster: "c".to_owned(), lines: 3, crc32c: 5, backup: None };
    fuzz!(texts(&[&to_json(&mark)]), |case: &mut Case| {
        if let Ok(mark) = serde_json::from_slice::<Mark>(&case.bytes) {
            assert_eq!(serde_json::from_str::<Mark>(&to_json(&mark)).ok(), Some(mark));
        }
    });
}

/// Printed text stays on one line, and contains no terminal control sequences.
#[test]
fn bytes_as_text() {
    fuzz!(texts(&["gr\u{fc}n\n\"\\\0", "\u{1b}[2J", "\u{9b}"]), |case: &mut Case| {
        assert!(!printable(&case.bytes).contains(char::is_control));
    });
}

/// Any text is a valid transaction, or is refused with a position and a harmless message.
#[test]
fn transaction_text() {
    let samples = texts(&[
        "if version(a) = 3 and value(\"a\\x00\\u{e9}\") != 'x' then\n put a 1 --lease=ab # c\nelse get --prefix p --limit 2\nend",
        "if absent(--from a --to b) then if lease(“k”) = none then del --all end; get k",
        "mod(\"k\") > \"0\"\r\n\r\nput k v\r\n\r\nget a c\r\n",
        "p\0u\0t\0 \0a\0 \0b\0",
        "if exists(a) && created(a) < 2 and count(--prefix a) == 1 then del a; rm b --prefix else set ‘c’ \"\\u00e9\\n\" end",
        "get a --from-key --reverse --keys-only; get --to b --count-only; delete --from x",
        "ver(\"k\") = \"1\"\n# c\n\ndel a c\n",
    ]);
    fuzz!(samples, |case: &mut Case| match parser::parse(&case.bytes) {
        Ok(transaction) => assert_eq!(transaction.validate(), Ok(())),
        Err(error) => {
            assert!(error.line + error.column <= case.bytes.len() + 2, "{error}");
            assert!(!error.message.contains(char::is_control), "{error}");
        }
    });
}
