//! What an import reports for ambiguous, incomplete or invalid input.

use expect_test::expect;
use serde_json::Value;

use crate::fake::FakeNode;
use crate::run::{kvctl_at, kvctl_with};

/// All of stderr as one object.
fn stderr_as_json(input: &str) -> Value {
    let ran = kvctl_with(&FakeNode::start(), &["import", "-", "-o", "json"], input.as_bytes());
    serde_json::from_str(&ran.stderr).expect(&ran.stderr)
}

#[test]
fn a_table_that_may_be_meant_otherwise_gets_one_warning_for_each_cause() {
    let message: String = [
        "key,value\na,one\n  \n,\nb,two,\n",
        "key, value\na, one\nb, two\n",
        "key,value\na, one\nb, two\n",
        "Users\n\nkey,value\na,one\n",
        "key,value\na,\"one\nb,two\nc,three\"\n",
        "key,value\na,one\nkey,value\n",
        "key,value\na,one\nb,tw",
        "",
    ]
    .map(|input| kvctl_with(&FakeNode::start(), &["import", "-"], input.as_bytes()).all())
    .concat();
    expect![[r#"
        exit 0
        2
        exit 0
        2
        kvctl: line 2: spaces around cells are removed, because the header has them too; quotes keep them
        exit 0
        2
        kvctl: line 2: spaces around a cell are imported as part of it, because the header has none
        exit 0
        1
        kvctl: line 1: the text above the header in line 3 is not imported: Users
        exit 0
        1
        kvctl: line 2: a quoted cell spans lines that look like rows, and is imported as one cell
        exit 0
        2
        kvctl: line 3: a row repeats the header, and is imported as a record
        exit 0
        2
        kvctl: line 3: the last row has no line end; if the input was cut short, its last cell is incomplete
        exit 0
        0
        kvctl: stdin has no records
    "#]]
    .assert_eq(&message);
}

#[test]
fn an_error_in_json_has_its_line_and_the_lines_that_were_written() {
    for (input, line, written) in [
        ("nonsense\n", "1", "0"),
        ("{\"key\":\"a\",\n", "1", "0"),
        ("{\"key\":\"a\"}\n", "1", "0"),
        ("key,value\na,b\0\n", "2", "0"),
        ("PK\u{3}\u{4}", "1", "0"),
        ("{\"key\":\"a\",\"value\":\"1\"}\nnull\n", "2", "1"),
        ("key,value\na,1\nb,\"2\nc,3\n", "3", "1"),
    ] {
        let error = &stderr_as_json(input)["error"];
        assert_eq!((&error["line"], &error["lines_written"]), (&line.into(), &written.into()), "{error}");
        assert!(error["advice"].is_string(), "{error}");
    }
}

#[test]
fn a_value_over_the_limit_ends_an_import_with_9_in_every_format() {
    let value = "x".repeat((8 << 20) + 1);
    for input in [format!("\n{{\"key\":\"a\",\"value\":\"{value}\"}}\n"), format!("key,value\na,{value}\n")] {
        let error = &stderr_as_json(&input)["error"];
        assert!(error["exit_code"] == 9 && error["reason"] == "too_large" && error["line"] == "2", "{error}");
    }
}

#[test]
fn with_json_stderr_is_empty_or_one_object() {
    assert_eq!(kvctl_at(&[&FakeNode::start()], &["export", "nothing/", "-o", "json"]).all(), "exit 0\n");
    assert_eq!(stderr_as_json("key, value\na, 1\n")["warnings"].as_array().map(Vec::len), Some(1));
    assert_eq!(
        stderr_as_json("key, value\na, 1\nb\n")["error"]["warnings"].as_array().map(Vec::len),
        Some(1)
    );
}

#[test]
fn a_doubtful_response_of_etcd_needs_the_option_that_its_error_names() {
    for (answer, option) in [
        (r#"{"header":{},"kvs":[{"key":"YQ=="}],"count":1}"#, "--allow-empty-values"),
        (r#"{"header":{},"kvs":[{"key":"YQ==","value":"Yg=="}],"more":true,"count":9}"#, "--allow-partial"),
    ] {
        let node = FakeNode::start();
        let ran = kvctl_with(&node, &["import", "-"], answer.as_bytes());
        assert!(ran.code == 1 && ran.stderr.contains(option), "{}", ran.all());
        assert_eq!(kvctl_with(&node, &["import", "-", option], answer.as_bytes()).all(), "exit 0\n1\n");
        assert_eq!(node.content().len(), 1);
    }
}

#[test]
fn escapes_and_quotes_in_a_tab_separated_table_get_a_warning() {
    for (input, warning) in [
        ("key\tvalue\na\t1\nb\tx\\ny\nc\t\\N\n", Some("line 3: backslash escapes")),
        ("key\tvalue\na\t\\N\n", Some("line 2: backslash escapes")),
        ("key\tvalue\na\\\\b\t1\n", Some("line 2: backslash escapes")),
        ("key\tvalue\na\t\"hello\"\n", Some("line 2: the quotes around a cell are removed")),
        ("key\tvalue\na\t\"5\"\" disk\"\nb\tC:\\Users\n", None),
        ("\"key\"\t\"value\"\n\"a\"\t\"hello\"\n", None),
        ("key,value\na,\\N\nb,\"hello\"\n", None),
    ] {
        let ran = kvctl_with(&FakeNode::start(), &["import", "-"], input.as_bytes());
        assert_eq!((ran.code, ran.stderr.lines().count()), (0, usize::from(warning.is_some())), "{input}");
        assert!(
            warning.is_none_or(|words| ran.stderr.contains(words) && ran.stderr.contains("CSV")),
            "{input}"
        );
    }
}

#[test]
fn what_an_import_drops_is_named_once() {
    for (input, dropped) in [
        (r#"{"kvs":[{"key":"YQ==","value":"Yg==","lease":-7}]}"#, Some("a lease")),
        (r#"{"kvs":[{"key":"YQ==","value":"Yg==","lease":"7"}]}"#, Some("a lease")),
        (r#"{"kvs":[{"key":"YQ==","value":"Yg==","lease":"0"}]}"#, None),
        (r#"{"key":"a","value":"","version":{"modified":"4","lease":"a7"}}"#, Some("a lease")),
        (r#"[{"key":"a","flags":42,"value":"Yg=="}]"#, Some("flags")),
        (r#"{"Key":"a","Flags":0,"Value":null,"Session":"adf4"}"#, Some("a session")),
        (r#"[{"key":"a","flags":0,"value":"","namespace":"team"}]"#, Some("a namespace")),
        (r#"[{"key":"a","flags":0,"value":"","namespace":"default"}]"#, None),
    ] {
        let ran = kvctl_with(&FakeNode::start(), &["import", "-"], format!("{input}\n{input}\n").as_bytes());
        assert_eq!((ran.code, ran.stderr.lines().count()), (0, usize::from(dropped.is_some())), "{input}");
        assert!(dropped.is_none_or(|what| ran.stderr.contains(&format!("a is the first key with {what}"))));
    }
}

#[test]
fn an_export_has_the_ttls_of_leases() {
    let node = FakeNode::start();
    ["leased/a", "leased/b", "plain"].into_iter().for_each(|key| node.hold(key, ""));
    let ran = kvctl_at(&[&node], &["export", "leased/a"]);
    assert_eq!(ran.all(), "exit 0\n{\"key\":\"leased/a\",\"value\":\"\",\"ttl_ms\":60000}\n");
    let ran = kvctl_at(&[&node], &["export", "p", "--after", "a"]);
    assert_eq!(ran.all(), "exit 0\n{\"key\":\"plain\",\"value\":\"\"}\n");
}
