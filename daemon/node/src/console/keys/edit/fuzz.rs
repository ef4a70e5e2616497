//! Arbitrary bytes as the form that edits a key, and as the value in its field.

use bytes::Bytes;
use quorumkv_fuzzing::{Case, fuzz, texts};
use quorumkv_values::json;
use quorumkv_web::query::{Query, encode};

use super::{Draft, MAX_SHOWN_BYTES, Notation};

/// Neither the field nor its menu changes a value, and no field becomes markup. Odd flavours create a key.
#[test]
fn edit_form() {
    let samples = texts(&[
        "version=0&name=%3Cscript>&value=a%0D%0A%3Cscript>",
        "version=1&name=k&filled=text&format=hex&value=cafe",
        "version=2&name=k&filled=hex&format=text&value=61+0a",
        r#"version=3&name=k&filled=json&format=compact&value={"a":+[1e400,"\"+",{}]}"#,
        r#"{"a":[1,"b c"]}"#,
    ]);
    fuzz!(samples, |case: &mut Case| {
        if case.bytes.len() > MAX_SHOWN_BYTES {
            return;
        }
        check_unedited(&case.bytes);
        let key = if case.flavour & 1 == 0 { Bytes::from_static(b"k") } else { Bytes::new() };
        let Some(mut draft) = Draft::parse(key, b"\xff/", &Query::parse(&case.bytes)) else { return };
        assert!(!draft.fields().into_string().contains("<script"));
        check_conversion(&mut draft);
    });
}

/// A stored value is saved unchanged if a browser returns the field as it was filled.
fn check_unedited(value: &[u8]) {
    let (notation, text) = Notation::best(value);
    let sent = text.replace("\r\n", "\n").replace(['\r', '\n'], "\r\n");
    let body = format!("version=1&filled={}&value={}", notation.name(), encode(sent));
    let form = Query::parse(body.as_bytes());
    let draft = Draft::parse(Bytes::from_static(b"k"), b"", &form).expect("the form is complete");
    assert_eq!(draft.value(), Ok(Bytes::copy_from_slice(value)));
}

/// A conversion keeps the value, except for white space in compact JSON. A refused one keeps the field.
fn check_conversion(draft: &mut Draft) {
    let (wanted, text) = (draft.notation, draft.text.clone());
    let filled = draft.filled.unwrap_or(wanted);
    if draft.convert().is_err() {
        assert_eq!((draft.notation, &draft.text), (filled, &text));
        return;
    }
    // Invalid JSON is converted as text.
    let mut value = filled.read(&text).unwrap_or_else(|_| text.into_bytes());
    if wanted == Notation::CompactJson {
        value = json::compact(json::check(&value).expect("only JSON is formatted")).into_bytes();
    }
    assert_eq!((draft.notation, draft.filled), (wanted, Some(wanted)));
    assert_eq!(wanted.read(&draft.text), Ok(value));
}
