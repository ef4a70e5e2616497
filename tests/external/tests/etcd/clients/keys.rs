//! `etcdctl` on keys, watches and leases, and `make-mirror`.

use anyhow::{Context, Result, ensure};

use super::{Etcdctl, on_etcd, on_kvd};

#[tokio::test(flavor = "multi_thread")]
async fn etcdctl_uses_keys_watches_and_leases() -> Result<()> {
    let all = async |etcdctl: &Etcdctl| {
        keys(etcdctl).await?;
        transactions(etcdctl).await?;
        watches(etcdctl).await?;
        leases(etcdctl).await
    };
    on_etcd(all).await.context("etcd")?;
    on_kvd(async |etcdctl, _| all(etcdctl).await).await
}

#[tokio::test(flavor = "multi_thread")]
async fn etcdctl_mirrors_etcd_to_kvd_and_kvd_to_etcd() -> Result<()> {
    on_kvd(async |kvd, _| {
        on_etcd(async |etcd| {
            mirror(etcd, kvd, "in/").await?;
            mirror(kvd, etcd, "out/").await
        })
        .await
    })
    .await
}

async fn keys(etcdctl: &Etcdctl) -> Result<()> {
    let first = etcdctl.revision("put k/a 3").await?;
    for (line, expected) in [
        ("put k/b 1", "OK"),
        ("put k/c 2", "OK"),
        ("put k/a 4 --prev-kv", "OK k/a 3"),
        ("get k/a", "k/a 4"),
        ("get k/absent", ""),
        ("get k/a k/c", "k/a 4 k/b 1"),
        ("get k/b --from-key --keys-only", "k/b k/c"),
        ("get k/ --prefix --limit=2 --sort-by=VALUE --order=DESCEND", "k/a 4 k/c 2"),
        ("get k/ --prefix --sort-by=MODIFY --print-value-only", "1 2 4"),
        (&format!("get k/ --prefix --rev={first}"), "k/a 3"),
        ("del k/b --prev-kv", "1 k/b 1"),
        ("del k/b", "0"),
        ("del k/ --prefix", "2"),
    ] {
        etcdctl.prints(line, expected).await?;
    }
    let last = etcdctl.revision("put k/a 5").await?;
    etcdctl.prints(&format!("compaction --physical {last}"), &format!("compacted revision {last}")).await?;
    for (line, reason) in [
        (&*format!("get k/a --rev={first}"), "required revision has been compacted"),
        (&format!("watch k/a --rev={first}"), "required revision has been compacted"),
        (&format!("compaction {last}"), "required revision has been compacted"),
        ("get k/a --rev=1000000", "required revision is a future revision"),
        ("put k/absent --ignore-value", "key not found"),
        ("put k/a 1 --lease=1234", "requested lease not found"),
    ] {
        etcdctl.fails(line, reason).await?;
    }
    Ok(())
}

async fn transactions(etcdctl: &Etcdctl) -> Result<()> {
    let revision = etcdctl.revision("put t old").await?;
    let swap =
        format!("mod(\"t\") = \"{revision}\"\nvalue(\"t\") = \"old\"\n\nput t new\nget t\n\nget t\n\n");
    for expected in ["SUCCESS OK t new", "FAILURE t new"] {
        let printed = etcdctl.feed("txn", &swap).await?;
        ensure!(printed == expected, "{printed}");
    }
    Ok(())
}

async fn watches(etcdctl: &Etcdctl) -> Result<()> {
    let start = etcdctl.revision("put w/a 1").await?;
    let mut watch = etcdctl.start(&format!("watch w/ --prefix --prev-kv --rev={start}"))?;
    let mut printed = watch.read(3).await?;
    for line in ["put other 1", "put w/a 2", "del w/a"] {
        etcdctl.run(line).await?;
    }
    printed = format!("{printed}, {}, {}", watch.read(5).await?, watch.read(4).await?);
    ensure!(printed == "PUT w/a 1, PUT w/a 1 w/a 2, DELETE w/a 2 w/a", "{printed}");
    Ok(())
}

async fn leases(etcdctl: &Etcdctl) -> Result<()> {
    let id = grant(etcdctl, 600).await?;
    etcdctl.prints(&format!("put l/held 1 --lease={id}"), "OK").await?;
    etcdctl.prints("lease list", &format!("found 1 leases {id}")).await?;
    etcdctl
        .prints(&format!("lease keep-alive --once {id}"), &format!("lease {id} keepalived with TTL(600)"))
        .await?;
    let printed = etcdctl.run(&format!("lease timetolive --keys {id}")).await?;
    ensure!(
        printed.contains("with TTL(600s), remaining(") && printed.ends_with("keys([l/held])"),
        "{printed}"
    );
    etcdctl.prints(&format!("lease revoke {id}"), &format!("lease {id} revoked")).await?;
    etcdctl.prints("get l/held", "").await?;
    etcdctl.prints(&format!("lease timetolive {id}"), &format!("lease {id} already expired")).await?;
    etcdctl.fails(&format!("lease revoke {id}"), "requested lease not found").await?;

    let id = grant(etcdctl, 5).await?;
    let mut renewing = etcdctl.start(&format!("lease keep-alive {id}"))?;
    etcdctl.prints(&format!("put l/expiring 1 --lease={id}"), "OK").await?;
    // It renews every third of the TTL, so the fifth renewal comes after the first TTL has passed.
    let printed = renewing.read(5).await?;
    ensure!(printed.matches("keepalived with TTL(5)").count() == 5, "{printed}");
    etcdctl.prints("get l/expiring", "l/expiring 1").await?;
    drop(renewing);
    etcdctl.eventually_prints("get l/expiring", "").await
}

/// Returns the id, in hexadecimal.
async fn grant(etcdctl: &Etcdctl, ttl: u32) -> Result<String> {
    let printed = etcdctl.run(&format!("lease grant {ttl}")).await?;
    let id = printed
        .strip_prefix("lease ")
        .and_then(|rest| rest.strip_suffix(&format!(" granted with TTL({ttl}s)")));
    Ok(id.with_context(|| printed.clone())?.to_owned())
}

async fn mirror(source: &Etcdctl, destination: &Etcdctl, prefix: &str) -> Result<()> {
    let list = format!("get --prefix {prefix}");
    source.feed("txn", &format!("\nput {prefix}a 1\nput {prefix}b 2\n\n\n")).await?;
    let _mirror = source.start(&format!("make-mirror --prefix={prefix} {}", destination.urls[0]))?;
    destination.eventually_prints(&list, &format!("{prefix}a 1 {prefix}b 2")).await?;
    source.run(&format!("put {prefix}c 3")).await?;
    source.feed("txn", &format!("\ndel {prefix}a\nput {prefix}b 4\n\n\n")).await?;
    destination.eventually_prints(&list, &format!("{prefix}b 4 {prefix}c 3")).await
}
