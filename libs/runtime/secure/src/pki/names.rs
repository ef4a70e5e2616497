//! The subject alternative names of a certificate, by the rules of Go and so of etcd: which host they stand for, and
//! whether an authority's name constraints permit them (RFC 5280, section 4.2.1.10).
//!
//! webpki refuses a wildcard above a single label, such as `*.etcd`, and every name under a constraint on URIs,
//! e-mail addresses or directory names.

use std::net::IpAddr;

use super::fields::{ALTERNATIVE_NAMES, Fields, NAME_CONSTRAINTS};
use crate::der::{self, Element};

const EMAIL: u8 = 0x81;
pub(super) const DNS_NAME: u8 = 0x82;
const DIRECTORY_NAME: u8 = 0xa4;
const URI: u8 = 0x86;
pub(super) const IP_ADDRESS: u8 = 0x87;

const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;

/// Whether a host of a certificate stands for `host`. A wildcard is the whole first label, and stands for one label.
pub(crate) fn stands_for(named: &str, host: &str) -> bool {
    if let Ok(address) = host.parse::<IpAddr>() {
        return named.parse::<IpAddr>().is_ok_and(|named| named.to_canonical() == address.to_canonical());
    }
    let domains = named.strip_prefix("*.").zip(host.split_once('.').map(|(_, domain)| domain));
    let (named, host) = domains.unwrap_or((named, host));
    named.trim_end_matches('.').eq_ignore_ascii_case(host)
}

/// Whether the name constraints of `authority` permit all names of a certificate below it. Whatever cannot be
/// decoded or compared is not permitted.
pub(super) fn permits(authority: &Fields<'_>, below: &Fields<'_>) -> bool {
    let Some(lists) = authority.list(NAME_CONSTRAINTS) else { return true };
    let subtrees = |kind: u8| -> Option<Vec<Element<'_>>> {
        let list = lists.iter().find(|list| list.tag == kind).map_or(&[][..], |list| list.content);
        der::all(list)?.into_iter().map(|mut subtree| der::next(&mut subtree.content)).collect()
    };
    let (Some(permitted), Some(excluded)) = (subtrees(PERMITTED), subtrees(EXCLUDED)) else { return false };
    let subject = der::encode(der::tag::SEQUENCE, below.subject);
    let subject = (!below.subject.is_empty()).then_some((DIRECTORY_NAME, &subject[..]));
    let Some(names) =
        below.list(ALTERNATIVE_NAMES).map_or(Some(Vec::new()), |it| (!it.is_empty()).then_some(it))
    else {
        return false;
    };
    let is_critical = authority.extensions.iter().any(|it| it.id == NAME_CONSTRAINTS && it.is_critical);
    let is_permitted = |(kind, name): (u8, &[u8])| {
        // Go knows no other kinds, and refuses them only in a critical extension.
        if !is_critical && ![DNS_NAME, EMAIL, IP_ADDRESS, URI].contains(&kind) {
            return true;
        }
        let of_kind = |list: &[Element<'_>], is_excluded| {
            let bases = list.iter().filter(|base| base.tag == kind);
            bases.map(|base| is_within(kind, name, base.content, is_excluded)).collect::<Vec<_>>()
        };
        let permitted = of_kind(&permitted, false);
        (permitted.is_empty() || permitted.contains(&Some(true)))
            && of_kind(&excluded, true).iter().all(|is_within| *is_within == Some(false))
    };
    !lists.is_empty() && names.iter().map(|name| (name.tag, name.content)).chain(subject).all(is_permitted)
}

