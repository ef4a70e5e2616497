//! `keeperd` as a process: its output, its log, and its exit codes.

use std::io::{BufRead, BufReader, Lines, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, ChildStderr, ChildStdout, Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};

fn keeperd(dir: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_keeperd"));
    command.env("KEEPERD_DATA_DIR", dir.join("data")).env("KEEPERD_PORT", "0");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// A running process, and the address that it printed.
struct Running {
    child: Child,
    address: String,
    printed: Lines<BufReader<ChildStdout>>,
}

impl Running {
    fn start(command: &mut Command) -> Self {
        let mut child = command.spawn().expect("started");
        let mut printed = BufReader::new(child.stdout.take().expect("piped")).lines();
        let address = address(&mut printed);
        Self { child, address, printed }
    }

    fn ask(&self, word: &str) -> String {
        let mut stream = TcpStream::connect(&self.address).expect("connected");
        stream.write_all(word.as_bytes()).expect("written");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("text");
        text
    }

    fn send(&self, signal: Signal) {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw).expect("a process");
        kill_process(pid, signal).expect("signalled");
    }

    /// Stops it with a signal. Returns its exit code and its log.
    fn end(mut self, signal: Signal) -> (Option<i32>, String) {
        self.send(signal);
        let mut log = String::new();
        let mut stderr: ChildStderr = self.child.stderr.take().expect("piped");
        stderr.read_to_string(&mut log).expect("text");
        (self.child.wait().expect("ended").code(), log)
    }
}

/// The address in the next line that it prints.
fn address(printed: &mut Lines<BufReader<ChildStdout>>) -> String {
    let line = printed.next().expect("a line").expect("text");
    let address = line.strip_prefix("listening on ").expect("an address");
    address.trim_end_matches(" for TLS").to_owned()
}

fn output(command: &mut Command) -> Output {
    command.output().expect("it exits")
}

/// The single error line on stderr.
fn error_line(output: &Output, code: i32) -> String {
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    let text = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<_> = text.lines().filter(|line| line.starts_with("keeperd: ")).collect();
    assert_eq!(lines.len(), 1, "{text}");
    lines[0].to_owned()
}

#[test]
fn signals_shut_it_down_gracefully() {
    for signal in [Signal::TERM, Signal::INT] {
        let dir = tempfile::tempdir().expect("a directory");
        let keeperd = Running::start(keeperd(dir.path()).args(["--4lw", "ruok"]));
        assert_eq!(keeperd.ask("ruok"), "imok");
        let (code, log) = keeperd.end(signal);
        assert_eq!(code, Some(0), "{log}");
        for event in ["recovered", "listening", "started", "stopping", "stopped"] {
            assert!(log.contains(event), "{event} is not in {log}");
        }
    }
}

#[test]
fn an_oversized_request_is_logged() {
    let dir = tempfile::tempdir().expect("a directory");
    let keeperd = Running::start(&mut keeperd(dir.path()));
    // The first header announces 2 MiB.
    for header in ["\0\x20\0\0", "GET "] {
        assert_eq!(keeperd.ask(header), "");
    }
    let (_, log) = keeperd.end(Signal::TERM);
    assert!(log.matches("exceeds --jute-maxbuffer").count() == 1 && log.contains("bytes=2097152"), "{log}");
}

#[test]
fn sighup_is_logged_and_ignored() {
    let dir = tempfile::tempdir().expect("a directory");
    // Other programs use this name for the level.
    let keeperd = Running::start(keeperd(dir.path()).args(["--4lw", "ruok", "--log", "warning"]));
    keeperd.send(Signal::HUP);
    assert_eq!(keeperd.ask("ruok"), "imok");
    let (code, log) = keeperd.end(Signal::TERM);
    assert_eq!(code, Some(0), "{log}");
    assert!(log.contains("ignoring SIGHUP") && !log.contains("started"), "{log}");
}

