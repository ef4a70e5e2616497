//! The page in a browser.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorumkv_tests::brokerd::goals::{match_of, play};
use quorumkv_tests::brokerd::{Cluster, WAIT_TIMEOUT};
use quorumkv_tests::command::KillOnDrop;
use quorumkv_tests::zookeeper::ReservedPort;
use serde_json::Value;
use tempfile::TempDir;

/// Chromium with one open page, inspected through its debugging port.
struct Browser {
    _process: KillOnDrop,
    port: ReservedPort,
    _profile: TempDir,
}

impl Browser {
    fn open(address: &str) -> Result<Self> {
        let (profile, port) = (tempfile::tempdir()?, ReservedPort::reserve()?);
        let mut chromium = Command::new("chromium");
        chromium.args(["--headless", "--no-sandbox", "--disable-gpu", "--no-first-run"]);
        chromium.arg(format!("--remote-debugging-port={}", port.port()));
        chromium.arg(format!("--user-data-dir={}", profile.path().display())).arg(address);
        let process = chromium.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let process = process.context("install Debian's package chromium")?;
        Ok(Self { _process: KillOnDrop(process), port, _profile: profile })
    }

    /// The address of the open page, and its title.
    fn shown(&self) -> Result<(String, String)> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port.port()))?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        write!(stream, "GET /json/list HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
        let (mut answer, mut piece) = (Vec::new(), [0; 4096]);
        // The connection stays open, so the response ends where the JSON list does.
        let pages: Value = loop {
            let read = stream.read(&mut piece)?;
            ensure!(read > 0, "an answer without an end");
            answer.extend_from_slice(&piece[..read]);
            let answer = String::from_utf8_lossy(&answer);
            if let Some(Ok(pages)) = answer.split_once("\r\n\r\n").map(|(_, body)| serde_json::from_str(body))
            {
                break pages;
            }
        };
        let page = pages.as_array().and_then(|pages| pages.iter().find(|page| page["type"] == "page"));
        let text = |name: &str| page.and_then(|page| page[name].as_str()).unwrap_or_default().to_owned();
        Ok((text("url"), text("title")))
    }

    /// Waits until it shows a page with this title, and returns its address.
    fn wait_for(&self, title: &str) -> Result<String> {
        let started = Instant::now();
        loop {
            let shown = self.shown();
            if let Ok((address, found)) = &shown
                && found.starts_with(title)
            {
                return Ok(address.clone());
            }
            ensure!(started.elapsed() < WAIT_TIMEOUT, "never seen: {title}, but {shown:?}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

#[test]
fn the_console_updates_live_and_fails_over_to_another_broker() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    match_of(&cluster, 0, 10)?;
    let browsers: Vec<Browser> = (0..3)
        .map(|at| Browser::open(&format!("{}/goals", cluster.page_address(at))))
        .collect::<Result<_>>()?;
    for (at, browser) in browsers.iter().enumerate() {
        ensure!(browser.wait_for("10 goals")?.starts_with(&cluster.page_address(at)));
    }
    play(&[&cluster.address(1)], 5, &["--first", "11"])?;
    for browser in &browsers {
        browser.wait_for("15 goals")?;
    }
    cluster.kill(0)?;
    play(&[&cluster.address(1)], 5, &["--first", "16"])?;
    for (at, browser) in browsers.iter().enumerate() {
        let address = browser.wait_for("20 goals")?;
        ensure!(address.ends_with("/goals"), "{address}");
        ensure!(address.starts_with(&cluster.page_address(at)) == (at != 0), "{address}");
    }
    Ok(())
}
