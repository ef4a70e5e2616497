//! Authentication and access control lists.
//!
//! Schemes: `world` (everyone), `auth` (replaced by the caller's identities when the ACL is set), `digest`
//! (user and password), `ip` (an address or a network), `x509` (the subject of a client certificate), `sasl`
//! (a user who has logged in), `super` (all permissions).
//! Source: the ZooKeeper Programmer's Guide, "ZooKeeper access control using ACLs".

use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha1::{Digest, Sha1};

use crate::wire::{Acl, ErrorCode, Id, MAX_PACKET, RequestedAcl, permission};

/// ACLs up to this length are deduplicated by pairwise comparison.
const SHORT_LIST: usize = 8;

/// The scheme of [`Subject::legacy`]. It appears in no stored ACL, and is hidden from clients.
const LEGACY_X509: &str = "x509, as the first release wrote it";

/// The subject of a client certificate: the client's identity in the `x509` scheme.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Subject {
    /// The subject in ZooKeeper's format.
    pub name: String,
    /// The subject in the format of keeperd 0.1.0, so that ACLs stored by that release match the same
    /// clients.
    pub legacy: String,
}

impl Subject {
    /// The client's identities.
    pub fn ids(self) -> impl Iterator<Item = Id> {
        let legacy = (self.legacy != self.name).then(|| Id::new(LEGACY_X509, self.legacy));
        std::iter::once(Id::new("x509", self.name)).chain(legacy)
    }
}

/// The optional schemes that are valid in ACLs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Schemes {
    /// Whether clients can present certificates.
    pub x509: bool,
    /// Whether clients can log in with SASL.
    pub sasl: bool,
}

/// `x509` if it is true, and no other scheme.
impl From<bool> for Schemes {
    fn from(x509: bool) -> Self {
        Self { x509, sasl: false }
    }
}

/// The identities that are visible to the client.
pub fn visible_ids(ids: &[Id]) -> impl Iterator<Item = &Id> {
    ids.iter().filter(|id| id.scheme != LEGACY_X509)
}

/// Whether an ACL grants one of the bits in `permission` to a caller with the identities `ids`.
///
/// An empty ACL grants everything to everyone.
#[must_use]
pub fn permits(acl: &[Acl], permission: i32, ids: &[Id]) -> bool {
    acl.is_empty()
        || acl.iter().any(|entry| entry.permissions & permission != 0 && covers(&entry.id, ids))
        || ids.iter().any(|id| id.scheme == "super")
}

/// Whether an ACL entry matches one of these identities.
fn covers(entry: &Id, ids: &[Id]) -> bool {
    match entry.scheme.as_str() {
        "world" => entry.id == "anyone",
        "digest" | "sasl" => ids.contains(entry),
        "x509" => ids.iter().any(|id| matches!(&*id.scheme, "x509" | LEGACY_X509) && id.id == entry.id),
        "ip" => network(&entry.id).is_some_and(|network| {
            ids.iter()
                .any(|id| id.scheme == "ip" && id.id.parse().is_ok_and(|address| network.contains(address)))
        }),
        _ => false,
    }
}

/// An address prefix.
struct Network {
    address: IpAddr,
    bits: u32,
}

/// Parses `ADDRESS` or `ADDRESS/BITS`.
fn network(text: &str) -> Option<Network> {
    let (address, bits) = text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
    let address = ipv4(address).map(IpAddr::V4).or_else(|| address.parse().ok())?;
    let longest = match address {
        IpAddr::V4(_) => 32,
        IpAddr::V6(_) => 128,
    };
    let bits = bits.map_or(Some(longest), |bits| bits.parse().ok()).filter(|bits| *bits <= longest)?;
    Some(Network { address, bits })
}

/// Parses an IPv4 address. Like ZooKeeper and unlike the standard library, this accepts leading zeros.
fn ipv4(text: &str) -> Option<Ipv4Addr> {
    let mut parts = text.split('.').map(|part| part.parse().ok());
    let address = Ipv4Addr::new(parts.next()??, parts.next()??, parts.next()??, parts.next()??);
    parts.next().is_none().then_some(address)
}

