//! The files of `brokerd dev --secure`: certificates, the administrator's password, and settings for clients.

use std::path::{Path, PathBuf};
use std::{fs, io};

use quorumkv_files::LockedFile;
use quorumkv_secure::{ClientTls, Secret, certs};

use crate::server::client::Connector;

/// The paths of the files.
#[derive(Debug)]
pub(super) struct Credentials {
    /// The folder of all servers.
    pub(super) node: PathBuf,
    /// The file of `--users`.
    pub(super) users: PathBuf,
    admin: PathBuf,
    root: PathBuf,
}

impl Credentials {
    /// Creates the files in the cluster's directory. Certificates and the password of an earlier run are
    /// kept.
    pub(super) fn create(root: &Path) -> io::Result<Self> {
        let root = std::path::absolute(root)?;
        let certs::LocalFolders { node, admin } =
            certs::ensure_local(root.join("certs")).map_err(io::Error::other)?;
        let secret_file = root.join("admin.secret");
        if !secret_file.exists() {
            write_private(&secret_file, &format!("{}\n", Secret::generate().expose()))?;
        }
        let (secret, users) = (Secret::read(&secret_file).map_err(io::Error::other)?, root.join("users.txt"));
        write_private(&users, &format!("\"admin\" \"{}\"\n", secret.expose().replace('"', "\"\"")))?;
        // Kafka's Java client wants the key and the certificate in one file.
        let both = fs::read_to_string(admin.join("key.pem"))? + &fs::read_to_string(admin.join("cert.pem"))?;
        write_private(&root.join("admin.pem"), &both)?;
        let (folder, directory) = (admin.display(), root.display());
        let librdkafka = format!(
            "security.protocol=SSL\nssl.ca.location={folder}/ca.pem\nssl.certificate.location={folder}/cert.pem\n\
             ssl.key.location={folder}/key.pem\n"
        );
        let java = format!(
            "security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location={folder}/ca.pem\n\
             ssl.keystore.type=PEM\nssl.keystore.location={directory}/admin.pem\n"
        );
        write_private(&root.join("kcat.conf"), &librdkafka)?;
        write_private(&root.join("client.properties"), &java)?;
        Ok(Self { node, users, admin, root })
    }

    /// Connects as the administrator.
    pub(super) fn connector(&self) -> io::Result<Connector> {
        let tls = ClientTls::from_folder(&self.admin).map_err(io::Error::other)?;
        Ok(Connector::Client { tls: Some(tls), login: None })
    }

    /// The additional flags of kcat, and those of brokerd's subcommands.
    pub(super) fn flags(&self) -> (String, String) {
        (format!(" -F {}/kcat.conf", self.root.display()), format!(" --secure {}", self.admin.display()))
    }

    /// Tells how other clients log in.
    pub(super) fn instructions(&self) -> String {
        let (root, admin) = (self.root.display(), self.admin.display());
        format!(
            "Clients need TLS and a login. The authority is {admin}/ca.pem.
  Kafka's tools:      --command-config {root}/client.properties
  librdkafka:         the settings in {root}/kcat.conf
  SASL and consoles:  the user admin, with the password in {root}/admin.secret

"
        )
    }
}

fn write_private(path: &Path, text: &str) -> io::Result<()> {
    LockedFile::replace(path, text.as_bytes()).map(drop)
}
