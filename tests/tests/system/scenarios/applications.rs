//! What applications build on: the library's examples, its locks and elections, and the commands of kvctl.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorumkv_client::{Client, Election, Lock, LockError, Op, ReadPoint, Span, Txn};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, example_directory, kvctl_binary, wait_until};
use quorumkv_tests::command::run;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

/// Longer than a takeover on a loaded machine.
const TTL: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_run() -> Result<()> {
    let examples = [
        ("transfer", "alice has 75, bob has 125"),
        ("configuration", r#"reloaded {b"example/config/workers": b"8"}"#),
        ("discovery", "10.0.0.2:80 is down"),
        ("leader", "first was fenced off"),
    ];
    let directory = example_directory(&examples.map(|(name, _)| name))?;
    let cluster = Cluster::builder().start_with_zookeeper().await?;
    for (name, expected) in examples {
        let printed =
            run(std::process::Command::new(directory.join(name)).arg(cluster.endpoints().join(",")))?;
        ensure!(printed.contains(expected), "{name}:\n{printed}");
    }
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_passes_in_order_through_a_cancellation_and_a_takeover() -> Result<()> {
    let cluster = Cluster::builder().start_with_zookeeper().await?;
    let client = cluster.client();
    let session = client.session(TTL).await?;
    let _nested = Lock::acquire(&session, "lock/nested").await?;
    let first = Lock::acquire(&session, "lock").await?;
    for contender in [&session, &client.session(TTL).await?] {
        ensure!(Lock::try_acquire(contender, "lock").await?.is_none());
    }
    let mut waiters = Vec::new();
    for keys in 3..=5 {
        let session = client.session(TTL).await?;
        let own = session.clone();
        waiters.push((tokio::spawn(async move { Lock::acquire(&own, "lock").await }), session));
        wait_for_keys(&client, "lock/", keys).await?;
    }
    let [(cancelled, _alive), (revoked, revoked_session), (last, _)] =
        waiters.try_into().ok().context("three")?;
    cancelled.abort();
    client.revoke(revoked_session.lease()).await?;
    wait_for_keys(&client, "lock/", 3).await?;

    cluster.kill(cluster.leader().await?)?;
    let fenced = Txn::new().when([first.test()]).then([Op::put("guarded", "")]);
    ensure!(client.txn(fenced.clone()).await?.succeeded && !last.is_finished());
    let first_version = first.fencing_version();
    first.release().await?;
    let last = timeout(WAIT_TIMEOUT, last).await???;
    ensure!(last.fencing_version() > first_version && !client.txn(fenced).await?.succeeded);
    ensure!(timeout(WAIT_TIMEOUT, revoked).await??.is_err(), "a waiter without its key never acquires");

    client.delete(last.key().clone()).await?;
    ensure!(matches!(timeout(WAIT_TIMEOUT, last.lost()).await?, LockError::KeyDeleted));
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_keeps_its_place_when_it_proclaims() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).start_with_zookeeper().await?;
    let client = cluster.client();
    let election = Election::new(&client, "election");
    let mut observer = election.observe();
    ensure!(observer.next().await?.is_none());
    let first = election.campaign(&client.session(TTL).await?, "first").await?;
    let (rival, session) = (election.clone(), client.session(TTL).await?);
    let second = tokio::spawn(async move { rival.campaign(&session, "second").await });
    wait_for_keys(&client, "election/", 2).await?;

    first.proclaim("still first").await?;
    let leader = election.leader().await?.context("there is a leader")?;
    ensure!(leader.value == "still first" && leader.fencing_version == first.fencing_version(), "{leader:?}");
    first.resign().await?;
    drop(timeout(WAIT_TIMEOUT, second).await???);
    for expected in [Some("first"), Some("still first"), Some("second"), None] {
        let seen = timeout(WAIT_TIMEOUT, observer.next()).await??.map(|leader| leader.value);
        ensure!(seen == expected.map(Into::into), "{seen:?} instead of {expected:?}");
    }
    wait_for_keys(&client, "election/", 0).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn kvctl_uses_transactions_ranges_history_and_leases() -> Result<()> {
    let cluster = Cluster::builder().start_with_zookeeper().await?;
    let kvctl = async |arguments: &[&str], code| expect_exit(&cluster, arguments, code).await;
    let create = "if absent(--prefix k/) then put k/1 a; put k/2 b; put k/3 c";
    let created = kvctl(&["txn", create], 0).await?;
    kvctl(&["txn", create], 4).await?;
    ensure!(kvctl(&["get", "k/3", "none", "k/1", "--since", &created], 3).await? == "k/3\tc\nk/1\ta");
    ensure!(kvctl(&["scan", "k/", "--reverse", "--after", "k/3", "--limit", "1"], 0).await? == "k/2\tb");
    ensure!(kvctl(&["count", "--from", "k/2", "--to", "k/9"], 0).await? == "2");
    let paged = cluster.client().range(Span::prefix("k/")).reverse().page_size(1).fetch().await?;
    ensure!(paged.items.iter().map(|item| &item.value).eq(["c", "b", "a"]), "{paged:?}");

    kvctl(&["history", "k/1"], 4).await?;
    kvctl(&["history", "on", "--keep", "2h"], 0).await?;
    ensure!(kvctl(&["history", "status"], 0).await?.starts_with("on\t2h\t2048\t"));
    let (old, new) = (kvctl(&["put", "on", "old"], 0).await?, kvctl(&["put", "on", "new"], 0).await?);
    ensure!(kvctl(&["history", "--", "on"], 0).await? == format!("{new}\tput\ton\tnew\n{old}\tput\ton\told"));
    ensure!(kvctl(&["get", "on", "--at", &old], 0).await? == "old");
    ensure!(kvctl(&["get", "on", "--meta"], 0).await? == format!("on\t{new}\t{old}\t2\t-\tnew"));
    ensure!(kvctl(&["txn", "get on; del on"], 0).await?.ends_with("\non\tnew"));
    kvctl(&["history", "compact", &new], 0).await?;
    kvctl(&["get", "on", "--at", &old], 4).await?;

    let lease = kvctl(&["lease", "grant", "10min"], 0).await?;
    kvctl(&["put", "leased", "", "--lease", &lease], 0).await?;
    kvctl(&["put", "brief/1", "", "--ttl", "2s"], 0).await?;
    kvctl(&["lease", "keep-alive", "--once", &lease], 0).await?;
    ensure!(kvctl(&["lease", "list"], 0).await?.contains(&format!("{lease}\t600000\t")));
    ensure!(kvctl(&["lease", "show", &lease, "--keys"], 0).await?.ends_with("\nleased"));
    kvctl(&["lease", "revoke", &lease], 0).await?;
    kvctl(&["get", "leased"], 3).await?;
    kvctl(&["lease", "show", &lease], 3).await?;
    wait_for_keys(&cluster.client(), "brief/", 0).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn kvctl_watch_passes_any_value_to_its_command_and_ends_with_its_reader() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).start_with_zookeeper().await?;
    let client = cluster.client();
    let after = client.enable_history(Default::default()).await?.to_string();
    client.put("w/$(false)", "text").await?;
    client.put("w/large", vec![0; 1 << 20]).await?;
    client.delete("w/large").await?;
    let script = r#"echo ">$KVCTL_EVENT $KVCTL_KEY ${KVCTL_VALUE-unset} $(wc -c)""#;
    let arguments = ["watch", "--prefix", "w/", "--after", &after, "--count", "3", "--", "sh", "-c", script];
    let printed = expect_exit(&cluster, &arguments, 0).await?;
    let lines: Vec<_> = printed.lines().filter(|line| line.starts_with('>')).collect();
    ensure!(
        lines == [">put w/$(false) text 4", ">put w/large unset 1048576", ">delete w/large unset 0"],
        "{lines:?}"
    );

    let mut watch = Running::start(&cluster, &["watch", "idle", "--progress"])?;
    ensure!(watch.line().await?.ends_with("\tprogress"));
    drop(watch.stdout);
    ensure!(timeout(WAIT_TIMEOUT, watch.child.wait()).await??.success());
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn kvctl_lock_supervises_its_command() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).start_with_zookeeper().await?;
    let client = cluster.client();
    let script = "trap 'exit 42' TERM; echo $KVCTL_LOCK_KEY $KVCTL_FENCING_VERSION; sleep 600 & wait";
    let mut holder = Running::start(&cluster, &["lock", "l", "--ttl", "30s", "--", "sh", "-c", script])?;
    let line = holder.line().await?;
    let (key, version) = line.split_once(' ').context("two words")?;
    let item = client.get_at(key.to_owned(), ReadPoint::Quorum).await?.context("the key exists")?;
    ensure!(item.version.to_string() == version);
    expect_exit(&cluster, &["lock", "l", "--try", "--", "true"], 4).await?;
    holder.terminate()?;
    ensure!(holder.exit_code().await? == Some(42));
    expect_exit(&cluster, &["lock", "l", "--try", "--", "true"], 0).await?;

    let mut leader = Running::start(&cluster, &["elect", "e", "me", "--ttl", "30s"])?;
    leader.line().await?;
    ensure!(expect_exit(&cluster, &["elect", "e", "--observe", "--count", "1"], 0).await? == "me");
    leader.terminate()?;
    ensure!(leader.exit_code().await? == Some(0));
    wait_for_keys(&client, "e/", 0).await?;

    // Neither the command nor its child survives the loss of the cluster, although both ignore SIGTERM.
    let script = "trap '' TERM; echo started; sleep 600 & wait";
    let mut holder = Running::start(&cluster, &["lock", "l", "--ttl", "4s", "--", "sh", "-c", script])?;
    holder.line().await?;
    cluster.pause(0)?;
    ensure!(timeout(WAIT_TIMEOUT, holder.stdout.next_line()).await??.is_none());
    cluster.resume(0)?;
    ensure!(holder.exit_code().await? == Some(1));
    Ok(cluster.end().await?)
}

