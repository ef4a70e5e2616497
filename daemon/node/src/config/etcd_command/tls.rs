//! The certificates and rules of the client ports and of the peer port.

use std::path::{Path, PathBuf};

use quorumkv_secure::{Ciphers, Mode, PortPolicy, Security, Settings};

use super::error::{CommandError, ensure, invalid};
use super::given::Given;

/// One of the two sets of flags for TLS.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Side {
    Client,
    Peer,
}

impl Side {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Peer => "peer",
        }
    }

    /// This side's form of a flag for clients.
    pub(super) fn flag(self, name: &str) -> String {
        match self {
            Self::Client => name.to_owned(),
            Self::Peer => format!("peer-{name}"),
        }
    }

    /// In etcd, an authority alone makes certificates mandatory.
    pub(super) fn requires_certificate(self, given: &Given) -> bool {
        given.is_on(&self.flag("client-cert-auth")) || given.text(&self.flag("trusted-ca-file")).is_some()
    }

    /// The flags that narrow the accepted certificates: by common name, by host, and by revocation.
    fn restrictions(self) -> [String; 3] {
        ["cert-allowed-cn", "cert-allowed-hostname", "crl-file"].map(|flag| format!("{}-{flag}", self.name()))
    }

    /// The given flags that ask for certificates, or narrow the accepted ones.
    pub(super) fn demands(self, given: &Given) -> impl Iterator<Item = String> {
        let required = Some(self.flag("client-cert-auth")).filter(|flag| given.is_on(flag));
        required
            .into_iter()
            .chain(self.restrictions().into_iter().filter(|flag| !given.items(flag).is_empty()))
    }

    /// The security of this side's `https` URLs, on top of `base`. `dir` is etcd's data directory.
    pub(super) fn security(
        self,
        given: &Given,
        dir: &Path,
        base: Settings,
    ) -> Result<Security, CommandError> {
        let identity = self.pair(given, "cert-file", "key-file")?;
        let (is_self_signed, auto) = (identity.is_none(), self.flag("auto-tls"));
        ensure(
            !is_self_signed || given.is_on(&auto),
            &self.flag("cert-file"),
            format!("https needs it, or --{auto}"),
        )?;
        let folder = dir.join("fixtures").join(self.name());
        let (cert, key) = identity.unwrap_or_else(|| (folder.join("cert.pem"), folder.join("key.pem")));
        let (is_for_nodes, requires_certificate) = (self == Self::Peer, self.requires_certificate(given));
        let authority = self.flag("trusted-ca-file");
        ensure(
            !(is_for_nodes && is_self_signed && requires_certificate),
            &auto,
            format!(
                "its certificates prove nothing: leave out --peer-client-cert-auth and --{authority}, or give --peer-cert-file"
            ),
        )?;
        let [names, hosts, revocations] = self.restrictions();
        for flag in self.demands(given) {
            ensure(requires_certificate, &flag, format!("it keeps nobody out without --{authority}"))?;
            let has_blank = given.items(&flag).iter().any(|item| item.trim().is_empty());
            ensure(!has_blank, &flag, "it has an empty item: fill it in, or remove it")?;
        }
        ensure(
            given.text(&names).and(given.text(&hosts)).is_none(),
            &names,
            format!("it excludes --{hosts}"),
        )?;
        let policy = PortPolicy {
            is_for_nodes,
            requires_certificate,
            common_names: given.items(&names),
            hosts: given.list(&hosts),
            checks_source: !given.is_on("peer-skip-client-san-verification")
                && !given.is_on("experimental-peer-skip-client-san-verification"),
            client_identity: self
                .pair(given, "client-cert-file", "client-key-file")?
                .filter(|_| is_for_nodes),
            is_self_signed,
            ciphers: ciphers(given)?,
        };
        let (ca, client_ca) =
            if is_for_nodes { (given.path(&authority), None) } else { (None, given.path(&authority)) };
        let settings = Settings {
            tls: Mode::Require,
            cert: Some(cert),
            key: Some(key),
            ca,
            client_ca,
            revocations: given.path(&revocations),
            ..base
        };
        Ok(Security::with_policy(settings, policy))
    }

    /// The security with which a member dials `https` while it listens only on `http`. As in etcd, one
    /// without a certificate presents none, and trusts its authority or else those of the machine.
    pub(super) fn dialing(given: &Given, dir: &Path) -> Result<Security, CommandError> {
        if Self::Peer.has_identity(given) {
            return Self::Peer.security(given, dir, Settings::default());
        }
        let settings =
            Settings { tls: Mode::Require, ca: given.path("peer-trusted-ca-file"), ..Settings::default() };
        let policy = PortPolicy { is_for_nodes: true, ciphers: ciphers(given)?, ..PortPolicy::default() };
        Ok(Security::with_policy(settings, policy))
    }

    pub(super) fn has_identity(self, given: &Given) -> bool {
        given.text(&self.flag("cert-file")).is_some() || given.is_on(&self.flag("auto-tls"))
    }

    fn pair(self, given: &Given, cert: &str, key: &str) -> Result<Option<(PathBuf, PathBuf)>, CommandError> {
        let (cert, key) = (self.flag(cert), self.flag(key));
        let is_pair = given.text(&cert).is_some() == given.text(&key).is_some();
        ensure(is_pair, &cert, format!("it must be given together with --{key}"))?;
        Ok(given.path(&cert).zip(given.path(&key)))
    }
}

pub(super) fn ciphers(given: &Given) -> Result<Ciphers, CommandError> {
    let has_tls12 = given.text("tls-min-version") != Some("TLS1.3");
    let has_tls13 = given.text("tls-max-version") != Some("TLS1.2");
    let names = given.list("cipher-suites");
    ensure(has_tls12 || has_tls13, "tls-min-version", "it is above --tls-max-version")?;
    ensure(has_tls12 || names.is_empty(), "cipher-suites", "the suites of TLS 1.3 cannot be chosen")?;
    Ciphers::select(&names, has_tls12, has_tls13).map_err(|error| invalid("cipher-suites", error))
}