#[test]
fn variables_and_files_are_settings_too() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("keeperd.toml");
    std::fs::write(&file, "4lw = 'conf'\ntick-time = '3s'\nmax-client-cnxns = 5").expect("written");
    let mut command = keeperd(dir.path());
    command.env("KEEPERD_CONFIG", &file).env("KEEPERD_TICK_TIME", "4000").args(["--max-client-cnxns", "7"]);
    command.env("KEEPERD_HOST", "0.0.0.0").env("KEEPERD_INSECURE", "yes");
    // A relative path is reported as an absolute one.
    command.current_dir(dir.path()).args(["--data-dir", "here"]);
    let keeperd = Running::start(&mut command);
    let conf = keeperd.ask("conf");
    assert!(conf.contains("tickTime=4000\nmaxClientCnxns=7\n"), "{conf}");
    let here = dir.path().canonicalize().expect("a path").join("here");
    assert!(conf.contains(&format!("\ndataDir={}/snapshots\n", here.display())), "{conf}");
    assert_eq!(keeperd.end(Signal::TERM).0, Some(0));
}

#[test]
fn usage_errors_are_one_line_and_exit_code_2() {
    let dir = tempfile::tempdir().expect("a directory");
    let refused = |arguments: &[&str]| error_line(&output(keeperd(dir.path()).args(arguments)), 2);
    assert!(refused(&["--prot", "1"]).contains("--prot"));
    let soon = refused(&["--tick-time", "soon"]);
    assert!(soon.contains("--tick-time") && soon.contains("it is not a time"), "{soon}");
    assert!(refused(&["--host", "0.0.0.0"]).contains("--insecure"));
    assert!(refused(&["--log", "=="]).contains("is not a filter"));
    assert!(refused(&["--insecure=perhaps"]).contains("--insecure"));
    let no_certificate = ["--secure-port=0", "--tls-cert=missing.pem", "--tls-key=missing.pem"];
    assert!(error_line(&output(keeperd(dir.path()).args(no_certificate)), 1).contains("missing.pem"));
    assert!(
        !dir.path().join("data").exists(),
        "the directory was created before the settings were validated"
    );
}

#[test]
fn startup_failures_are_one_line_and_exit_code_1() {
    let dir = tempfile::tempdir().expect("a directory");
    let running = Running::start(&mut keeperd(dir.path()));
    assert!(error_line(&output(&mut keeperd(dir.path())), 1).contains("in use by another server"));
    let port = running.address.rsplit(':').next().expect("a port").to_owned();
    let other = tempfile::tempdir().expect("a directory");
    let mut command = keeperd(other.path());
    let busy = output(command.args(["--port", &port]));
    assert!(error_line(&busy, 1).contains("cannot listen on"), "{busy:?}");
    assert_eq!(
        busy.stderr.split(|&byte| byte == b'\n').count(),
        2,
        "a failed start is reported once: {busy:?}"
    );
    assert_eq!(running.end(Signal::TERM).0, Some(0));
}

#[test]
fn failed_handshakes_are_logged_with_a_rate_limit() {
    let dir = tempfile::tempdir().expect("a directory");
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let (certificate, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    std::fs::write(&certificate, issued.cert.pem()).expect("written");
    std::fs::write(&key, issued.signing_key.serialize_pem()).expect("written");
    let mut command = keeperd(dir.path());
    command
        .args(["--secure-port", "0", "--4lw", "mntr", "--tls-cert"])
        .arg(certificate)
        .arg("--tls-key")
        .arg(key);
    let mut running = Running::start(&mut command);
    let secure = address(&mut running.printed);
    let mut clients = Vec::new();
    for _ in 0..30 {
        let mut stream = TcpStream::connect(&secure).expect("connected");
        clients.push(stream.local_addr().expect("an address").to_string());
        stream.write_all(b"this is no TLS at all").expect("written");
        // Until the server has closed it.
        let _ = stream.read_to_end(&mut Vec::new());
    }
    let mntr = running.ask("mntr");
    assert!(mntr.contains("\nzk_unsuccessful_handshake\t30\n"), "{mntr}");
    assert!(mntr.contains("\nzk_outstanding_tls_handshake\t0\n"), "{mntr}");
    let (code, log) = running.end(Signal::TERM);
    assert_eq!(code, Some(0), "{log}");
    let logged: Vec<_> = log.lines().filter(|line| line.contains("the TLS handshake failed: ")).collect();
    assert_eq!(logged.len(), 10, "{log}");
    assert!(logged.iter().all(|line| line.contains("the client does not speak TLS")), "{log}");
    // A connection is closed before that is logged, so the next one may be logged first.
    let is_logged = |client: &&String| logged.iter().any(|line| line.contains(&format!("address={client} ")));
    assert_eq!(clients.iter().filter(is_logged).count(), 10, "{log}");
}
