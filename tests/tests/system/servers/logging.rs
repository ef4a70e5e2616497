//! A reader of stdout and stderr that has stopped reading.

use std::io::{BufRead, BufReader, PipeReader, PipeWriter, Write};

use anyhow::{Context, Result, ensure};
use quorumkv_tests::server::{PROGRAMS, Server};
use rustix::fs::{OFlags, fcntl_setfl};

/// A pipe on which the next write blocks.
fn full_pipe() -> Result<(PipeReader, PipeWriter)> {
    let (reader, mut writer) = std::io::pipe()?;
    fcntl_setfl(&writer, OFlags::NONBLOCK)?;
    for size in [4096, 1] {
        while writer.write(&vec![b'\n'; size]).is_ok() {}
    }
    fcntl_setfl(&writer, OFlags::empty())?;
    Ok((reader, writer))
}

async fn serves_and_exits_with_full_pipes(program: &str) -> Result<()> {
    let mut server = Server::prepare(program)?;
    let ((_unread_out, stdout), (_unread_err, stderr)) = (full_pipe()?, full_pipe()?);
    let stderr_again = stderr.try_clone()?;
    server.start(|command| _ = command.stdout(stdout).stderr(stderr)).await?;
    ensure!(server.stop().await?.success(), "{program} stops in good order");
    server.spawn(0o022, |command| _ = command.arg("--no-such-flag").stderr(stderr_again))?;
    ensure!(server.wait_exit().await?.code() == Some(2), "{program} refuses the flag");
    Ok(())
}

#[test]
fn a_server_serves_and_exits_while_nobody_reads_its_output() -> Result<()> {
    // Each exit waits for the deadline of the flush, so the servers run side by side.
    let runs = PROGRAMS.map(|program| {
        std::thread::spawn(move || {
            tokio::runtime::Runtime::new()?.block_on(serves_and_exits_with_full_pipes(program))
        })
    });
    runs.into_iter().try_for_each(|run| run.join().expect("no panic"))
}

#[tokio::test]
async fn dropped_lines_are_counted_and_reported_when_stderr_drains() -> Result<()> {
    for program in PROGRAMS {
        let mut server = Server::prepare(program)?;
        let (reader, stderr) = full_pipe()?;
        // Each unknown variable gets a warning with its name. Together they exceed the queue.
        let prefix = program.to_uppercase();
        let unknown = (0..13).map(|n| (format!("{prefix}_{n}{}", "X".repeat(100_000)), "1"));
        server.start(|command| _ = command.arg("--log-format=json").envs(unknown).stderr(stderr)).await?;
        let dropped = server.metric(&format!("{program}_dropped_log_lines_total")).await?;
        ensure!(dropped >= 1.0, "{program} has dropped {dropped} lines");

        let lines = std::thread::spawn(|| BufReader::new(reader).lines().collect::<Result<Vec<_>, _>>());
        ensure!(server.stop().await?.success());
        let (mut reported, mut has_last_words) = (0.0, false);
        for line in lines.join().expect("no panic")?.iter().filter(|line| !line.is_empty()) {
            let event: serde_json::Value = serde_json::from_str(line)?;
            let message = event["fields"]["message"].as_str().context("a message")?;
            if let Some(rest) = message.strip_prefix("dropped ") {
                reported += rest.split(' ').next().context("a number")?.parse::<f64>()?;
            }
            has_last_words |= message.contains("SIGTERM");
        }
        ensure!(reported >= dropped, "{program} reports {reported} of {dropped} dropped lines");
        ensure!(has_last_words, "{program} logs why it stops");
    }
    Ok(())
}

#[test]
fn a_result_that_cannot_be_written_is_a_failure() -> Result<()> {
    let commands = PROGRAMS.map(|program| (program, "--help"));
    for (program, argument) in commands.into_iter().chain([("brokerd", "compose")]) {
        let (server, file) = (Server::prepare(program)?, tempfile::tempfile()?);
        // No file may grow, as on a full disk.
        let mut shell = std::process::Command::new("sh");
        shell
            .args(["-c", "trap '' XFSZ; ulimit -f 0; exec \"$0\" \"$1\""])
            .arg(server.binary())
            .arg(argument);
        let output = shell.stdout(file).output()?;
        let reason = String::from_utf8(output.stderr)?;
        ensure!(
            output.status.code() == Some(1) && reason.contains("cannot write to stdout"),
            "{program}: {reason}"
        );
    }
    Ok(())
}
