//! Recognises the HTTP requests that a page of another site makes a browser send. The browser may add its user's
//! certificate or password to them, and it reaches ports on loopback.

use std::net::IpAddr;

use http::header::{ACCEPT, AsHeaderName, HOST, HeaderName, ORIGIN, REFERER};
use http::{HeaderMap, Method};

/// What such a request is told.
pub const REFUSED: &str = "this server refuses requests that pages of other sites make a browser send";

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Whether a page that is not from `authority` has caused a request, other than by a link.
#[must_use]
pub fn is_cross_site(method: &Method, headers: &HeaderMap, authority: &str) -> bool {
    let is_link = method.is_safe()
        && text(headers, "sec-fetch-mode") == Some("navigate")
        && text(headers, "sec-fetch-dest") == Some("document");
    // Browsers send `Sec-Fetch-Site` only over TLS and to loopback, but `Origin` with every POST.
    let site = text(headers, FETCH_SITE);
    let is_own_site = matches!(site, None | Some("same-origin" | "none"));
    let is_other = |url: &str| {
        !url.split('/').nth(2).is_some_and(|host| !host.is_empty() && host.eq_ignore_ascii_case(authority))
    };
    // An image or a script of another site has neither header there, but usually names its page.
    let is_embedded = site.is_none()
        && text(headers, REFERER).is_some_and(is_other)
        && !(method.is_safe() && text(headers, ACCEPT).is_some_and(|types| types.starts_with("text/html")));
    !is_link && (!is_own_site || is_embedded || text(headers, ORIGIN).is_some_and(is_other))
}

/// The same for a port that programs may call by any name.
///
/// A page that has the port's own name is foreign too, unless TLS vouches for the name: its site may have pointed
/// the name here (DNS rebinding).
#[must_use]
pub fn is_foreign_to_api(method: &Method, headers: &HeaderMap) -> bool {
    let authority = text(headers, HOST).filter(|authority| is_literal(host_of(authority)));
    text(headers, FETCH_SITE) != Some("same-origin")
        && is_cross_site(method, headers, authority.unwrap_or_default())
}

/// The host of an authority, without port and brackets.
#[must_use]
pub fn host_of(authority: &str) -> &str {
    let name = match authority.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => authority,
    };
    name.trim_start_matches('[').trim_end_matches(']')
}

/// Whether no DNS server decides where this host is.
#[must_use]
pub fn is_literal(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok() || host.eq_ignore_ascii_case("localhost")
}

fn text(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_api_serves_programs_and_links_but_no_foreign_page() {
        for (method, lines, is_foreign) in [
            (Method::POST, "host=kv1:2379", false),
            (Method::POST, "host=kv1:2379 sec-fetch-mode=cors", false),
            (Method::POST, "host=[::1]:2379 origin=http://[::1]:2379", false),
            (Method::POST, "origin=https://proxy.example sec-fetch-site=same-origin", false),
            (Method::GET, "host=kv1:6000 referer=http://kv1:7500/ accept=text/html", false),
            (Method::GET, "sec-fetch-site=cross-site sec-fetch-mode=navigate sec-fetch-dest=document", false),
            (Method::POST, "sec-fetch-site=cross-site sec-fetch-mode=navigate sec-fetch-dest=document", true),
            (Method::POST, "host=localhost:2379 origin=http://localhost:8080", true),
            (Method::POST, "host=localhost:2379 origin=null", true),
            (Method::POST, "origin=file://", true),
            (Method::POST, "host=rebound.example:2379 origin=http://rebound.example:2379", true),
            (Method::POST, "host=localhost:2379 referer=http://other.example/ accept=text/html", true),
            (Method::GET, "sec-fetch-site=same-site", true),
        ] {
            let pairs = lines.split(' ').filter_map(|line| line.split_once('='));
            let headers = pairs.map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap()));
            assert_eq!(is_foreign_to_api(&method, &headers.collect()), is_foreign, "{method} {lines}");
        }
    }
}
