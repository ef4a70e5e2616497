//! Finds what is wrong with a server's own certificate and authorities, before its clients do.

use tokio_rustls::rustls::CertificateError;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};

use crate::failure::{Side, distrust, moment};
use crate::pki::algorithms::{key_problem, signature_problem};
use crate::pki::{Authorities, Fields, Purpose};

/// From this many seconds before a certificate expires, there are warnings.
const EXPIRY_NOTICE: u64 = 30 * 86_400;

/// Why clients or other nodes would refuse a server with this chain, as a predicate.
pub(crate) fn fault(chain: &[CertificateDer<'_>], nodes: &Authorities, now: UnixTime) -> Option<String> {
    let (first, intermediates) = chain.split_first()?;
    let leaf @ Fields { not_before, not_after, .. } = &Fields::parse(first)?;
    let error = if now > *not_after {
        Some(CertificateError::ExpiredContext { time: now, not_after: *not_after })
    } else if now < *not_before {
        Some(CertificateError::NotValidYetContext { time: now, not_before: *not_before })
    } else if nodes.count() == 0 {
        (!leaf.is_for(Purpose::Server)).then_some(CertificateError::InvalidPurpose)
    } else {
        let verify = |purpose| nodes.verify(first, intermediates, purpose, now).err();
        verify(Purpose::Server).or_else(|| verify(Purpose::Client))
    };
    match error {
        Some(CertificateError::UnknownIssuer | CertificateError::BadSignature) => Some(
            "is not signed by --tls-ca, so other nodes refuse it: add its authority there, and its intermediates to \
             its own file"
                .to_owned(),
        ),
        Some(error) => Some(distrust(&error, Side::Client)),
        None if leaf.hosts().is_empty() => {
            Some("names no host, so most clients refuse it: issue it with subject alternative names".to_owned())
        }
        None => signature_problem(leaf),
    }
}

/// When the first certificate of a chain expires, or its authority if that is known.
pub(crate) fn expiry(chain: &[CertificateDer<'_>], known: &Authorities, now: UnixTime) -> Option<UnixTime> {
    let (first, intermediates) = chain.split_first()?;
    let of_path = match known.verify(first, intermediates, Purpose::Server, now) {
        Ok(verified) => Some(verified.expiry),
        Err(CertificateError::ExpiredContext { not_after, .. }) => Some(not_after),
        Err(_) => None,
    };
    chain.iter().filter_map(|it| Some(Fields::parse(it)?.not_after)).chain(of_path).min()
}

/// What an operator should know about these files, in sentences.
pub(crate) fn warnings(
    chain: &[CertificateDer<'_>],
    nodes: &Authorities,
    users: &Authorities,
    now: UnixTime,
) -> Vec<String> {
    let mut own = chain.iter().filter_map(|it| Fields::parse(it));
    let ending = own.next().filter(|leaf| expires_soon(leaf, now)).map(|leaf| {
        format!(
            "expires at {}: replace it (`kvctl certs renew`); no restart is needed",
            moment(leaf.not_after)
        )
    });
    let of_leaf = fault(chain, nodes, now).into_iter().chain(ending);
    let authorities = own
        .map(|it| ("--tls-cert", it))
        .chain(nodes.newest().map(|it| ("--tls-ca", it)))
        .chain(users.newest().map(|it| ("--tls-client-ca", it)));
    let of_authorities = authorities.filter_map(|(flag, authority)| {
        let period = period_problem(&authority, now);
        let period = period.map(|it| format!("{it}, as does all that it has signed: replace or remove it"));
        let problem = period.or_else(|| key_problem(&authority))?;
        Some(format!("the authority {:?} in {flag} {problem}", authority.common_name().unwrap_or_default()))
    });
    of_leaf.map(|problem| format!("this server's certificate {problem}")).chain(of_authorities).collect()
}

fn period_problem(fields: &Fields<'_>, now: UnixTime) -> Option<String> {
    if now < fields.not_before {
        Some(format!("becomes valid only at {}", moment(fields.not_before)))
    } else if now > fields.not_after {
        Some(format!("counts as expired since {}", moment(fields.not_after)))
    } else {
        expires_soon(fields, now).then(|| format!("expires at {}", moment(fields.not_after)))
    }
}

fn expires_soon(fields: &Fields<'_>, now: UnixTime) -> bool {
    (now.as_secs()..now.as_secs() + EXPIRY_NOTICE).contains(&fields.not_after.as_secs())
}
