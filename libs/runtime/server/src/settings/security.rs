//! The flags for TLS, logins and the audit log.

use std::path::PathBuf;

use clap::Args;
use quorumkv_secure::{Mode, Settings, ZooKeeperSettings};
use serde::Deserialize;

use super::{SettingError, listed};

/// The security settings of every server, as users write them. Each wins over the folder of `--secure`.
#[derive(Args, Deserialize, Clone, Debug, Default)]
#[command(next_help_heading = "Security options")]
#[serde(rename_all = "kebab-case", default)]
pub struct SecurityFlags {
    /// This host's folder from `kvctl certs init`; requires TLS and logins, and supplies the files below
    #[arg(long, value_name = "DIR")]
    pub secure: Option<PathBuf>,
    /// TLS on all ports: off, allow (also plain, while switching over) or require [default: require if there is
    /// a certificate, else off]
    #[arg(long, value_name = "MODE")]
    pub tls: Option<Mode>,
    /// Logins: off, allow (also anonymous clients, while switching over) or require [default: require with
    /// --secure or --users, else off]
    #[arg(long, value_name = "MODE")]
    pub login: Option<Mode>,
    /// PEM file with this server's certificate chain [default: cert.pem of --secure]
    #[arg(long, value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// PEM file with the certificate's private key [default: key.pem of --secure]
    #[arg(long, value_name = "FILE")]
    pub tls_key: Option<PathBuf>,
    /// PEM file with the authorities that sign the certificates of nodes [default: ca.pem of --secure]
    #[arg(long, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// PEM file with the authorities that sign the certificates of clients [default: client-ca.pem of --secure]
    #[arg(long, value_name = "FILE")]
    pub tls_client_ca: Option<PathBuf>,
    /// File with revocation lists, or with the revoked certificates [default: revoked.pem of --secure, if it exists]
    #[arg(long, value_name = "FILE")]
    pub tls_crl: Option<PathBuf>,
    /// Hosts that may be nodes, such as kv*.example.com; needed if --tls-ca signs other certificates too
    /// [default: any]
    #[arg(long, value_name = "PATTERN,…")]
    #[serde(deserialize_with = "listed")]
    pub tls_node_names: Option<String>,
    /// File of users, one per line: "NAME" "PASSWORD", or a SCRAM verifier in place of the password
    #[arg(long, value_name = "FILE")]
    pub users: Option<PathBuf>,
    /// Users who may do everything [default: admin]
    #[arg(long, value_name = "NAME,…")]
    #[serde(deserialize_with = "listed")]
    pub admins: Option<String>,
    /// File to which logins, refusals and changes of rights are appended, as JSON lines [default: none]
    #[arg(long, value_name = "FILE")]
    pub audit_log: Option<PathBuf>,
    /// TLS to ZooKeeper: off, allow or require [default: as --tls]
    #[arg(long, value_name = "MODE")]
    pub zookeeper_tls: Option<Mode>,
    /// PEM file with the authorities that sign ZooKeeper's certificates [default: --tls-ca]
    #[arg(long, value_name = "FILE")]
    pub zookeeper_ca: Option<PathBuf>,
    /// File with the secret of the cluster's identity in ZooKeeper [default: zookeeper.secret of --secure]
    #[arg(long, value_name = "FILE")]
    pub zookeeper_secret_file: Option<PathBuf>,
    /// Who may use the cluster's znodes [default: ours with --login require and a secret, else open]
    #[arg(long, value_name = "ACL")]
    pub zookeeper_acl: Option<ZnodeAcl>,
}

/// Who may use the cluster's znodes.
#[derive(clap::ValueEnum, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub enum ZnodeAcl {
    /// Anyone
    Open,
    /// Only those who have the secret
    Ours,
}