impl Network {
    fn contains(&self, address: IpAddr) -> bool {
        match (self.address, address.to_canonical()) {
            (IpAddr::V4(ours), IpAddr::V4(theirs)) => {
                (ours.to_bits() ^ theirs.to_bits()).checked_shr(32 - self.bits).unwrap_or(0) == 0
            }
            (IpAddr::V6(ours), IpAddr::V6(theirs)) => {
                (ours.to_bits() ^ theirs.to_bits()).checked_shr(128 - self.bits).unwrap_or(0) == 0
            }
            _ => false,
        }
    }
}

/// The identities that an `auth` request adds.
///
/// For the `digest` scheme, `auth` is `USER:PASSWORD`. A client whose digest is `super_digest` (`USER:HASH`)
/// also becomes the super user. The `ip` and `x509` schemes are accepted but add nothing: the address and the
/// certificate subject are already in `known`.
///
/// # Errors
/// [`ErrorCode::AuthFailed`]: the scheme does not support authentication, or the credentials are wrong.
pub fn authenticate(
    scheme: &str,
    auth: Option<&[u8]>,
    known: &[Id],
    super_digest: Option<&str>,
) -> Result<Vec<Id>, ErrorCode> {
    match scheme {
        "digest" => {
            let digest = digest(&String::from_utf8_lossy(auth.ok_or(ErrorCode::AuthFailed)?));
            let mut ids = Vec::new();
            if super_digest == Some(digest.as_str()) {
                ids.push(Id::new("super", ""));
            }
            ids.push(Id::new("digest", digest));
            Ok(ids)
        }
        "ip" => Ok(Vec::new()),
        "x509" if known.iter().any(|id| id.scheme == "x509") => Ok(Vec::new()),
        _ => Err(ErrorCode::AuthFailed),
    }
}

/// The form of `USER:PASSWORD` in ACLs: `USER:` and the Base64 SHA-1 of the whole string.
#[must_use]
pub fn digest(user_and_password: &str) -> String {
    let user = user_and_password.split_once(':').map_or(user_and_password, |(user, _)| user);
    let hash = STANDARD.encode(Sha1::digest(user_and_password.as_bytes()));
    format!("{user}:{hash}")
}

/// The ACL to store when a caller with the identities `ids` requests `requested` (ZooKeeper's `fixupACL`).
/// Duplicates are removed, and each `auth` entry is replaced by the caller's identities. The schemes `x509`
/// and `sasl` are valid only if they are among `schemes`.
///
/// # Errors
/// [`ErrorCode::InvalidAcl`]: the ACL is empty or would exceed the packet limit; an entry is malformed, or
/// uses `auth` although the caller is not authenticated. [`ErrorCode::MarshallingError`]: a required field is
/// null.
pub fn fixup(
    requested: &[RequestedAcl],
    ids: &[Id],
    schemes: impl Into<Schemes>,
) -> Result<Vec<Acl>, ErrorCode> {
    let schemes = schemes.into();
    if requested.is_empty() {
        return Err(ErrorCode::InvalidAcl);
    }
    let (mut fixed, mut bytes) = (Vec::with_capacity(requested.len()), 0);
    for entry in distinct(requested)? {
        let before = fixed.len();
        match entry.scheme.as_deref() {
            None => return Err(ErrorCode::InvalidAcl),
            Some("x509") if !schemes.x509 => return Err(ErrorCode::InvalidAcl),
            Some("sasl") if !schemes.sasl => return Err(ErrorCode::InvalidAcl),
            Some("auth") => {
                fixed.extend(
                    ids.iter()
                        .filter(|id| matches!(id.scheme.as_str(), "digest" | "x509" | "sasl"))
                        .map(|id| Acl { permissions: entry.permissions, id: id.clone() }),
                );
                if fixed.len() == before {
                    return Err(ErrorCode::InvalidAcl);
                }
            }
            Some(scheme) => {
                let id = Id::new(scheme, valid(scheme, entry.id.as_deref())?);
                fixed.push(Acl { permissions: entry.permissions, id });
            }
        }
        bytes += fixed[before..].iter().map(|new| new.id.scheme.len() + new.id.id.len() + 12).sum::<usize>();
        if bytes > MAX_PACKET as usize {
            return Err(ErrorCode::InvalidAcl);
        }
    }
    Ok(fixed)
}