/// `None` if they cannot be compared. A wildcard is within an excluded subtree if any of its hosts is.
fn is_within(kind: u8, name: &[u8], base: &[u8], is_excluded: bool) -> Option<bool> {
    match kind {
        IP_ADDRESS => {
            let (network, mask) = base.split_at(base.len() / 2);
            let is_equal = |((a, b), mask): ((&u8, &u8), &u8)| (a ^ b) & mask == 0;
            return Some(name.len() == network.len() && name.iter().zip(network).zip(mask).all(is_equal));
        }
        DIRECTORY_NAME => return Some(attributes(name)?.starts_with(&attributes(base)?)),
        _ => {}
    }
    let (name, base) = (str::from_utf8(name).ok()?, str::from_utf8(base).ok()?);
    Some(match kind {
        DNS_NAME => is_in_domain(name, base) || (is_excluded && stands_for(name, base)),
        EMAIL => match (name.rsplit_once('@')?, base.rsplit_once('@')) {
            ((local, domain), Some(mailbox)) => local == mailbox.0 && domain.eq_ignore_ascii_case(mailbox.1),
            ((_, domain), None) => is_in_domain(domain, base),
        },
        URI => {
            let uri = name.parse::<http::Uri>().ok().filter(|uri| uri.scheme().is_some())?;
            let host = uri.host().filter(|host| !host.starts_with('[') && host.parse::<IpAddr>().is_err())?;
            is_in_domain(host, base)
        }
        _ => return None,
    })
}

/// A domain includes itself, unless it begins with a dot.
fn is_in_domain(host: &str, domain: &str) -> bool {
    let (host, domain) = (host.trim_end_matches('.').to_ascii_lowercase(), domain.to_ascii_lowercase());
    host.strip_suffix(&domain).is_some_and(|rest| {
        domain.is_empty() || domain.starts_with('.') || rest.is_empty() || rest.ends_with('.')
    })
}

/// The types and values of a distinguished name, without their case and their kind of string.
fn attributes(name: &[u8]) -> Option<Vec<(&[u8], Vec<u8>)>> {
    let mut attributes = Vec::new();
    for set in der::all(der::inner(name, der::tag::SEQUENCE)?)? {
        for attribute in der::all(set.content)? {
            let [id, value] = der::all(attribute.content)?[..] else { return None };
            attributes.push((id.content, value.content.to_ascii_lowercase()));
        }
    }
    Some(attributes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stands_for_one_label_of_any_domain() {
        for (named, host, expected) in [
            ("*.etcd", "etcd-2.ETCD", true),
            ("*.local", "a.b.local", false),
            ("*.etcd", "etcd", false),
            ("*", "etcd", false),
            ("e*.etcd", "e1.etcd", false),
            ("*.0.0.1", "127.0.0.1", false),
            ("kv_1.example.", "kv_1.example", true),
            ("::ffff:10.0.0.1", "10.0.0.1", true),
        ] {
            assert_eq!(stands_for(named, host), expected, "{named} {host}");
        }
    }

    #[test]
    fn each_kind_of_name_is_compared_with_its_subtree() {
        for (kind, name, base, expected) in [
            (URI, "spiffe://corp.example/web", "corp.example", Some(true)),
            (URI, "https://corp.example@other.example:1/corp.example", "corp.example", Some(false)),
            (URI, "spiffe://corp.example/web", ".corp.example", Some(false)),
            (URI, "https://10.0.0.1/", "corp.example", None),
            (URI, "urn:corp.example", "corp.example", None),
            (EMAIL, "web@a.Corp.example", "corp.example", Some(true)),
            (EMAIL, "web@corp.example", "root@corp.example", Some(false)),
            (DNS_NAME, "*.etcd", "etcd", Some(true)),
            (DNS_NAME, "notcorp.example", "corp.example", Some(false)),
            (DNS_NAME, "*.corp.example", "a.corp.example", Some(false)),
            (IP_ADDRESS, "\n\0\0\x07", "\n\0\0\0\x7f\0\0\0", Some(true)),
            (IP_ADDRESS, "\x0b\0\0\x07", "\n\0\0\0\x7f\0\0\0", Some(false)),
        ] {
            assert_eq!(is_within(kind, name.as_bytes(), base.as_bytes(), false), expected, "{name} {base}");
        }
        assert_eq!(is_within(DNS_NAME, b"*.corp.example", b"a.corp.example", true), Some(true));
    }
}