async fn wait_for_keys(client: &Client, prefix: &'static str, keys: u64) -> Result<()> {
    let has_them = async || {
        let count = client.range(Span::prefix(prefix)).count().await?;
        ensure!(count.keys == keys, "{count:?}");
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, &format!("{prefix} has {keys} keys"), has_them).await?)
}

/// Runs kvctl, checks its exit code, and returns its stdout without the last newline.
async fn expect_exit(cluster: &Cluster, arguments: &[&str], code: i32) -> Result<String> {
    let output = timeout(WAIT_TIMEOUT, cluster.kvctl(arguments)).await??;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(code), "{arguments:?}: {}: {stderr}", output.status);
    Ok(String::from_utf8(output.stdout)?.trim_end_matches('\n').to_owned())
}

/// A kvctl in the background.
struct Running {
    child: Child,
    stdout: Lines<BufReader<ChildStdout>>,
}

impl Running {
    fn start(cluster: &Cluster, arguments: &[&str]) -> Result<Self> {
        let mut command = Command::new(kvctl_binary()?);
        command.env("KVCTL_ENDPOINTS", cluster.endpoints().join(",")).args(arguments).kill_on_drop(true);
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        Ok(Self { stdout: BufReader::new(child.stdout.take().context("stdout is piped")?).lines(), child })
    }

    async fn line(&mut self) -> Result<String> {
        timeout(WAIT_TIMEOUT, self.stdout.next_line()).await??.context("kvctl has closed its stdout")
    }

    fn terminate(&self) -> Result<()> {
        let pid = self.child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)).context("kvctl runs")?;
        Ok(kill_process(pid, Signal::TERM)?)
    }

    async fn exit_code(&mut self) -> Result<Option<i32>> {
        Ok(timeout(WAIT_TIMEOUT, self.child.wait()).await??.code())
    }
}
