use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::*;
use crate::records::Lines;

/// The records of an input, or its problem.
fn import(input: impl Into<Vec<u8>>) -> Result<Vec<(String, String)>, String> {
    let converted = open(Cursor::new(input.into())).map_err(|error| error.to_string())?;
    let mut lines = Lines::new(converted.lines);
    let mut records = Vec::new();
    while let Some(line) = lines.next().map_err(|error| error.to_string())? {
        let text = |bytes: bytes::Bytes| String::from_utf8(bytes.to_vec()).expect("text");
        records.extend(line.record?.map(|record| (text(record.key), text(record.value))));
    }
    Ok(records)
}

fn two() -> Result<Vec<(String, String)>, String> {
    Ok([("user/1", "Zürich, CH"), ("user/2", "")]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .to_vec())
}

fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(to_bytes).collect()
}

const LINES: &str = "{\"key\":\"user/1\",\"value\":\"Zürich, CH\"}\n{\"key\":\"user/2\",\"value\":\"\"}\n";
const CSV: &str = "key,value\nuser/1,\"Zürich, CH\"\nuser/2,\n";

#[test]
fn a_file_gives_the_same_however_it_was_saved() {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
    gzip.write_all(LINES.as_bytes()).expect("memory");
    assert_eq!(import(gzip.finish().expect("memory")), two());
    for text in [LINES, CSV] {
        assert_eq!(import(text), two());
        assert_eq!(import(format!("\u{feff}{text}")), two());
        assert_eq!(import(text.replace('\n', "\r\n")), two());
        assert_eq!(import(format!("\n\n{text}")), two());
        for mark in ["", "\u{feff}"] {
            assert_eq!(import(utf16(&format!("{mark}{text}"), u16::to_le_bytes)), two());
            assert_eq!(import(utf16(&format!("{mark}{text}"), u16::to_be_bytes)), two());
        }
    }
}

#[test]
fn a_table_may_be_separated_and_titled_as_spreadsheets_do() {
    for table in [
        "Key;Value\nuser/1;Zürich, CH\nuser/2;\n",
        "key\tvalue\nuser/1\tZürich, CH\nuser/2\t",
        "sep=;\r\nkey;value\r\nuser/1;Zürich, CH\r\nuser/2;\r\n",
        "version,value_base64, KEY \n7,WsO8cmljaCwgQ0g=,user/1\n8,,user/2\n",
    ] {
        assert_eq!(import(table), two(), "{table}");
    }
}

#[test]
fn json_may_have_any_shape() {
    let [one, other] = [0, 1].map(|line| LINES.lines().nth(line).expect("two lines"));
    for json in [
        format!("[{one},{other}]"),
        format!("[\n  {one},\n  {other}\n]\n"),
        format!("[{one}]\n[{other}]"),
        LINES.replace("\",\"", "\",\n  \""),
        "[{\"key\":\"user/1\",\"flags\":0,\"value\":\"WsO8cmljaCwgQ0g=\"},{\"key\":\"user/2\",\"flags\":7,\"value\":\"\"}]".to_owned(),
        "[{\"LockIndex\":0,\"Key\":\"user/1\",\"Flags\":0,\"Value\":\"WsO8cmljaCwgQ0g=\",\"CreateIndex\":9},\
          {\"LockIndex\":0,\"Key\":\"user/2\",\"Flags\":0,\"Value\":null}]".to_owned(),
        "{\"key\":\"user/1\",\"flags\":0,\"value\":\"WsO8cmljaCwgQ0g=\"}\n{\"key\":\"user/2\",\"flags\":7,\"value\":\"\"}".to_owned(),
    ] {
        assert_eq!(import(json.clone()), two(), "{json}");
    }
}

#[test]
fn the_answers_of_etcd_are_read_page_by_page() {
    let page = |key: &str, value: &str| {
        format!(
            "{{\"header\":{{\"cluster_id\":414561183332360902,\"revision\":3}},\"more\":true,\
             \"kvs\":[{{\"key\":\"{key}\",\"create_revision\":2,\"version\":1{value}}}],\"count\":2}}\n"
        )
    };
    let pages = page("dXNlci8x", ",\"value\":\"WsO8cmljaCwgQ0g=\"") + &page("dXNlci8y", "");
    assert_eq!(import(pages.clone()), two());
    assert_eq!(import(pages.replace(':', ": ").replace('{', "{\n  ")), two());
    let nothing = "{\"header\":{\"revision\":3}}\n";
    assert_eq!(import(nothing), Ok(Vec::new()), "a prefix without keys");
}

