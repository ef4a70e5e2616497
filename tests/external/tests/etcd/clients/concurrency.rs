//! `etcdctl lock` and `etcdctl elect` with contention. kvd's leader is killed while the contenders wait.

use std::fs;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

use super::etcdctl::Running;
use super::{Etcdctl, on_etcd, on_kvd};

const CONTENDERS: usize = 4;

#[tokio::test(flavor = "multi_thread")]
async fn etcdctl_lock_admits_one_holder_at_a_time_in_order() -> Result<()> {
    on_etcd(async |etcdctl| lock(etcdctl, None).await).await.context("etcd")?;
    on_kvd(async |etcdctl, cluster| lock(etcdctl, Some(cluster)).await).await
}

#[tokio::test(flavor = "multi_thread")]
async fn etcdctl_elect_hands_over_when_the_leader_resigns() -> Result<()> {
    on_etcd(async |etcdctl| elect(etcdctl, None).await).await.context("etcd")?;
    on_kvd(async |etcdctl, cluster| elect(etcdctl, Some(cluster)).await).await
}

async fn lock(etcdctl: &Etcdctl, cluster: Option<&Cluster>) -> Result<()> {
    let log = tempfile::NamedTempFile::new()?;
    let mut holder = etcdctl.start("lock --ttl=60 mutex")?;
    let key = holder.read(1).await?;
    ensure!(key.starts_with("mutex/"), "{key}");
    let (mut contenders, mut expected) = (Vec::new(), String::new());
    for i in 0..CONTENDERS {
        let script = format!("echo enter {i} >>\"$0\"; sleep 0.1; echo leave {i} >>\"$0\"");
        contenders.push(Running::start(
            etcdctl.command("lock --ttl=60 mutex -- sh -c").arg(script).arg(log.path()),
        )?);
        expected += &format!("enter {i}\nleave {i}\n");
        wait_for_keys(etcdctl, "mutex/", i + 2).await?;
    }
    restart_leader(cluster).await?;
    ensure!(fs::read_to_string(&log)?.is_empty(), "a contender has entered while the lock was held");
    holder.interrupt().await?;
    for contender in contenders {
        contender.succeed().await?;
    }
    let found = fs::read_to_string(&log)?;
    ensure!(found == expected, "{found}");
    etcdctl.prints("get --prefix mutex/", "").await
}

async fn elect(etcdctl: &Etcdctl, cluster: Option<&Cluster>) -> Result<()> {
    let mut first = etcdctl.start("elect office first")?;
    let elected = first.read(2).await?;
    ensure!(elected.starts_with("office/") && elected.ends_with(" first"), "{elected}");
    let (mut second, mut observer) =
        (etcdctl.start("elect office second")?, etcdctl.start("elect --listen office")?);
    ensure!(observer.read(2).await? == elected, "the observer sees another leader than {elected}");
    wait_for_keys(etcdctl, "office/", 2).await?;
    restart_leader(cluster).await?;
    first.interrupt().await?;
    let elected = second.read(2).await?;
    ensure!(elected.ends_with(" second"), "{elected}");
    ensure!(observer.read(2).await? == elected, "the observer sees another leader than {elected}");
    second.interrupt().await?;
    etcdctl.prints("get --prefix office/", "").await
}

async fn wait_for_keys(etcdctl: &Etcdctl, prefix: &str, count: usize) -> Result<()> {
    let waiting = async || {
        let found = etcdctl.json(&format!("get --prefix {prefix}")).await?;
        ensure!(found["count"] == count, "{found}");
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, "the contenders wait", waiting).await?)
}

async fn restart_leader(cluster: Option<&Cluster>) -> Result<()> {
    let Some(cluster) = cluster else { return Ok(()) };
    let leader = cluster.leader().await?;
    cluster.kill(leader)?;
    cluster.leader().await?;
    cluster.start_node(leader)?;
    cluster.wait_ready().await
}
