//! The keys of `zoo.cfg` that change who may do what, or how the server answers, and that no flag corresponds to. Each is
//! met by keeperd's own settings, or ends the start.

use std::path::{Path, PathBuf};

use quorumkv_secure::{Mode, Settings};

use super::ConfigError;
use super::properties::Properties;

const PROVIDERS: &str = "org.apache.zookeeper.server.auth.";

/// Whether the demand of a key is met, and otherwise what its value has to be.
type Demand = (bool, &'static str);

/// Removes the keys whose demands are met. Those that are left change nothing that clients could notice.
pub(super) fn check(
    properties: &mut Properties,
    security: &Settings,
    data_dir: Option<&Path>,
) -> Result<(), ConfigError> {
    let all = properties.clone();
    // Unless it is told otherwise, ZooKeeper's TLS port requires a certificate.
    let default = find(&all, "secureClientPort").filter(|_| find(&all, "ssl.clientAuth").is_none());
    let default = default.map(|_| ("ssl.clientAuth", "need"));
    for (name, value) in all.iter().map(|(name, value)| (name.as_str(), value.as_str())).chain(default) {
        let key = name.strip_prefix("zookeeper.").unwrap_or(name);
        let demand = login_demand(key, value, &all, security)
            .or_else(|| tls_demand(key, value, &all, security))
            .or_else(|| behaviour_demand(key, value, &all, data_dir));
        match demand {
            Some((true, _)) => drop(properties.remove(name)),
            Some((false, expected)) => {
                // The message goes to the log.
                let value = if key.ends_with("Password") { "set" } else { value };
                return Err(ConfigError::Value { name: name.to_owned(), value: value.to_owned(), expected });
            }
            None => {}
        }
    }
    Ok(())
}

/// The scheme in which a required login has to be made, if ZooKeeper would accept only one of keeperd's two.
pub(super) fn login_scheme(all: &Properties) -> Option<&'static str> {
    if is_on(all, "sessionRequireClientSASLAuth") {
        return Some("sasl");
    }
    let schemes = enforced_schemes(all)?;
    ["sasl", "x509"].into_iter().find(|only| schemes.split(',').all(|scheme| scheme.trim() == *only))
}

/// The value of `enforce.auth.schemes`, if ZooKeeper would use it.
fn enforced_schemes(all: &Properties) -> Option<&str> {
    let is_used = is_on(all, "enforce.auth.enabled") && !is_on(all, "sessionRequireClientSASLAuth");
    find(all, "enforce.auth.schemes").filter(|_| is_used)
}

fn find<'a>(all: &'a Properties, key: &str) -> Option<&'a str> {
    all.get(key).or_else(|| all.get(&format!("zookeeper.{key}"))).map(String::as_str)
}

fn is_on(all: &Properties, key: &str) -> bool {
    find(all, key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// The demands on logins and rights.
fn login_demand(key: &str, value: &str, all: &Properties, security: &Settings) -> Option<Demand> {
    let is = |word: &str| value.eq_ignore_ascii_case(word);
    let (is_off, requires_login) = (!is("true"), security.login == Mode::Require);
    let is_admin = |name: &str| security.admins.iter().any(|admin| admin == name);
    let offers = |scheme: &str| match scheme.trim() {
        "sasl" => security.users.is_some(),
        "x509" => security.client_ca.is_some(),
        _ => false,
    };
    Some(match key {
        "sessionRequireClientSASLAuth" => (
            is_off || (requires_login && offers("sasl")),
            "false, unless keeperd has --login require and --users",
        ),
        "enforce.auth.enabled" => (is_off || requires_login, "false, unless keeperd has --login require"),
        "enforce.auth.schemes" => (
            enforced_schemes(all).is_none_or(|schemes| schemes.split(',').all(offers)),
            "sasl with --users, x509 with --tls-client-ca, or both, because keeperd has no other logins",
        ),
        "java.security.auth.login.config" => {
            (security.login != Mode::Off, "unset, unless keeperd has --login and --users")
        }
        "kerberos.removeHostFromPrincipal" | "kerberos.removeRealmFromPrincipal" => {
            (is_off, "false, because keeperd has no Kerberos")
        }
        "security.auth_to_local" => (false, "unset, because keeperd has no Kerberos"),
        "letAnySaslUserDoX" => (false, "unset, because only keeperd's --admins pass the ACLs of others"),
        "SASLAuthenticationProvider.superPassword" => (
            offers("sasl") && is_admin("super"),
            "unset, unless keeperd has the user super in --users and in --admins",
        ),
        "allowSaslFailedClients" => (is_off, "false, because keeperd closes a connection whose login fails"),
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
        "audit.enable" => (is_off || security.audit_log.is_some(), "false, unless keeperd has --audit-log"),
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

/// The demands on TLS.
fn tls_demand(key: &str, value: &str, all: &Properties, security: &Settings) -> Option<Demand> {
    let is = |word: &str| value.eq_ignore_ascii_case(word);
    let (is_off, has_tls) = (!is("true"), security.tls != Mode::Off);
    let requires_login = security.login == Mode::Require;
    Some(match key {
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
        "ssl.protocol" | "ssl.quorum.protocol" => (
            !is("TLSv1.3") || find(all, &key.replace("protocol", "enabledProtocols")).is_some(),
            "unset, because keeperd always accepts TLS 1.2 and 1.3",
        ),
        "ssl.authProvider" => (value == "x509", "x509, because a certificate gives no other identity"),
        "ssl.context.supplier.class" | "ssl.quorum.context.supplier.class" => {
            (false, "unset, because keeperd trusts the authorities of its own flags")
        }
        "ssl.clientHostnameVerification" => {
            (is_off, "false, because keeperd does not compare a client's certificate with its host")
        }
        "metricsProvider.httpsPort" => (false, "unset, because keeperd's metrics are at --admin-port"),
        _ => return None,
    })
}

/// The demands on znodes, sessions, quorums and the data directory.
fn behaviour_demand(key: &str, value: &str, all: &Properties, data_dir: Option<&Path>) -> Option<Demand> {
    let is = |word: &str| value.eq_ignore_ascii_case(word);
    let is_off = !is("true");
    Some(match key {
        "extendedTypesEnabled" => (!is_off, "true, because keeperd always has TTL znodes"),
        "enforceQuota" => (is_off, "false, because keeperd counts quotas, but refuses no request for them"),
        "leaderServes" => (!is("no"), "yes, because every keeper serves clients"),
        "emulate353TTLNodes" => (is_off, "false, because keeperd lacks the TTL znodes of ZooKeeper 3.5.3"),
        "znode.container.maxNeverUsedIntervalMs" => {
            (value == "0", "0, because keeperd deletes no container that has never had a child")
        }
        _ if key == "oraclePath" || key.starts_with("group.") || key.starts_with("weight.") => {
            (false, "unset, because keeperd's quorum is a majority of the voters")
        }
        "localSessionsEnabled" => (
            is_off || is_on(all, "localSessionsUpgradingEnabled"),
            "false, unless localSessionsUpgradingEnabled is true, because every session of keeperd may own znodes",
        ),
        "db.autocreate" => {
            (!is_off, "true, because an empty keeper asks the others, and needs no file `initialize`")
        }
        "datadir.autocreate" => {
            (!is_off || data_dir.is_none_or(Path::is_dir), "true, because the data directory does not exist")
        }
        _ => return None,
    })
}