/// The entries without duplicates.
///
/// ZooKeeper compares an entry with each earlier one: permissions, then schemes, then ids. It fails if the
/// comparison reaches a null field.
fn distinct(requested: &[RequestedAcl]) -> Result<Vec<&RequestedAcl>, ErrorCode> {
    if requested.len() <= SHORT_LIST
        && requested.iter().all(|entry| entry.scheme.is_some() && entry.id.is_some())
    {
        let is_new = |&(index, entry): &(usize, _)| !requested[..index].contains(entry);
        return Ok(requested.iter().enumerate().filter(is_new).map(|(_, entry)| entry).collect());
    }
    let (mut permissions, mut schemes, mut seen) = (HashSet::new(), HashSet::new(), HashSet::new());
    let mut distinct = Vec::with_capacity(requested.len());
    for entry in requested {
        let same_permissions = !permissions.insert(entry.permissions);
        let same_scheme = !schemes.insert((entry.permissions, &entry.scheme));
        if (entry.scheme.is_none() && same_permissions) || (entry.id.is_none() && same_scheme) {
            return Err(ErrorCode::MarshallingError);
        }
        if seen.insert(entry) {
            distinct.push(entry);
        }
    }
    Ok(distinct)
}

/// The id, if it is valid in its scheme.
fn valid<'a>(scheme: &str, id: Option<&'a str>) -> Result<&'a str, ErrorCode> {
    let id = match scheme {
        "world" | "digest" | "ip" | "x509" | "sasl" => id.ok_or(ErrorCode::MarshallingError)?,
        _ => id.unwrap_or_default(),
    };
    let is_valid = match scheme {
        "world" => id == "anyone",
        // The id has two parts. Java's `split` drops trailing empty parts.
        "digest" => id.trim_end_matches(':').bytes().filter(|byte| *byte == b':').count() == 1,
        "ip" => network(id).is_some(),
        // A distinguished name. ZooKeeper parses it; in both servers a malformed one matches no client.
        "x509" => id.contains('='),
        "sasl" => true,
        _ => false,
    };
    if is_valid { Ok(id) } else { Err(ErrorCode::InvalidAcl) }
}

/// The ACL as shown to a caller with the identities `ids`. Password hashes are hidden unless the caller has
/// the admin permission. The caller's own certificate subject is shown in ZooKeeper's format. Must not be
/// shown to a caller with neither the read nor the admin permission.
#[must_use]
pub fn redacted(acl: &[Acl], ids: &[Id]) -> Vec<Acl> {
    let mut shown = acl.to_vec();
    if !permits(acl, permission::ADMIN, ids) {
        for id in shown.iter_mut().map(|entry| &mut entry.id).filter(|id| id.scheme == "digest") {
            if let Some(colon) = id.id.find(':') {
                id.id.replace_range(colon.., ":x");
            }
        }
    }
    let of = |scheme| ids.iter().find(move |id| id.scheme == scheme);
    if let (Some(now), Some(legacy)) = (of("x509"), of(LEGACY_X509)) {
        let are_mine = |id: &&mut Id| id.scheme == "x509" && id.id == legacy.id;
        shown.iter_mut().map(|entry| &mut entry.id).filter(are_mine).for_each(|id| id.clone_from(now));
    }
    shown
}

#[cfg(test)]
mod tests;
