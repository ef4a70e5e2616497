//! Tells a visitor on the node's machine from one whom a proxy on that machine passes on.

use std::net::IpAddr;

use axum::http::header::{ORIGIN, REFERER};
use axum::http::{Request, Uri, Version};
use quorumkv_secure::origin::host_of;
use quorumkv_web::guard::host_name;

/// Whether anything in a request shows that it has passed a proxy. With its defaults, nginx rewrites `Host` and adds
/// no header. But it speaks HTTP/1.0, and a browser still names the address at which it has opened the page.
pub(super) fn is_proxied<B>(request: &Request<B>) -> bool {
    let is_loopback = |host: &str| {
        host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    };
    let is_local_page = |url: &[u8]| {
        Uri::try_from(url)
            .is_ok_and(|url| url.authority().is_some_and(|it| is_loopback(host_of(it.as_str()))))
    };
    // A link from another site has that site as its referrer, and changes nothing.
    let mut pages = [ORIGIN, REFERER].into_iter().filter_map(|name| request.headers().get(name));
    let is_of_proxy =
        |name: &str| matches!(name, "forwarded" | "via" | "x-real-ip") || name.starts_with("x-forwarded-");
    !is_loopback(host_name(request))
        || request.version() < Version::HTTP_11
        || request.headers().keys().any(|name| is_of_proxy(name.as_str()))
        || (!request.method().is_safe() && pages.any(|page| !is_local_page(page.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_sign_of_a_proxy_counts() {
        let post = || Request::post("/").header("host", "127.0.0.1:7500");
        for (request, expected) in [
            (post(), false),
            (post().header("origin", "http://localhost:7500"), false),
            (post().header("origin", "http://[::1]:7500"), false),
            (post().method("GET").header("referer", "https://wiki.example/"), false),
            (post().header("origin", "https://kv.example"), true),
            (post().header("referer", "http://192.0.2.1/keys"), true),
            (post().version(Version::HTTP_10), true),
            (post().header("via", "1.1 proxy"), true),
            (post().header("x-forwarded-proto", "https"), true),
            (Request::post("/").header("host", "kv.example"), true),
        ] {
            let request = request.body(()).unwrap();
            assert_eq!(is_proxied(&request), expected, "{request:?}");
        }
    }
}
