//! The two encodings.

use prost::Message as _;

use super::compare::{CompareTarget, TargetUnion};
use super::*;

/// A text as it is written after it was read.
fn normal<T: Json>(text: &str) -> String {
    String::from_utf8(T::from_json(text.as_bytes()).unwrap().to_json()).unwrap()
}

fn error<T: Json + std::fmt::Debug>(text: &str) -> String {
    T::from_json(text.as_bytes()).unwrap_err().to_string()
}

#[test]
fn a_oneof_member_is_encoded_even_if_it_is_zero() {
    let compare = Compare {
        target: CompareTarget::Mod.into(),
        key: "a".into(),
        target_union: Some(TargetUnion::ModRevision(0)),
        range_end: "b".into(),
        ..Compare::default()
    };
    assert_eq!(compare.encode_to_vec(), b"\x10\x02\x1a\x01a\x30\x00\x82\x04\x01b");
    assert_eq!(compare.to_json(), br#"{"target":"MOD","key":"YQ==","mod_revision":"0","range_end":"Yg=="}"#);
    assert_eq!(normal::<WatchRequest>(r#"{"progress_request":{}}"#), r#"{"progress_request":{}}"#);
}

#[test]
fn defaults_nulls_and_unknown_fields_are_left_out() {
    let zeros = r#"{"key":"","limit":0,"sort_order":"NONE","keys_only":false,"revision":null,"other":[{}]}"#;
    for text in ["", " \n", "null", "{}", zeros] {
        assert_eq!(normal::<RangeRequest>(text), "{}", "{text}");
    }
    assert_eq!(
        normal::<RequestOp>(r#"{"request_put":null,"request_txn":{"success":[]}}"#),
        r#"{"request_txn":{}}"#
    );
}

#[test]
fn names_are_those_of_the_proto_files_or_lower_camel_case() {
    assert_eq!(
        normal::<TxnRequest>(r#"{"success":[{"requestDeleteRange":{"rangeEnd":"AA==","prev_kv":true}}]}"#),
        r#"{"success":[{"request_delete_range":{"range_end":"AA==","prev_kv":true}}]}"#
    );
    let member = r#"{"ID":"18446744073709551615","name":"\"\n","clientURLs":["a","b"],"isLearner":true}"#;
    assert_eq!(normal::<Member>(member), member);
    assert_eq!(normal::<Event>(r#"{"type":1}"#), r#"{"type":"DELETE"}"#);
}

#[test]
fn integers_are_exact_as_numbers_and_as_strings() {
    assert_eq!(
        normal::<LeaseGrantRequest>(r#"{"TTL":3e1,"ID":-9223372036854775807}"#),
        r#"{"TTL":"30","ID":"-9223372036854775807"}"#
    );
    assert_eq!(normal::<HashKvResponse>(r#"{"hash":"7"}"#), r#"{"hash":7}"#);
    for wrong in ["1.5", "9223372036854775808", "1e18", r#""""#, r#""1x""#, "true"] {
        assert_eq!(error::<LeaseGrantRequest>(&format!(r#"{{"ID":{wrong}}}"#)), "ID: expected an int64");
    }
}

#[test]
fn bytes_may_be_url_safe_unpadded_or_wrapped() {
    for key in ["+/8=", "+/8", "-_8=", "-_8", r"+/\n8="] {
        assert_eq!(normal::<PutRequest>(&format!(r#"{{"key":"{key}"}}"#)), r#"{"key":"+/8="}"#);
    }
    assert_eq!(error::<PutRequest>(r#"{"key":"a!"}"#), "key: expected base64");
}

#[test]
fn enums_are_names_or_any_number() {
    assert_eq!(
        normal::<WatchCreateRequest>(r#"{"filters":[0,"NODELETE",7]}"#),
        r#"{"filters":["NOPUT","NODELETE",7]}"#
    );
    assert_eq!(error::<Compare>(r#"{"result":"SAME"}"#), "result: expected a value of the enum");
}

#[test]
fn an_error_names_the_path_to_its_field() {
    assert_eq!(
        error::<TxnRequest>(r#"{"failure":[{"request_put":{"prev_kv":1}}]}"#),
        "failure: request_put: prev_kv: expected true or false"
    );
    assert_eq!(error::<Compare>(r#"{"version":1,"lease":2}"#), "expected only one member of a oneof");
    assert_eq!(error::<Compare>("[]"), "expected an object");
}
