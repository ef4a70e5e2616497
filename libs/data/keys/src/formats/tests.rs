use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use quorumkv_records::lines::Lines;

use super::*;

/// The records of an input, or its problem.
fn import(input: impl Into<Vec<u8>>) -> Result<Vec<(String, String)>, String> {
    import_with(Cursor::new(input.into()), Options::default())
}

fn import_with(input: impl Read + Send, options: Options) -> Result<Vec<(String, String)>, String> {
    let converted = open(input, options, Arc::new(|_| {})).map_err(|error| error.to_string())?;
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
    format!("\u{feff}{text}").encode_utf16().flat_map(to_bytes).collect()
}

fn gzip(text: &[u8]) -> Vec<u8> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
    gzip.write_all(text).expect("memory");
    gzip.finish().expect("memory")
}

/// An input that arrives byte by byte, as it may from a pipe.
struct Trickle<'a>(&'a [u8]);

impl Read for Trickle<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&mut self.0).take(1).read(buffer)
    }
}

const LINES: &str = "{\"key\":\"user/1\",\"value\":\"Zürich, CH\"}\n{\"key\":\"user/2\",\"value\":\"\"}\n";
const CSV: &str = "key,value\nuser/1,\"Zürich, CH\"\nuser/2,\n";

#[test]
fn a_file_gives_the_same_however_it_was_saved() {
    for text in [LINES, CSV] {
        let (first, second) = text.as_bytes().split_at(20);
        assert_eq!(import([gzip(first), gzip(second)].concat()), two());
        assert_eq!(import(text.replace('\n', "\r")), two());
        assert_eq!(import(text.replace('\n', "\n  \n")), two());
        assert_eq!(import_with(Trickle(&gzip(&utf16(text, u16::to_le_bytes))), Options::default()), two());
        assert_eq!(import(text), two());
        assert_eq!(import(format!("\u{feff}{text}")), two());
        assert_eq!(import(text.replace('\n', "\r\n")), two());
        assert_eq!(import(format!("\n\n{text}")), two());
        for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let wide = utf16(text, to_bytes);
            assert_eq!(import(&wide[..]), two());
            assert!(import(&wide[2..]).unwrap_err().contains("UTF-16 without a byte-order mark"));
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
        "key,value,\nuser/1,\"Zürich, CH\",\nuser/2,,\n",
        "key;value\nuser/1;Zürich, CH;;\nuser/2;\n",
        ";;\n;key;value\n;user/1;Zürich, CH\n;;\n \t\n;user/2;\n\"\";\"\";\"\"\n",
        "key, value\nuser/1, \"Zürich, CH\"\nuser/2, \n",
        "key    | value \nuser/1 | Zürich, CH \nuser/2 |\n",
        "Users, by \"city\";\nExported;today\n\nkey;value\nuser/1;Zürich, CH\nuser/2;\n",
        "\"sep=:\"\rkey:value\ruser/1:Zürich, CH\ruser/2:\r",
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
fn quotes_keep_what_a_cell_has() {
    let table = "key, value\na, \" x \"\nb, \"say \"\"hi\"\"\r\nand go\"\nc, 5\" disk\nd, null\n";
    let values: Vec<_> = import(table).expect("it is valid").into_iter().map(|(_, value)| value).collect();
    assert_eq!(values, [" x ", "say \"hi\"\r\nand go", "5\" disk", "null"]);
    assert_eq!(import("key,value\na, x \n"), Ok(vec![("a".to_owned(), " x ".to_owned())]));
}

#[test]
fn the_responses_of_etcd_are_read_page_by_page() {
    let page = |key: &str, value: &str, more: bool| {
        format!(
            "{{\"header\":{{\"cluster_id\":414561183332360902,\"revision\":3}},\"more\":{more},\
             \"kvs\":[{{\"key\":\"{key}\",\"create_revision\":2,\"version\":1{value}}}],\"count\":2}}\n"
        )
    };
    let first = page("dXNlci8x", ",\"value\":\"WsO8cmljaCwgQ0g=\"", true);
    let problem = import(first.clone()).expect_err("a page is missing");
    assert!(problem.contains("after 1 of 2 keys") && problem.contains("--allow-partial"), "{problem}");
    let partial = Options { allow_partial: true, ..Options::default() };
    assert_eq!(import_with(first.as_bytes(), partial).map(|records| records.len()), Ok(1));
    let pages = first + &page("dXNlci8y", "", false);
    assert_eq!(import(pages.clone()), two());
    let indented = pages.replace(':', ": ").replace('{', "{\n  ");
    assert_eq!(import_with(Trickle(indented.as_bytes()), Options::default()), two());
    let nothing = "{\"header\":{\"revision\":3}}\n";
    assert_eq!(import(nothing), Ok(Vec::new()), "a prefix without keys");
}

#[test]
fn what_is_ambiguous_or_broken_is_refused_with_its_cause() {
    let problems: Vec<String> = [
        "\"Anna\",\"Bob\"\n",
        "users/anna\tAnna\n",
        "key,value,city\na,b,c\n",
        "key,value,value_base64\na,b,Yg==\n",
        "key,value\na,b,c\n",
        "key,value,\na,b,c\n",
        "key,value\r\na,b\r\nc\r\n",
        "key,value\ra,b\r,c\r",
        "key,value\na,\"1\n2\"\nb,\"Hello\nc,d\n",
        "key\tvalue\na\t\"Jo Doe\" <jo@example.org>\n",
        "key,value\na,\"Hello\nb,c\nd,\"World\n",
        "null\n",
        "[\n{\"key\":\"a\",\"value\":\"1\"},\nnull\n]",
        "{\"key\":\"a\",\n",
        "{\"header\":{},\"count\":5}",
        "{\"count\":\"5\",\"header\":{}}",
        "{\"header\":{}}\n{\"key\":\"a\",\"value\":\"1\"}\n",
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
        line 1: "Anna","Bob" is not a JSON object, and no header names the columns `key` and `value`; a file has lines like {"key": "user/1", "value": "Anna"}, or is a table whose first line is key,value
        line 1: users/anna\tAnna is not a JSON object, and no header names the columns `key` and `value`; a file has lines like {"key": "user/1", "value": "Anna"}, or is a table whose first line is key,value
        line 1: there is a column `city` besides key and value: a key has one value, so put all you need into that column
        line 1: two columns hold the value: remove one
        line 2: column 3 has text, and no name in the header: put quotes around what contains the separator
        line 2: column 3 has text, and no name in the header: put quotes around what contains the separator
        line 3: the column `value` is missing: the row is truncated, or its separator is not ','
        line 3: the key is empty
        line 4: a quote is not closed: the input is truncated, or else put quotes around the whole cell, and double each quote in it
        line 2: a cell begins with a quote, and text follows its closing quote: put quotes around the whole cell, and double each quote in it
        line 2: a cell begins with a quote, and text follows its closing quote in line 4: put quotes around the whole cell, and double each quote in it
        line 1: null is not a JSON object, and no header names the columns `key` and `value`; a file has lines like {"key": "user/1", "value": "Anna"}, or is a table whose first line is key,value
        line 3: not a JSON object, but null; a record looks like {"key": "user/1", "value": "Anna"}
        line 1: the JSON that begins here is truncated, or lacks a quote or a bracket
        line 1: etcd's response counts 5 keys and has none: get them without --count-only
        line 1: etcd's response counts 5 keys and has none: get them without --count-only
        line 2: "key" is not what `etcdctl get -w json` writes
        line 1: value is a number: write it as text, as in {"key": "user/1", "value": "Anna"}
        line 1: the input is truncated: it ends before the `]` of its records
        line 1: not a JSON object, but "a"; a record looks like {"key": "user/1", "value": "Anna"}
        value is null: write it as text, as in {"key": "user/1", "value": "Anna"}
        Key has to be written key; what comes from Consul has its values in base64, which is value_base64
        the value is not base64, although there are flags, as Consul writes them: Invalid symbol 33, offset 4.
        duplicate field `value` (column 30)
        line 1: not base64: Invalid symbol 33, offset 1.
        it is a ZIP archive or a spreadsheet: unpack it, or save the sheet as CSV
        line 2: it is not UTF-8: save the file as UTF-8, or convert it: iconv -f WINDOWS-1252 -t UTF-8 FILE | kvctl import -"#]].assert_eq(&problems.join("\n"));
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
    let late = [vec![""; 5_000], vec![",\"value\":\"Yg==\""]].concat();
    assert_eq!(answer(&late).map(|records| records.len()), Ok(5_001));

    let two_answers = r#"{"kvs":[{"key":"YQ==","value":"Yg=="}]} {"kvs":[{"key":"Yg=="}]}"#;
    assert!(import(two_answers).expect_err("the second has no values").contains("--allow-empty-values"));
    let allowed = Options { allow_empty_values: true, ..Options::default() };
    assert_eq!(import_with(two_answers.as_bytes(), allowed).map(|records| records.len()), Ok(2));
}

#[test]
fn every_truncation_of_a_delimited_format_is_detected() {
    let array = br#"[{"key":"a","value":"1\"]"},{"key":"b","value":"2"}]"#;
    let etcd = br#"{"header":{"revision":3},"kvs":[{"key":"YQ==","value":"Yg=="}],"more":false,"count":1}"#;
    for whole in [array.to_vec(), etcd.to_vec(), gzip(LINES.as_bytes()), gzip(CSV.as_bytes())] {
        assert!(import(whole.clone()).is_ok());
        for end in 1..whole.len() {
            assert!(import(&whole[..end]).is_err(), "{:?}", String::from_utf8_lossy(&whole[..end]));
        }
    }
    let members = [gzip(LINES.as_bytes()), gzip(LINES.as_bytes())].concat();
    assert!((members.len() / 2 + 1..members.len()).all(|end| import(&members[..end]).is_err()));
    let wide = utf16("key,value\na,\u{1f600}", u16::to_le_bytes);
    for missing in 1..=3 {
        let problem = import(&wide[..wide.len() - missing]).expect_err("half a character");
        assert_eq!(problem, "line 2: the input is truncated: it ends within a character of UTF-16");
    }
}

#[test]
fn an_endless_record_is_refused_at_the_limit() {
    for beginning in ["key,value\na,\"", "[\n{\"key\":\"", "{\"kvs\":[\n{\"key\":\""] {
        let endless = beginning.as_bytes().chain(io::repeat(b'x'));
        let problem = import_with(endless, Options::default()).expect_err(beginning);
        assert!(problem.starts_with("line 2: the record that begins here is longer than"), "{problem}");
    }
    let commas = b"key,value\n".chain(io::repeat(b','));
    assert_eq!(
        import_with(commas, Options::default()),
        Err("line 2: it has more than 16384 columns".to_owned())
    );
}

#[test]
fn binary_input_is_refused_with_a_hint() {
    let mut bolt = vec![0; 4096];
    bolt[16..20].copy_from_slice(&[0xed, 0xda, 0x0c, 0xed]);
    for (input, hint) in [
        (bolt, "copy it with `kvd restore --from-etcd"),
        (b"a program\0\x01\x02".to_vec(), "it has a NUL byte"),
    ] {
        let problem = import(input).expect_err(hint);
        assert!(problem.contains(hint), "{problem}");
    }
}

#[test]
fn nothing_that_may_be_data_is_dropped_or_emptied() {
    let page = |more| format!(r#"{{"kvs":[{{"key":"YQ==","value":"Yg=="}}],"more":{more},"count":300}}"#);
    for (input, words) in [
        ("alice,1\nbob,2\nkey,value\nzed,4\n".to_owned(), "line 1: a row stands above the header in line 3"),
        (r#"{"key":"a","flags":0,"val":"aGk="}"#.to_owned(), "flags"),
        (page(true) + r#"{"header":{}}"#, "etcd has counted 300 keys, and its responses have 1 of them"),
    ] {
        let problem = import(input).expect_err(words);
        assert!(problem.contains(words), "{problem}");
    }
}

#[test]
fn the_rule_of_a_markdown_table_is_no_record() {
    assert_eq!(import("| key | value |\n|---|:--:|\n| user/1 | Zürich, CH |\n| user/2 | |\n"), two());
}

#[test]
fn the_response_after_an_incomplete_one_of_etcd_must_continue_its_range() {
    // Each letter is a key.
    let page = |keys: &str, count: u64, more: bool| {
        let kv = |key| serde_json::json!({ "key": STANDARD.encode([key]), "value": "dg==" });
        format!(
            "{}\n",
            serde_json::json!({ "kvs": keys.bytes().map(kv).collect::<Vec<_>>(), "count": count, "more": more })
        )
    };
    let partial = Options { allow_partial: true, ..Options::default() };
    for (first, next, count, is_complete) in [
        ("mn", "op", 2, true),
        ("mn", "op", 4, true),
        ("mn", "nop", 3, true),
        ("mn", "mnop", 4, true),
        ("po", "nm", 2, true),
        ("mn", "ab", 2, false),
        ("mn", "abcd", 4, false),
        ("mn", "abcde", 5, false),
        ("mn", "wxyz", 4, false),
        ("mn", "xyz", 3, false),
        ("mn", "p", 1, false),
        ("mn", "np", 2, false),
    ] {
        let input = page(first, 4, true) + &page(next, count, false) + &page("c", 1, false);
        match import(input.clone()) {
            Ok(_) => assert!(is_complete, "{input}"),
            Err(problem) => assert!(!is_complete && problem.contains("--allow-partial"), "{input}{problem}"),
        }
        assert_eq!(import_with(input.as_bytes(), partial).map(|records| records.len()), Ok(next.len() + 3));
    }
    assert!(import(page("ab", 4, true) + &page("bc", 3, true) + &page("cd", 2, false)).is_ok());
}

#[test]
fn keys_that_were_taken_out_of_a_response_of_etcd_are_refused_with_a_hint() {
    let key = r#"{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1,"value":"Yg=="}"#;
    for input in [key.to_owned(), format!("[{key}]"), key.replace(',', ",\n")] {
        let problem = import(input).expect_err("its key and value are base64");
        assert!(problem.contains("`etcdctl get -w json` unchanged"), "{problem}");
    }
}

#[test]
fn an_array_is_decoded_as_a_whole_or_refused() {
    let values =
        |text: &str| import(text).map(|records| records.into_iter().map(|it| it.1).collect::<Vec<_>>());
    let pair =
        |first: &str, second: &str| values(&format!(r#"[{{"key":"a",{first}}},{{"key":"b",{second}}}]"#));
    let (plain, flagged) = (r#""value":"aGVsbG8=""#, r#""flags":0,"value":"aGVsbG8=""#);
    for (first, second) in [(plain, flagged), (flagged, plain)] {
        assert_eq!(pair(first, second), Ok(vec!["hello".to_owned(); 2]));
    }
    assert!(pair(plain, plain).is_err_and(|problem| problem.contains("may be base64")));
    assert!(pair(flagged, r#""value":"no base64""#).is_err_and(|problem| problem.contains("is not base64")));
    assert_eq!(pair(plain, r#""value":"a text""#), Ok(vec!["aGVsbG8=".to_owned(), "a text".to_owned()]));
    assert_eq!(values(r#"[{"key":"a","value":"true"}]"#), Ok(vec!["true".to_owned()]));
    assert_eq!(values(r#"{"key":"a","value":"aGVsbG8="}"#), Ok(vec!["aGVsbG8=".to_owned()]));
}
