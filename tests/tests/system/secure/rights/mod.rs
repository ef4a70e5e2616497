//! The enforcement of users and rights by real nodes (docs/design/access.md#enforcement-in-kvd).

mod cases;
mod connection;
mod lifecycle;
mod matrix;
mod mutants;
mod users;

use anyhow::{Context, Result};
use quorumkv_tests::cluster::Cluster;
use quorumkv_tests::zookeeper::ZooKeeper;

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_cluster_serves_exactly_what_is_granted() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let cluster = Cluster::builder().secure().spares(1).start(&zookeeper).await?;
    let leader = cluster.leader().await?;
    let follower = (leader + 1) % 3;
    matrix::every_request_against_every_right(&cluster, &[leader, follower]).await?;
    cases::rights_change_under_a_connection(&cluster, follower).await.context("changing rights")?;
    cases::a_forwarded_write_is_checked(&cluster, follower).await.context("forwarding")?;
    cases::a_removed_user_loses_its_connections(&cluster, follower).await.context("removal")?;
    cases::a_watch_needs_its_right_throughout(&cluster, follower).await.context("watches")?;
    cases::prefixes_are_exact(&cluster, follower).await.context("prefixes")?;
    cases::a_snapshot_belongs_to_its_user(&cluster, follower).await.context("snapshots")?;
    cases::a_backup_has_the_users_of_its_snapshot(&cluster, follower).await.context("backups")?;
    cases::the_keys_of_a_lease_need_their_right(&cluster, follower).await.context("leases")?;
    cases::a_used_request_id_reads_nothing(&cluster, follower).await.context("request ids")?;
    cases::a_node_is_no_user(&cluster, follower).await?;
    cases::a_client_is_no_forwarder(&cluster, leader).await?;
    cases::the_state_gives_admins_no_password(&cluster, follower).await?;
    cases::an_empty_node_is_not_ready(&cluster, 3).await?;
    cluster.end_without(&[]).await
}
