//! The commands that kvd prints for users of etcd, run with etcdctl and curl.

use std::process::Command;

use anyhow::{Result, ensure};
use quorumkv_tests::dev::{Dev, Ports, paste, run_kvctl};

#[tokio::test(flavor = "multi_thread")]
async fn the_lines_of_kvd_dev_and_the_advice_of_refusals_work() -> Result<()> {
    let (ports, place) = (Ports::reserve()?, tempfile::tempdir()?);
    let [base_port, keeper_port] = ports.flags();
    let dev = Dev::start(&[base_port, keeper_port, format!("--etcd-port={}", ports.etcd(0))])?;
    dev.until_begun().await?;
    let printed = dev.printed();
    let lines = printed.lines().filter(|line| line.starts_with("  etcdctl ") || line.starts_with("  curl "));
    let lines: Vec<&str> = lines.collect();
    let expected = ["OK\n", "greeting\nhello\n", " 3.6.0 ", r#"{"header":{"#, r#""value":"aGVsbG8=""#];
    ensure!(lines.len() == expected.len(), "{printed}");
    for (line, expected) in lines.into_iter().zip(expected) {
        let output = String::from_utf8(paste(line)?.stdout)?;
        ensure!(output.contains(expected), "{line}: {output}");
    }

    let file = place.path().join("backup").display().to_string();
    for (arguments, advice) in [
        (&["snapshot", "save", &file][..], "use `kvctl backup FILE`"),
        (&["member", "add", "new", "--peer-urls=http://127.0.0.1:1"], "use `kvctl member add HOST:PORT`"),
    ] {
        let endpoint = format!("--endpoints=127.0.0.1:{}", ports.etcd(0));
        let refused = Command::new("etcdctl").arg(endpoint).args(arguments).output()?;
        let complaint = String::from_utf8(refused.stderr)?;
        ensure!(!refused.status.success() && complaint.contains(advice), "{arguments:?}: {complaint}");
    }
    let backup = run_kvctl(&ports, &["backup", &file]).await?;
    ensure!(backup.status.success(), "{backup:?}");
    dev.interrupt().await?;
    Ok(())
}
