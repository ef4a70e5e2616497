//! Each deliberate bug in the checks of kvd is found by one of the cases.

use anyhow::{Result, bail, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use quorumkv_tests::cluster::{Cluster, ClusterBuilder};
use quorumkv_tests::zookeeper::ZooKeeper;

use super::{cases, lifecycle};

/// How many clusters run at a time.
const CLUSTERS: usize = 4;

/// Each bug, and the failure that shows it. Any other failure proves nothing.
const MUTANTS: [(&str, &str); 13] = [
    ("rights-kept-from-login", "a grant is not in force at once"),
    ("remade-user-keeps-login", "a removed user still reads"),
    ("empty-state-has-no-users", "a node trusts a stale state"),
    ("stored-password-of-admin", "a stored password proves an administrator"),
    ("node-may-read-keys", "a node's certificate reads keys"),
    ("client-may-send-as", "a client names a user"),
    ("forwarded-user-dropped", "a write outside the prefix"),
    ("unproven-forwarder-believed", "an unproven forwarder changes users"),
    ("listed-lease-unchecked", "the keys of a foreign lease are listed"),
    ("snapshot-of-another-user", "another user reads the snapshot"),
    ("replayed-gets-unchecked", "a used request id has the wrong reads"),
    ("watch-unchecked", "a wider watch starts"),
    ("watch-outlives-right", "an event follows the revocation"),
];

#[tokio::test(flavor = "multi_thread")]
async fn deliberate_bugs_in_the_checks_are_found() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let searches = stream::iter(MUTANTS).map(|(mutant, failure)| search(&zookeeper, mutant, failure));
    searches.buffer_unordered(CLUSTERS).try_collect().await
}

async fn search(zookeeper: &ZooKeeper, mutant: &str, failure: &str) -> Result<()> {
    let cluster = builder(mutant).start(zookeeper).await?;
    let Err(error) = case(&cluster, mutant).await else { bail!("{mutant} is not found") };
    ensure!(error.to_string().starts_with(failure), "{mutant} has failed in another way: {error:#}");
    Ok(cluster.end().await?)
}

fn builder(mutant: &str) -> ClusterBuilder {
    let builder = Cluster::builder().secure().nodes(1).root(format!("/{mutant}")).mutant(mutant);
    match mutant {
        "empty-state-has-no-users" => builder.nodes(3).arg("--tls=allow").arg("--login=allow"),
        "forwarded-user-dropped" => builder.nodes(3),
        "unproven-forwarder-believed" => builder.arg("--tls=allow").arg("--login=allow"),
        _ => builder,
    }
}

async fn case(cluster: &Cluster, mutant: &str) -> Result<()> {
    match mutant {
        "rights-kept-from-login" => cases::rights_change_under_a_connection(cluster, 0).await,
        "remade-user-keeps-login" => cases::a_removed_user_loses_its_connections(cluster, 0).await,
        "empty-state-has-no-users" => lifecycle::a_stale_node_refuses_strangers(cluster).await,
        "stored-password-of-admin" => cases::the_state_gives_admins_no_password(cluster, 0).await,
        "node-may-read-keys" => cases::a_node_is_no_user(cluster, 0).await,
        "client-may-send-as" => cases::a_client_is_no_forwarder(cluster, 0).await,
        "forwarded-user-dropped" => {
            cases::a_forwarded_write_is_checked(cluster, (cluster.leader().await? + 1) % 3).await
        }
        "unproven-forwarder-believed" => {
            cases::strangers_keep_their_rights_but_change_no_users(cluster, 0).await
        }
        "listed-lease-unchecked" => cases::the_keys_of_a_lease_need_their_right(cluster, 0).await,
        "snapshot-of-another-user" => cases::a_snapshot_belongs_to_its_user(cluster, 0).await,
        "replayed-gets-unchecked" => cases::a_used_request_id_reads_nothing(cluster, 0).await,
        "watch-unchecked" | "watch-outlives-right" => {
            cases::a_watch_needs_its_right_throughout(cluster, 0).await
        }
        _ => unreachable!("{mutant} has no case"),
    }
}
