//! Changes users and roles as the administrator.

use anyhow::{Result, ensure};
use quorumkv_client::Client;
use quorumkv_protocol::access::{Edit, Grant, Hidden, Record, Role, RowKey, Scope, User};
use quorumkv_protocol::command::Command;
use quorumkv_protocol::transaction::Step;
use quorumkv_protocol::{LeaseId, Version};
use quorumkv_secure::scram::Verifier;
use quorumkv_secure::{ClientTls, Secret, Trust};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

use super::connection::{Connection, command, transaction};

/// A role with these rights on prefixes.
pub(super) fn role(name: &str, read: &[&'static str], write: &[&'static str]) -> Role {
    let grant =
        |prefix: &'static str, read| Grant { scope: Scope::Prefix(prefix.into()), read, write: !read };
    let reads = read.iter().map(|prefix| grant(prefix, true));
    Role { grants: reads.chain(write.iter().map(|prefix| grant(prefix, false))).collect(), ..Role::new(name) }
}

pub(super) fn user(name: &str, roles: &[&str], secret: Option<&Secret>) -> Record {
    let verifier = secret.map(|secret| Hidden::new(Verifier::for_secret(secret).to_text()));
    Record::User(User {
        name: name.to_owned(),
        verifier,
        roles: roles.iter().map(|&role| role.to_owned()).collect(),
    })
}

/// Creates or replaces rows. It does not wait for any node but the leader.
pub(super) async fn set(cluster: &Cluster, records: impl IntoIterator<Item = Record>) -> Result<Version> {
    let admin = cluster.client();
    let table = admin.access().await?;
    let edits = records.into_iter().map(|record| Edit::put(table.version(&record.key()), record));
    Ok(admin.change_access(edits.collect()).await?)
}

/// Creates or replaces a role, and a user of the same name that has it.
pub(super) async fn grant(cluster: &Cluster, role: Role) -> Result<Version> {
    let user = user(&role.name, &[&role.name], None);
    set(cluster, [Record::Role(role), user]).await
}

pub(super) async fn remove_user(cluster: &Cluster, name: &str) -> Result<Version> {
    let (admin, key) = (cluster.client(), RowKey::User(name.to_owned()));
    let expected = admin.access().await?.version(&key);
    Ok(admin.change_access(vec![Edit::remove(expected, key)]).await?)
}

/// Waits until node `i` enforces a change.
pub(super) async fn wait_enforced(cluster: &Cluster, i: usize, change: Version) -> Result<()> {
    let admin = cluster.client();
    let enforces = async || -> Result<()> {
        ensure!(admin.security_status(cluster.endpoint(i)).await?.enforced >= change, "it lags");
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, "the node enforces the change", enforces).await?)
}

/// Grants a lease with one key.
pub(super) async fn lease(admin: &mut Connection, id: u64, key: &'static str) -> Result<LeaseId> {
    let lease = LeaseId::new(id);
    ensure!(admin.may(command(Command::Grant { lease, ttl_ms: 600_000 })).await?);
    let attach = Step::Put { key: key.into(), value: "v".into(), lease: Some(lease) };
    ensure!(admin.may(command(transaction([attach]))).await?);
    Ok(lease)
}

/// A client of node `i` that logs in with a password, and has no certificate.
pub(super) fn with_password(cluster: &Cluster, i: usize, name: &str, secret: &Secret) -> Result<Client> {
    let tls = ClientTls::new(Trust::Authority(cluster.certs().ca()), None)?;
    Ok(cluster.client_builder(&[i]).tls(tls).login(name, secret.clone()).connect()?)
}