impl SecurityFlags {
    /// Checks the flags, and applies the defaults. It reads no file.
    ///
    /// # Errors
    /// A flag lacks another that it needs.
    pub fn settings(&self) -> Result<Settings, SettingError> {
        let flags = self.clone();
        let folder = flags.secure.as_deref().map(Settings::from_folder).unwrap_or_default();
        let implied = |is_given: bool| if is_given { Mode::Require } else { Mode::Off };
        let (cert, key) = (flags.tls_cert.or(folder.cert), flags.tls_key.or(folder.key));
        let (ca, client_ca) = (flags.tls_ca.or(folder.ca), flags.tls_client_ca.or(folder.client_ca));
        let tls = flags.tls.unwrap_or(implied(cert.is_some()));
        let login = flags.login.unwrap_or(implied(flags.secure.is_some() || flags.users.is_some()));
        let secret_file = flags.zookeeper_secret_file.or(folder.zookeeper.secret_file);
        let is_private = flags
            .zookeeper_acl
            .map_or(login == Mode::Require && secret_file.is_some(), |acl| acl == ZnodeAcl::Ours);
        let rules = [
            ("tls-cert", cert.is_some(), "--tls-key", key.is_some()),
            ("tls-key", key.is_some(), "--tls-cert", cert.is_some()),
            ("tls", tls != Mode::Off, "--secure, or --tls-cert and --tls-key", cert.is_some()),
            ("tls-ca", ca.is_some(), "--tls-cert and --tls-key", cert.is_some()),
            ("tls-client-ca", client_ca.is_some(), "--tls-cert and --tls-key", cert.is_some()),
            ("tls-crl", flags.tls_crl.is_some(), "--tls-cert and --tls-key", cert.is_some()),
            ("zookeeper-acl ours", is_private, "--secure or --zookeeper-secret-file", secret_file.is_some()),
        ];
        if let Some(&(given, _, missing, _)) = rules.iter().find(|(_, applies, _, holds)| *applies && !holds)
        {
            return Err(SettingError::Missing { given, missing });
        }
        let zookeeper_tls =
            flags.zookeeper_tls.unwrap_or(tls.max(implied(tls == Mode::Off && flags.zookeeper_ca.is_some())));
        Ok(Settings {
            tls,
            login,
            cert,
            key,
            ca,
            client_ca,
            may_lack_revocations: flags.tls_crl.is_none() && folder.may_lack_revocations,
            revocations: flags.tls_crl.or(folder.revocations),
            node_names: names(flags.tls_node_names.as_deref().unwrap_or_default()),
            users: flags.users,
            admins: names(flags.admins.as_deref().unwrap_or("admin")),
            audit_log: flags.audit_log,
            zookeeper: ZooKeeperSettings {
                tls: zookeeper_tls,
                ca: flags.zookeeper_ca,
                secret_file,
                is_private,
            },
        })
    }
}

fn names(list: &str) -> Vec<String> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;
    use crate::settings::{CommonFlags, Profile};

    fn check(line: &str) -> Result<Settings, String> {
        let profile = Profile { name: "x", port: 1, max_connections: 1, insecure_reason: "it is open" };
        let matches = CommonFlags::augment_args(clap::Command::new("x"))
            .get_matches_from(format!("x {line}").split_whitespace());
        let common = profile.check(&CommonFlags::from_arg_matches(&matches).unwrap());
        common.map(|common| common.security.settings().clone()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_folder_closes_a_server_and_flags_win_over_it() {
        assert_eq!(check("--secure d --host 0.0.0.0"), Ok(Settings::from_folder("d".as_ref())));
        let switching =
            check("--secure d --tls allow --login allow --tls-ca other.pem --admins a,b").unwrap();
        assert_eq!(
            (switching.tls, switching.login, switching.zookeeper.tls),
            (Mode::Allow, Mode::Allow, Mode::Allow)
        );
        assert_eq!(
            (switching.ca, switching.admins),
            (Some("other.pem".into()), vec!["a".into(), "b".into()])
        );
        assert!(!switching.zookeeper.is_private, "nodes without the secret may still be running");
    }

    #[test]
    fn a_file_that_is_given_is_not_silently_unused() {
        assert_eq!(check("--tls-cert c --tls-key k").unwrap().tls, Mode::Require);
        assert_eq!(check("--users u").unwrap().login, Mode::Require);
        assert_eq!(check("--zookeeper-ca c").unwrap().zookeeper.tls, Mode::Require);
        for line in [
            "--tls allow",
            "--tls-cert c",
            "--tls-key k",
            "--tls-ca c",
            "--tls-client-ca c",
            "--tls-crl c",
            "--zookeeper-acl ours",
        ] {
            assert!(check(line).unwrap_err().contains("requires"), "{line}");
        }
    }

    #[test]
    fn an_address_beyond_loopback_needs_both_modes_and_the_refusal_names_what_is_missing() {
        for (line, missing) in [
            ("--host 0.0.0.0", "add --secure DIR"),
            ("--admin-host 0.0.0.0", "--admin-host 0.0.0.0 can be reached"),
            ("--host 0.0.0.0 --secure d --tls allow", "--tls is not require"),
            ("--host 0.0.0.0 --secure d --login allow", "--login is not require"),
        ] {
            let refusal = check(line).unwrap_err();
            assert!(refusal.contains(missing) && refusal.contains("--insecure"), "{refusal}");
        }
    }
}
