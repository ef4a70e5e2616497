//! The guard, the links, and the rendering of values.

use std::time::Duration;

use axum::http::Request;
use axum::response::IntoResponse;
use quorumkv_values::json;
use quorumkv_web::format::{duration, grouped, moment, size};
use quorumkv_web::guard::{self, Refusal};
use quorumkv_web::query::{Link, Query};
use quorumkv_web::value::{self, Format};

fn check(method: &str, headers: &[(&str, &str)]) -> Result<(), Refusal> {
    let start = Request::builder().method(method);
    let request = headers.iter().fold(start, |request, (name, value)| request.header(*name, *value));
    guard::check(&request.body(()).unwrap(), &["kv.example".to_owned()], "--names")
}

#[test]
fn only_addresses_and_known_names_are_hosts() {
    for host in ["127.0.0.1:7500", "[::1]:7500", "[::1]", "LOCALHOST", "kv.example:80"] {
        assert_eq!(check("GET", &[("host", host)]), Ok(()), "{host}");
    }
    for host in ["", "other.example", "localhost.other.example:7500", "127.0.0.1.other.example"] {
        assert!(matches!(check("GET", &[("host", host)]), Err(Refusal::ForeignHost(_))), "{host}");
    }
}

#[test]
fn another_site_may_link_to_a_page_and_nothing_else() {
    let host = ("host", "localhost:7500");
    let (site, navigate) = (("sec-fetch-site", "same-site"), ("sec-fetch-mode", "navigate"));
    let link = [host, site, navigate, ("sec-fetch-dest", "document")];
    assert_eq!(check("GET", &link), Ok(()));
    assert_eq!(check("POST", &[host, ("origin", "http://localhost:7500")]), Ok(()));
    assert_eq!(check("POST", &link), Err(Refusal::CrossSite));
    assert_eq!(check("GET", &[host, site, navigate, ("sec-fetch-dest", "iframe")]), Err(Refusal::CrossSite));
    let referer = ("referer", "http://other.example/");
    assert_eq!(check("GET", &[host, referer, ("accept", "image/*")]), Err(Refusal::CrossSite));
    assert_eq!(check("GET", &[host, referer, ("accept", "text/html,*/*")]), Ok(()));
    assert_eq!(check("GET", &[host, ("referer", "http://localhost:7500/keys")]), Ok(()));
    for origin in ["null", "http://localhost:7501", "http://other.example"] {
        assert_eq!(check("POST", &[host, ("origin", origin)]), Err(Refusal::CrossSite), "{origin}");
    }
}

#[test]
fn an_origin_cannot_add_a_directive_to_the_policy() {
    let mut response = ().into_response();
    guard::protect(
        &mut response,
        &["http://a:1", "http://b; script-src *", "http://[::1]:2"].map(String::from),
    );
    let policy = response.headers()["content-security-policy"].to_str().unwrap();
    assert!(policy.ends_with("connect-src 'self' http://a:1 http://*:2"), "{policy}");
}

#[test]
fn a_link_carries_any_bytes() {
    let bytes: Vec<u8> = (0..=255).collect();
    let link = Link::to("/key").with("none", "").with("key", &bytes).with("n", "7");
    let query = Query::of(&link.to_string().parse().unwrap());
    assert_eq!((query.bytes("key"), query.bytes("none"), query.number("n")), (Some(&*bytes), None, Some(7)));
}

#[test]
fn formatted_json_keeps_numbers_escapes_and_order() {
    let json = br#" {"z":12345678901234567890123, "a" :[ ],"z":["\"}\\",{"b":1e400}]} "#;
    let formatted = "{\n  \"z\": 12345678901234567890123,\n  \"a\": [],\n  \"z\": [\n    \"\\\"}\\\\\",\n    \
                     {\n      \"b\": 1e400\n    }\n  ]\n}";
    assert_eq!(json::formatted(json::document(json).unwrap()), formatted);
    let deep = "[".repeat(10_000) + &"]".repeat(10_000);
    assert!(json::formatted(&deep).len() < 40 * deep.len());
}

#[test]
fn values_never_become_markup() {
    let bytes = br#"["<script>"]"#;
    for format in [Format::Text, Format::Json, Format::Hex] {
        let html = value::block(bytes, bytes.len(), Some(format)).into_string();
        assert!(html.contains("&lt;script&gt;") && !html.contains("<script"), "{html}");
    }
}

#[test]
fn excerpts_and_unprintable_bytes_are_marked() {
    let html = value::block(&"éé".as_bytes()[..3], 4, None).into_string();
    assert!(html.contains(">é<") && html.contains("The first 2 B of 4 B."), "{html}");
    assert_eq!(value::line(b"a\n\0\xff\xe2\x80\xae", 40), r"a\n\x00\xff\u{202e}");
    assert_eq!(value::line("ééé".as_bytes(), 2), "éé…");
    assert_eq!(Format::detect(b"\0"), Format::Hex);
}

#[test]
fn extreme_figures_can_be_shown() {
    assert_eq!([grouped(-123_456), size(0), size(u64::MAX)], ["-123,456", "0 B", "16.0 EiB"]);
    assert_eq!([1_500, 61_000_000].map(Duration::from_micros).map(duration), ["1.5 ms", "1 min 1 s"]);
    assert_eq!(
        [i64::MIN, 253_402_300_799_999, 253_402_300_800_000].map(moment),
        ["no time", "9999-12-31T23:59:59.999Z", "253402300800000 ms after 1970"]
    );
}
