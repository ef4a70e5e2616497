//! Decides whether a connection that claims to come from a node does (docs/design/security.md#nodes).

use std::net::IpAddr;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorumkv_mutants::mutant;
use quorumkv_secure::{Caller, Certificate, Mode, PortPolicy};
use thiserror::Error;
use tokio::net::lookup_host;

/// How many names of a certificate are resolved to find the address that its holder connects from.
const MAX_LOOKUPS: usize = 32;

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
    /// Its certificate proves its claim, or it has met the policy of the port.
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
    #[error(
        "this port is for members, and the certificate names {hosts:?}, but not {from}, from which it connects: clients use the client port, and a member behind NAT needs --peer-skip-client-san-verification here"
    )]
    OtherSource { from: IpAddr, hosts: Vec<String> },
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

/// The rule of etcd's peer port, for a connection `from` one address `to` another. The handshake has checked all
/// of the policy but the source.
pub(crate) async fn admit_by_policy(
    claim: Claim<'_>,
    policy: &PortPolicy,
    from: IpAddr,
    to: IpAddr,
) -> Result<Admission, NotANode> {
    let Some(certificate) = claim.caller.certificate().filter(|_| policy.checks_source) else {
        return Ok(Admission::Proven);
    };
    let (from, hosts) = (from.to_canonical(), certificate.hosts());
    let is_admitted = if hosts.is_empty() {
        // Where members connect with the certificate that they serve with, one without hosts is a client's.
        policy.client_identity.is_some() || !policy.common_names.is_empty()
    } else {
        // Only the stated address can tell which name a wildcard stands for.
        let stated = claim.address.filter(|address| names(certificate, address));
        let stated = stated.and_then(|address| Some(quorumkv_net::split(address).ok()?.0));
        from.is_loopback()
            || from == to.to_canonical()
            || certificate.names_host(&from.to_string())
            || any_resolves_to(stated.map(str::to_owned).into_iter().chain(hosts.to_vec()).collect(), from)
                .await
    };
    if is_admitted {
        Ok(Admission::Proven)
    } else {
        Err(NotANode::OtherSource { from, hosts: hosts.to_vec() })
    }
}

async fn any_resolves_to(mut hosts: Vec<String>, address: IpAddr) -> bool {
    hosts.retain(|host| !host.starts_with('*'));
    let mut lookups: FuturesUnordered<_> =
        hosts.into_iter().take(MAX_LOOKUPS).map(|host| lookup_host((host, 0))).collect();
    while let Some(found) = lookups.next().await {
        if found.into_iter().flatten().any(|found| found.ip() == address) {
            return true;
        }
    }
    false
}

fn names(certificate: &Certificate, address: &str) -> bool {
    quorumkv_net::split(address).is_ok_and(|(host, _)| certificate.names_host(host))
}
