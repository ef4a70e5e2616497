//! Arbitrary bytes from a browser, and as a value that it is shown.

use axum::http::Request;
use quorumkv_fuzzing::{Case, fuzz, texts};

use crate::guard;
use crate::query::{self, Query};
use crate::value::{self, Format};

/// Any bytes survive a link, and none of them becomes markup.
#[test]
fn query_and_value() {
    fuzz!(texts(&["v=%3Cscript>+%ff&as=hex", r#"v={"<script":[1,"\u00e9"]}"#]), |case: &mut Case| {
        let link = format!("v={}", query::encode(&case.bytes));
        assert_eq!(Query::parse(link.as_bytes()).bytes("v"), Some(&case.bytes[..]));
        let query = Query::parse(&case.bytes);
        let start = query.bytes("v").unwrap_or(&case.bytes);
        let block =
            value::block(start, start.len() + usize::from(case.flavour % 2), Format::requested(&query));
        assert!(!block.into_string().contains("<script"));
        assert!(!value::line(start, 20).contains('\n'));
    });
}

/// The lines are the values of headers. No other site may post.
#[test]
fn request_headers() {
    let samples = ["[::1]:80\nhttp://[::1]:80\nsame-origin", "kv.example\nhttps://b.example\ncross-site"];
    fuzz!(texts(&samples), |case: &mut Case| {
        let headers =
            ["host", "origin", "sec-fetch-site"].into_iter().zip(case.bytes.split(|&byte| byte == b'\n'));
        let request = headers.fold(Request::post("/"), |request, (name, value)| request.header(name, value));
        let Ok(request) = request.body(()) else { return };
        if guard::check(&request, &["kv.example".to_owned()], "--host").is_ok() {
            assert!(request.headers().get("sec-fetch-site").is_none_or(|site| site != "cross-site"));
        }
    });
}
