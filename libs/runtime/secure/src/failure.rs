//! Turns a failure of TLS into one sentence that says what to do.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use thiserror::Error;
use tokio_rustls::rustls::pki_types::UnixTime;
use tokio_rustls::rustls::{
    AlertDescription, CertificateError, Error as RustlsError, OtherError, PeerIncompatible,
};

/// Why a TLS connection has failed. It travels inside an [`io::Error`].
#[derive(Clone, Debug, Error)]
#[error("{message}")]
pub struct TlsFailure {
    /// The kind of the failure.
    pub kind: FailureKind,
    message: String,
}

/// The kinds of [`TlsFailure`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailureKind {
    /// The other side does not speak TLS.
    NotTls,
    /// This side does not accept the other's certificate.
    Untrusted,
    /// The other side does not accept this side's certificate.
    Rejected,
    /// Anything else.
    Other,
}

/// The part that this process has in a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Side {
    Client,
    Server,
}

impl TlsFailure {
    /// The failure inside `error`, if it is one of TLS.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }

    pub(crate) fn new(kind: FailureKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    pub(crate) fn error(kind: FailureKind, message: impl Into<String>) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, Self::new(kind, message))
    }
}

/// What is wrong with a certificate, and the remedy, as the predicate of a sentence.
#[derive(Debug, Error)]
#[error("{0}")]
struct Unusable(String);

/// A problem for which rustls has no variant.
pub(crate) fn unusable(predicate: impl Into<String>) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(Unusable(predicate.into()))))
}

/// An alert has no text. So if a client knows of a `flaw` in its certificate, it gives that for a rejection.
pub(crate) fn blame(error: io::Error, flaw: Option<&str>) -> io::Error {
    match (TlsFailure::of(&error).map(|failure| failure.kind), flaw) {
        (Some(kind @ FailureKind::Rejected), Some(flaw)) => {
            TlsFailure::error(kind, format!("the server rejects our certificate, as it {flaw}"))
        }
        _ => error,
    }
}

/// Explains an error of rustls, and leaves others as they are.
pub(crate) fn explain(error: io::Error, side: Side) -> io::Error {
    let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<RustlsError>()) else {
        return error;
    };
    let other = if side == Side::Client { "server" } else { "client" };
    let (kind, message) = match cause {
        RustlsError::InvalidCertificate(problem) => {
            (FailureKind::Untrusted, format!("the {other}'s certificate {}", distrust(problem, side)))
        }
        RustlsError::AlertReceived(AlertDescription::HandshakeFailure) => (
            FailureKind::Other,
            format!(
                "the {other} ended the TLS connection with the alert HandshakeFailure: it shares no cipher or kind of \
                 key with us, or misses a certificate; see its log"
            ),
        ),
        RustlsError::PeerIncompatible(PeerIncompatible::NoSignatureSchemesInCommon) => (
            FailureKind::Other,
            format!(
                "the {other} cannot verify signatures by our kind of key: use a key of ECDSA P-256 or RSA"
            ),
        ),
        RustlsError::AlertReceived(alert) => match rejection(*alert, side) {
            Some(advice) => (FailureKind::Rejected, format!("the {other} {advice}")),
            None => {
                (FailureKind::Other, format!("the {other} ended the TLS connection with the alert {alert:?}"))
            }
        },
        RustlsError::InvalidMessage(_) if side == Side::Server => {
            (FailureKind::NotTls, "the client does not speak TLS".to_owned())
        }
        RustlsError::PeerIncompatible(reason) => {
            (FailureKind::Other, format!("the {other} is incompatible ({reason:?}): it needs TLS 1.2 or 1.3"))
        }
        cause => (FailureKind::Other, format!("TLS failed: {cause}")),
    };
    TlsFailure::error(kind, message)
}

pub(crate) fn distrust(problem: &CertificateError, side: Side) -> String {
    match problem {
        CertificateError::UnknownIssuer | CertificateError::BadSignature if side == Side::Client => {
            "is not signed by a trusted authority: use the ca.pem of its cluster (--secure or --tls-ca)"
                .to_owned()
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is signed by neither --tls-client-ca nor --tls-ca: issue it one with `kvctl certs`".to_owned()
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names = presented.join(", ").escape_debug().to_string();
            let names = if names.is_empty() { "no host" } else { &names };
            let expected = expected.to_str();
            format!(
                "names {names}, not {expected}: connect by one of its names, or issue one that has {expected}"
            )
        }
        CertificateError::ExpiredContext { time, not_after } => format!(
            "or its authority expired at {}, and this machine's clock says {}: run `kvctl certs renew`, or correct the clock",
            moment(*not_after),
            moment(*time)
        ),
        CertificateError::NotValidYetContext { time, not_before } => format!(
            "or its authority is valid from {}, and this machine's clock says {}: correct the clock",
            moment(*not_before),
            moment(*time)
        ),
        CertificateError::Revoked => "is revoked".to_owned(),
        CertificateError::ApplicationVerificationFailure => {
            "has none of the common names or hosts that are allowed on this port".to_owned()
        }
        CertificateError::InvalidPurpose => {
            "is not for this purpose: a client's needs the extended key usage clientAuth, a server's serverAuth, and \
             a node's both"
                .to_owned()
        }
        CertificateError::Other(OtherError(cause)) if cause.is::<Unusable>() => cause.to_string(),
        problem => format!("is invalid: {problem}"),
    }
}

fn rejection(alert: AlertDescription, side: Side) -> Option<String> {
    let flag = if side == Side::Client { "--tls-client-ca (for a node, its --tls-ca)" } else { "CA file" };
    Some(match alert {
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            format!("does not trust the authority of our certificate: it must be in its {flag}")
        }
        AlertDescription::CertificateExpired => format!(
            "finds our certificate or its authority expired or not yet valid, and this machine's clock says {}: run `kvctl certs \
             renew`, or correct the clocks",
            humantime::format_rfc3339_seconds(SystemTime::now())
        ),
        AlertDescription::CertificateRequired => {
            "requires a certificate: give --secure, or --tls-cert and --tls-key".to_owned()
        }
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::CertificateRevoked => {
            format!(
                "rejects our certificate ({alert:?}): check its names and its purpose, and the other side's log"
            )
        }
        _ => return None,
    })
}

pub(crate) fn moment(time: UnixTime) -> impl std::fmt::Display {
    // The formatter fails after the year 9999, which a certificate cannot name either.
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(time.as_secs().min(253_402_300_799)))
}
