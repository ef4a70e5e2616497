//! Decodes a certificate (RFC 5280, section 4.1). Nothing is verified here.

use std::net::IpAddr;
use std::time::Duration;

use time::{Date, Month};
use tokio_rustls::rustls::pki_types::UnixTime;

use super::names::{DNS_NAME, IP_ADDRESS};
use crate::der::{self, Element, tag};

const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const KEY_USAGE: &[u8] = &[0x55, 29, 15];
pub(super) const ALTERNATIVE_NAMES: &[u8] = &[0x55, 29, 17];
pub(super) const BASIC_CONSTRAINTS: &[u8] = &[0x55, 29, 19];
pub(super) const NAME_CONSTRAINTS: &[u8] = &[0x55, 29, 30];
pub(super) const POLICIES: &[u8] = &[0x55, 29, 32];
pub(super) const POLICY_MAPPINGS: &[u8] = &[0x55, 29, 33];
pub(super) const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 29, 54];
const PURPOSES: &[u8] = &[0x55, 29, 37];
const ANY_PURPOSE: &[u8] = &[0x55, 29, 37, 0];

/// The bit `keyCertSign` of the key usage.
const SIGNS_CERTIFICATES: u8 = 0x04;

/// The side of a connection that a certificate is used for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    Server,
    Client,
}

/// The parts of a certificate.
#[derive(Debug)]
pub(crate) struct Fields<'a> {
    /// What the issuer has signed.
    pub(super) signed: &'a [u8],
    /// The part of it that all versions have: from the serial number to the key.
    pub(super) core: &'a [u8],
    /// What follows it: the algorithm and the signature.
    pub(super) trailer: &'a [u8],
    /// The content of the signature's `AlgorithmIdentifier`.
    pub(super) algorithm: &'a [u8],
    pub(super) issuer: &'a [u8],
    pub(crate) subject: &'a [u8],
    pub(crate) not_before: UnixTime,
    pub(crate) not_after: UnixTime,
    /// The `SubjectPublicKeyInfo`.
    pub(crate) key: Element<'a>,
    pub(super) extensions: Vec<Extension<'a>>,
}

#[derive(Debug)]
pub(super) struct Extension<'a> {
    pub(super) id: &'a [u8],
    pub(super) is_critical: bool,
    value: &'a [u8],
    pub(super) whole: &'a [u8],
}

impl<'a> Fields<'a> {
    pub(crate) fn parse(mut certificate: &'a [u8]) -> Option<Self> {
        let mut trailer = der::content(&mut certificate, tag::SEQUENCE)?;
        let signed =
            der::next(&mut trailer).filter(|it| it.tag == tag::SEQUENCE && certificate.is_empty())?;
        let mut rest = signed.content;
        let _version = der::content(&mut rest, tag::EXPLICIT_0);
        let core = rest;
        let _serial_number = der::content(&mut rest, tag::INTEGER)?;
        let mut sequence = || der::next(&mut rest).filter(|element| element.tag == tag::SEQUENCE);
        let [algorithm, issuer, validity, subject, key] =
            [sequence()?, sequence()?, sequence()?, sequence()?, sequence()?];
        let core = &core[..core.len() - rest.len()];
        let _unique_ids = [0x81, 0x82].map(|tag| der::content(&mut rest, tag));
        let extensions = match der::content(&mut rest, tag::EXPLICIT_3) {
            Some(list) => der::all(der::inner(list, tag::SEQUENCE)?)?,
            None => Vec::new(),
        };
        let [not_before, not_after] = der::all(validity.content)?[..] else { return None };
        rest.is_empty().then_some(Self {
            signed: signed.whole,
            core,
            trailer,
            algorithm: algorithm.content,
            issuer: issuer.content,
            subject: subject.content,
            not_before: moment(not_before)?,
            not_after: moment(not_after)?,
            key,
            extensions: extensions.into_iter().map(extension).collect::<Option<_>>()?,
        })
    }

    /// The last common name of the subject, as in etcd. It is the most specific: Active Directory puts the
    /// container `CN=Users` before a person.
    pub(crate) fn common_name(&self) -> Option<String> {
        let mut last = None;
        for set in der::all(self.subject)? {
            for Element { mut content, .. } in der::all(set.content)? {
                if der::content(&mut content, tag::OBJECT_IDENTIFIER)? == COMMON_NAME {
                    last = der::next(&mut content);
                }
            }
        }
        text(last?)
    }