#[test]
fn what_is_ambiguous_or_broken_is_refused_with_its_cause() {
    let problems: Vec<String> = [
        "\"Anna\",\"Bob\"\n",
        "users/anna\tAnna\n",
        "key,value,city\na,b,c\n",
        "key,value\na,b,c\n",
        "[{\"key\":\"a\",\"value\":\"1\"},{\"key\":\"b\",\"value\":2}]",
        "[{\"key\":\"a\",\"value\":\"1\"}",
        "[\"a\",\"b\"]",
        "{\"key\":\"a\",\"value\":null}",
        "{\"Key\":\"a\",\"Value\":\"x\"}",
        "{\"key\":\"a\",\"flags\":0,\"value\":\"Anna!\"}",
        "{\"key\":\"a\",\"value\":\"x\",\"value\":\"y\"}",
        "{\"header\":{},\"kvs\":[{\"key\":\"a!\"}]}",
        "PK\u{3}\u{4}",
    ]
    .into_iter()
    .map(|input| import(input).expect_err(input))
    .chain([import(b"key,value\na,M\xfcnchen\n").expect_err("Latin-1")])
    .collect();
    expect_test::expect![[r#"
        its first line, "Anna","Bob", is no JSON object and names no columns `key` and `value`; a file has lines like {"key": "user/1", "value": "Anna"}, or is a table whose first line is key,value
        its first line, users/anna\tAnna, is no JSON object and names no columns `key` and `value`; a file has lines like {"key": "user/1", "value": "Anna"}, or is a table whose first line is key,value
        it has a column `city` besides key and value: a key has one value, so put all you need into that column
        line 2 has 3 columns, and the first line 2: put quotes around what contains the separator
        record 2: value is a number: write it as text, as in {"key": "user/1", "value": "Anna"}
        record 1: the file ends before the `]` of its records
        record 1: not a JSON object; a record looks like {"key": "user/1", "value": "Anna"}
        neither value nor value_base64 is there, and "" would be an empty one
        Key has to be written key; what comes from Consul has its values in base64, which is value_base64
        the value is not base64, although there are flags, as Consul writes them: Invalid symbol 33, offset 4.
        duplicate field `value` (column 30)
        record 1: not base64: Invalid symbol 33, offset 1.
        it is a ZIP archive or a spreadsheet: unpack it, or save the sheet as CSV
        line 2 is not UTF-8: save the file as UTF-8, or convert it: iconv -f WINDOWS-1252 -t UTF-8 FILE | kvctl import -"#]].assert_eq(&problems.join("\n"));
}

#[test]
fn keys_of_etcd_without_any_value_are_refused_and_empty_values_among_others_are_not() {
    let answer = |values: &[&str]| {
        let kvs: Vec<String> = values.iter().map(|value| format!("{{\"key\":\"YQ==\"{value}}}")).collect();
        import(format!("{{\"header\":{{}},\"kvs\":[{}]}}", kvs.join(",")))
    };
    let problem = answer(&["", ""]).expect_err("they have no values");
    assert!(problem.contains("--keys-only"), "{problem}");
    assert_eq!(answer(&["", ",\"value\":\"Yg==\"", ""]).map(|records| records.len()), Ok(3));
    assert_eq!(answer(&[]), Ok(Vec::new()));
}

#[test]
fn what_is_no_text_is_refused_with_a_hint() {
    let mut bolt = vec![0; 4096];
    bolt[16..20].copy_from_slice(&[0xed, 0xda, 0x0c, 0xed]);
    for (input, hint) in [(bolt, "a snapshot of etcd"), (b"a program\0\x01\x02".to_vec(), "no text")] {
        let problem = import(input).expect_err(hint);
        assert!(problem.contains(hint), "{problem}");
    }
}
