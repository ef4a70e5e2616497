//! The commands that kvd prints for users of etcd, run with etcdctl and curl.

use anyhow::{Result, ensure};
use quorumkv_tests::dev::{Dev, Ports, paste};

#[tokio::test(flavor = "multi_thread")]
async fn the_lines_of_kvd_dev_work() -> Result<()> {
    let ports = Ports::reserve()?;
    let [base_port, keeper_port] = ports.flags();
    let dev = Dev::start(&[base_port, keeper_port, format!("--etcd-port={}", ports.etcd(0))])?;
    dev.until_begun().await?;
    let printed = dev.printed();
    let lines = printed.lines().filter(|line| line.starts_with("  etcdctl ") || line.starts_with("  curl "));
    let lines: Vec<&str> = lines.collect();
    let expected = ["OK\n", "greeting\nhello\n", " 3.7.0 ", r#"{"header":{"#, r#""value":"aGVsbG8=""#];
    ensure!(lines.len() == expected.len(), "{printed}");
    for (line, expected) in lines.into_iter().zip(expected) {
        let output = String::from_utf8(paste(line)?.stdout)?;
        ensure!(output.contains(expected), "{line}: {output}");
    }
    dev.interrupt().await?;
    Ok(())
}