    /// The host names and IP addresses among the subject alternative names.
    pub(crate) fn hosts(&self) -> Vec<String> {
        let host = |Element { tag, content, .. }: Element<'_>| match tag {
            // A name that looks like an address would evade the constraints on addresses.
            DNS_NAME if content.is_ascii() => {
                String::from_utf8(content.to_vec()).ok().filter(|name| name.parse::<IpAddr>().is_err())
            }
            IP_ADDRESS => {
                let v4 = <[u8; 4]>::try_from(content).map(IpAddr::from);
                Some(v4.or_else(|_| <[u8; 16]>::try_from(content).map(IpAddr::from)).ok()?.to_string())
            }
            _ => None,
        };
        self.list(ALTERNATIVE_NAMES).into_iter().flatten().filter_map(host).collect()
    }

    /// Whether its extended key usages, if it has any, permit this.
    pub(crate) fn is_for(&self, purpose: Purpose) -> bool {
        let id = [0x2b, 6, 1, 5, 5, 7, 3, if purpose == Purpose::Server { 1 } else { 2 }];
        self.list(PURPOSES)
            .is_none_or(|all| all.iter().any(|it| it.content == id || it.content == ANY_PURPOSE))
    }

    pub(super) fn is_self_issued(&self) -> bool {
        self.issuer == self.subject
    }

    /// Whether it may sign other certificates, by OpenSSL's rule for roots.
    pub(super) fn is_authority(&self) -> bool {
        let usage = self.extension(KEY_USAGE).map(|value| {
            matches!(der::inner(value, tag::BIT_STRING), Some([_, bits, ..]) if bits & SIGNS_CERTIFICATES != 0)
        });
        match self.list(BASIC_CONSTRAINTS) {
            Some(list) => {
                usage != Some(false) && list.iter().any(|it| it.tag == tag::BOOLEAN && it.content != [0])
            }
            None => usage.unwrap_or(self.extensions.is_empty() && self.is_self_issued()),
        }
    }

    /// How many intermediates may be below it.
    pub(super) fn max_intermediates(&self) -> usize {
        let limit = self.list(BASIC_CONSTRAINTS).into_iter().flatten().find(|it| it.tag == tag::INTEGER);
        if let Some(Element { content: [limit], .. }) = limit { usize::from(*limit) } else { usize::MAX }
    }

    pub(super) fn extension(&self, id: &[u8]) -> Option<&'a [u8]> {
        self.extensions.iter().find(|extension| extension.id == id).map(|extension| extension.value)
    }

    /// The members of an extension that is a sequence. A malformed one has none, so it grants nothing.
    pub(super) fn list(&self, id: &[u8]) -> Option<Vec<Element<'a>>> {
        Some(der::inner(self.extension(id)?, tag::SEQUENCE).and_then(der::all).unwrap_or_default())
    }
}

fn extension(Element { mut content, whole, .. }: Element<'_>) -> Option<Extension<'_>> {
    let id = der::content(&mut content, tag::OBJECT_IDENTIFIER)?;
    let is_critical = der::content(&mut content, tag::BOOLEAN).is_some_and(|value| value != [0]);
    Some(Extension { id, is_critical, value: der::inner(content, tag::OCTET_STRING)?, whole })
}

fn text(Element { tag, content, .. }: Element<'_>) -> Option<String> {
    let utf8 = String::from_utf8(content.to_vec()).ok();
    match (tag, content.as_chunks::<2>()) {
        // UTF8String, NumericString, PrintableString, IA5String and VisibleString.
        (0x0c | 0x12 | 0x13 | 0x16 | 0x1a, _) => utf8,
        // A T61String holds UTF-8 or Latin-1 in practice.
        (0x14, _) => utf8.or_else(|| Some(content.iter().copied().map(char::from).collect())),
        // BMPString.
        (0x1e, (units, [])) => {
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).map(Result::ok).collect()
        }
        _ => None,
    }
}

/// A `UTCTime` or a `GeneralizedTime`. One before 1970 counts as 1970.
fn moment(Element { tag, content, .. }: Element<'_>) -> Option<UnixTime> {
    let digits = content.strip_suffix(b"Z").filter(|digits| digits.iter().all(u8::is_ascii_digit))?;
    let (pairs, []) = digits.as_chunks::<2>() else { return None };
    let mut numbers: Vec<u8> = pairs.iter().map(|[tens, ones]| (tens - b'0') * 10 + (ones - b'0')).collect();
    if tag == 0x17 {
        numbers.insert(0, if *numbers.first()? < 50 { 20 } else { 19 });
    }
    let [century, year, month, day, hour, minute, second] = numbers[..] else { return None };
    let year = i32::from(century) * 100 + i32::from(year);
    let date = Date::from_calendar_date(year, Month::try_from(month).ok()?, day).ok()?;
    let seconds = date.with_hms(hour, minute, second).ok()?.assume_utc().unix_timestamp();
    Some(UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or(0))))
}
