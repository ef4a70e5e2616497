//! Decides whether a connection that claims to come from a node does (docs/design/security.md#nodes).

use quorumkv_mutants::mutant;
use quorumkv_secure::{Caller, Certificate, Mode};
use thiserror::Error;

/// The evidence of a connection that claims to come from a node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Claim<'a> {
    pub(crate) is_tls: bool,
    pub(crate) caller: &'a Caller,
    /// The address in its credentials.
    pub(crate) address: Option<&'a str>,
    /// The configured and the registered address of the member that it claims to be. An unknown node has none:
    /// it may be new, or removed.
    pub(crate) member_addresses: &'a [String],
}

/// How a node was admitted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    /// Its certificate proves its claim.
    Proven,
    /// It has no TLS, and neither mode requires a proof.
    Unproven,
}

/// Why a connection does not count as a node's. Only the holder of a node's certificate learns an address.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub(crate) enum NotANode {
    #[error(
        "with --tls require or --login require, a node has to prove itself by its certificate: start every node with --secure DIR, or use allow until all have one"
    )]
    Plain,
    #[error(
        "only nodes may connect in this role, and no certificate was presented: start the node with --secure DIR"
    )]
    NoCertificate,
    #[error(
        "only nodes may connect in this role, and the certificate is not a node's: it has to be signed by --tls-ca, and to fit --tls-node-names"
    )]
    ClientCertificate,
    #[error(
        "only nodes may connect in this role, and none of the certificate's hosts {hosts:?} fits --tls-node-names: list it there, or issue a certificate that names the node's host"
    )]
    Unlisted { hosts: Vec<String> },
    #[error(
        "the node's address is {address}, but its certificate names only {hosts}: give it the certificate of its host, or correct its address"
    )]
    OtherHost { address: String, hosts: String },
    #[error(
        "that member is at {addresses}, but the certificate names only {hosts}: a member that has moved is accepted when its new address is known"
    )]
    OtherMember { addresses: String, hosts: String },
}

/// The one rule for the peers and forwarders of all servers.
///
/// `--login require` asks for a certificate as well, because a stranger could otherwise avoid the login by
/// claiming to be a node.
pub(crate) fn admit(claim: Claim<'_>, tls: Mode, login: Mode) -> Result<Admission, NotANode> {
    if !claim.is_tls {
        return match (tls, mutant!(LoginAvoidedAsNode => Mode::Off, else login)) {
            (Mode::Off | Mode::Allow, Mode::Off | Mode::Allow) => Ok(Admission::Unproven),
            (Mode::Require, _) | (_, Mode::Require) => Err(NotANode::Plain),
        };
    }
    mutant!(ClientCertificateMakesNode => if claim.caller.user().is_some() { return Ok(Admission::Proven) });
    let certificate = match claim.caller {
        Caller::Anonymous => return Err(NotANode::NoCertificate),
        Caller::User(_) => return Err(NotANode::ClientCertificate),
        Caller::Unlisted(certificate) => {
            return Err(NotANode::Unlisted { hosts: certificate.hosts().to_vec() });
        }
        Caller::Node(certificate) => certificate,
    };
    let hosts = || certificate.hosts().join(", ");
    if let Some(address) = claim.address.filter(|address| !names(certificate, address)) {
        // The address is the other side's text, and goes into the log.
        return Err(NotANode::OtherHost { address: address.escape_debug().to_string(), hosts: hosts() });
    }
    let known = mutant!(MemberHostUnchecked => &[], else claim.member_addresses);
    if !known.is_empty() && !known.iter().any(|address| names(certificate, address)) {
        return Err(NotANode::OtherMember { addresses: known.join(" or "), hosts: hosts() });
    }
    Ok(Admission::Proven)
}

fn names(certificate: &Certificate, address: &str) -> bool {
    quorumkv_connect::split(address).is_ok_and(|(host, _)| certificate.names_host(host))
}
