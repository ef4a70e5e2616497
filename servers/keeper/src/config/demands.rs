//! The keys of `zoo.cfg` that change who may do what, or how the server answers, and that no flag corresponds to. Each is
//! met by keeperd's own settings, or ends the start.

use std::path::PathBuf;

use quorumkv_secure::{Mode, Settings};

use super::ConfigError;
use super::properties::Properties;

const PROVIDERS: &str = "org.apache.zookeeper.server.auth.";

/// Removes the keys whose demands are met. Those that are left change nothing that clients could notice.
pub(super) fn check(properties: &mut Properties, security: &Settings) -> Result<(), ConfigError> {
    let all = properties.clone();
    let find = |key: &str| all.get(key).or_else(|| all.get(&format!("zookeeper.{key}"))).map(String::as_str);
    // Unless it is told otherwise, ZooKeeper's TLS port requires a certificate.
    let default = find("secureClientPort").filter(|_| find("ssl.clientAuth").is_none());
    let default = default.map(|_| ("ssl.clientAuth", "need"));
    for (name, value) in all.iter().map(|(name, value)| (name.as_str(), value.as_str())).chain(default) {
        let key = name.strip_prefix("zookeeper.").unwrap_or(name);
        match demand(key, value, security) {
            Some((true, _)) => drop(properties.remove(name)),
            Some((false, expected)) => {
                return Err(ConfigError::Value { name: name.to_owned(), value: value.to_owned(), expected });
            }
            None => {}
        }
    }
    Ok(())
}

/// Whether the demand of a key is met, and otherwise what its value has to be.
fn demand(key: &str, value: &str, security: &Settings) -> Option<(bool, &'static str)> {
    let is = |word: &str| value.eq_ignore_ascii_case(word);
    let (is_off, has_tls) = (!is("true"), security.tls != Mode::Off);
    let requires_login = security.login == Mode::Require;
    let is_admin = |name: &str| security.admins.iter().any(|admin| admin == name);
    Some(match key {
        "sessionRequireClientSASLAuth" | "enforce.auth.enabled" => {
            (is_off || requires_login, "false, unless keeperd has --login require")
        }
        "allowSaslFailedClients" => (is_off, "false, because keeperd closes a connection whose login fails"),
        "sslQuorum"
        | "quorum.auth.enableSasl"
        | "quorum.auth.serverRequireSasl"
        | "quorum.auth.learnerRequireSasl" => (
            is_off || (security.tls == Mode::Require && security.ca.is_some()),
            "false, unless keeperd has --secure, and no other --tls than require",
        ),
        "portUnification" | "client.portUnification" => {
            (is_off || has_tls, "false, unless keeperd has --secure or --tls allow")
        }
        "ssl.clientAuth" if !is("need") => (
            security.client_ca.is_none(),
            "need, because keeperd's secure port requires a certificate when it has --tls-client-ca or --secure",
        ),
        "ssl.clientAuth" => (
            security.cert.is_none() || security.client_ca.is_some() || requires_login,
            "none or want, unless keeperd has --tls-client-ca or --login require",
        ),
        "ssl.crl" | "ssl.ocsp" | "ssl.quorum.crl" | "ssl.quorum.ocsp" => {
            let is_listed = |file: &PathBuf| !security.may_lack_revocations || file.exists();
            (
                is_off || security.revocations.as_ref().is_some_and(is_listed),
                "false, unless keeperd has --tls-crl",
            )
        }
        "ssl.enabledProtocols" | "ssl.quorum.enabledProtocols" => {
            (value.contains("TLSv1.2"), "unset, because keeperd always accepts TLS 1.2 and 1.3")
        }
        "ssl.ciphersuites" | "ssl.quorum.ciphersuites" => {
            (false, "unset, because keeperd always offers the AEAD suites with forward secrecy")
        }
        "extendedTypesEnabled" => (!is_off, "true, because keeperd always has TTL znodes"),
        "X509AuthenticationProvider.superUser" => (
            value.split(',').filter_map(|part| part.trim().strip_prefix("CN=")).any(is_admin),
            "a subject whose common name is among keeperd's --admins",
        ),
        _ if key == "superUser" || key.starts_with("superUser.") => {
            (security.login != Mode::Off && is_admin(value), "one of keeperd's --admins, with --login")
        }
        "DigestAuthenticationProvider.enabled" => (!is_off, "true, because keeperd always accepts digests"),
        "DigestAuthenticationProvider.digestAlg" => {
            (is("SHA1") || is("SHA-1"), "SHA1, with which keeperd computes all digests")
        }
        "skipACL" => (
            value != "yes",
            "no, because keeperd always checks ACLs: --super-digest names a user who passes them",
        ),
        "enforceQuota" => (is_off, "false, because keeperd counts quotas, but refuses no request for them"),
        "audit.enable" => (is_off || security.audit_log.is_some(), "false, unless keeperd has --audit-log"),
        "leaderServes" => (!is("no"), "yes, because every keeper serves clients"),
        "emulate353TTLNodes" => (is_off, "false, because keeperd lacks the TTL znodes of ZooKeeper 3.5.3"),
        "znode.container.maxNeverUsedIntervalMs" => {
            (value == "0", "0, because keeperd deletes no container that has never had a child")
        }
        _ if key == "oraclePath" || key.starts_with("group.") || key.starts_with("weight.") => {
            (false, "unset, because keeperd's quorum is a majority of the voters")
        }
        _ if key.starts_with("authProvider.") => match value.strip_prefix(PROVIDERS) {
            Some("SASLAuthenticationProvider") => {
                (security.login != Mode::Off, "unset, unless keeperd has --login and --users")
            }
            name => (
                name.is_some_and(|name| ["X509", "Digest", "IP"].iter().any(|it| name.starts_with(it))),
                "unset, because keeperd has only the schemes digest, ip, sasl and x509",
            ),
        },
        _ => return None,
    })
}
