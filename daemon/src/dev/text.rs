//! Prints what `kvd dev` reports. It goes to stdout, because it is the result that the user asked for.

use std::env;
use std::path::Path;
use std::time::Instant;

use quorumkv_server::{links, logging};

use super::cluster_dir::ClusterDir;
use super::flags::{EtcdPorts, HOST, Shape};

/// The nodes that kvctl uses by default.
const KVCTL_DEFAULT: Shape = Shape { nodes: 3, base_port: 5000 };

/// The variable that gives kvctl other nodes.
const KVCTL_ENDPOINTS: &str = "KVCTL_ENDPOINTS";

/// Prints lines, each with the time since the start.
#[derive(Debug)]
pub(super) struct Printer {
    started: Instant,
}

impl Printer {
    pub(super) fn new() -> Self {
        Self { started: Instant::now() }
    }

    pub(super) fn print(&self, line: &str) {
        say(&format!("{:>7.1}s  {line}\n", self.started.elapsed().as_secs_f64()));
    }

    pub(super) fn print_all(&self, lines: &[String]) {
        for line in lines {
            self.print(line);
        }
    }
}

/// Prints to stdout. If the reader has closed it or stopped reading, the cluster runs on.
pub(super) fn say(text: &str) {
    logging::print(text);
}

/// The message when the cluster is ready.
#[derive(Debug)]
pub(super) struct ReadyMessage<'a> {
    pub(super) cluster_dir: &'a ClusterDir,
    /// The row of the coordination service.
    pub(super) coordination: [String; 4],
    pub(super) binary: &'a Path,
    pub(super) restart: bool,
}

impl ReadyMessage<'_> {
    /// The table of endpoints, the data directory, and what to do next.
    pub(super) fn text(&self) -> String {
        let shape = self.cluster_dir.shape();
        let mut rows = vec![["NODE", "ENDPOINT", "HEALTH AND METRICS", "LOG"].map(str::to_owned)];
        rows.extend((0..shape.nodes).map(|i| {
            // Browsers refuse port 6000, which the first node has by default.
            let health = format!("curl http://127.0.0.1:{}/health/ready", shape.admin_port(i));
            [i.to_string(), shape.endpoint(i), health, self.cluster_dir.node_log(i).display().to_string()]
        }));
        rows.push(self.coordination.clone());
        let keeps = if self.cluster_dir.is_temporary() {
            "and is deleted on exit (--data-dir DIR keeps it)"
        } else {
            "and is kept for the next start"
        };
        let killing = if self.restart {
            "kill-leader terminates a node's process; --restart restarts it a moment later."
        } else {
            "kill-leader terminates a node's process; kvd dev then prints how to restart it (--restart does so automatically)."
        };
        format!(
            "\n{}\nThe data is in {} {keeps}.\n\n{}\n\nTo paste into another terminal:\n\n{}{}\n{killing}\nCtrl-C stops everything.\n\n",
            table(&rows),
            self.cluster_dir.path().display(),
            self.console_line(),
            self.kvctl_lines(),
            self.cluster_dir.etcd_ports().map(|ports| etcd_lines(ports, self.admin())).unwrap_or_default(),
        )
    }

    /// The first console that could open its port, and that browsers connect to.
    fn console_line(&self) -> String {
        let (controls, shape) = (self.cluster_dir.controls(), self.cluster_dir.shape());
        match (0..shape.nodes).find_map(|i| controls.url(&shape.endpoint(i)).filter(|url| !links::is_blocked(url))) {
            Some(url) if self.admin().is_some() => {
                format!(
                    "The console is at {url} (`kvctl user add NAME --role root` prints a secret to log in with)"
                )
            }
            Some(url) => {
                format!("The console is at {url} (it has buttons that kill, pause and restart nodes)")
            }
            None => {
                "There is no console: the ports 2500 above the nodes' are not available, or browsers refuse them (see --base-port)."
                    .to_owned()
            }
        }
    }

    /// The administrator's folder, if the cluster is closed.
    fn admin(&self) -> Option<&Path> {
        self.cluster_dir.certificates().map(|certificates| certificates.admin.as_path())
    }

    /// Commands that work in any terminal and any directory.
    fn kvctl_lines(&self) -> String {
        let shape = self.cluster_dir.shape();
        let beside = self.binary.with_file_name("kvctl");
        let program =
            if beside.exists() { quoted(&beside.display().to_string()) } else { "kvctl".to_owned() };
        let all: Vec<String> = (0..shape.nodes).map(|i| shape.endpoint(i)).collect();
        let all = all.join(",");
        let found = shape == KVCTL_DEFAULT && env::var_os(KVCTL_ENDPOINTS).is_none();
        let endpoints = if found { String::new() } else { format!(" -e {all}") };
        let export = |admin: &Path| format!("  export KVCTL_SECURE={}\n", quoted(&admin.to_string_lossy()));
        let mut lines = self.admin().map(export).unwrap_or_default();
        for command in ["put greeting hello", "get greeting", "kill-leader"] {
            lines.push_str(&format!("  {program}{endpoints} {command}\n"));
        }
        if let Some(certs) = self.admin().and_then(Path::parent) {
            let certs = quoted(&certs.to_string_lossy());
            lines.push_str(&format!(
                "\nFor the certificate of another user:\n\n  {program} certs client {certs} NAME\n"
            ));
        }
        if !found {
            lines.push_str(&format!("\nFor kvctl without -e:\n\n  export {KVCTL_ENDPOINTS}={all}\n"));
        }
        if !beside.exists() {
            lines.push_str(
                "\n(kvctl is not beside kvd; in the project's directory: cargo build --release -p kvctl)\n",
            );
        }
        lines
    }
}

/// Commands for etcd's API. Those for curl name `greeting` and `hello` in base64.
fn etcd_lines(ports: EtcdPorts, admin: Option<&Path>) -> String {
    let scheme = if admin.is_some() { "https://" } else { "" };
    let all: Vec<String> = ports.all().map(|port| format!("{scheme}{HOST}:{port}")).collect();
    // etcdctl and curl have the same flags for these files.
    let files = admin.map_or_else(String::new, |admin| {
        let [ca, cert, key] =
            ["ca.pem", "cert.pem", "key.pem"].map(|name| quoted(&admin.join(name).to_string_lossy()));
        format!(" --cacert {ca} --cert {cert} --key {key}")
    });
    let etcdctl = format!("etcdctl --endpoints={}{files}", all.join(","));
    let url = format!("{}{}", if admin.is_some() { scheme } else { "http://" }, ports.endpoint(0));
    format!(
        "\nThe same keys through etcd's API (in JSON, keys and values are base64):\n\n  \
         {etcdctl} put greeting hello\n  \
         {etcdctl} get greeting\n  \
         {etcdctl} endpoint status -w table\n  \
         curl -s{files} {url}/v3/kv/put -d '{{\"key\":\"Z3JlZXRpbmc=\",\"value\":\"aGVsbG8=\"}}'\n  \
         curl -s{files} {url}/v3/kv/range -d '{{\"key\":\"Z3JlZXRpbmc=\"}}'\n"
    )
}

/// Text in columns.
fn table<const N: usize>(rows: &[[String; N]]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let mut text = String::new();
    for row in rows {
        let cells: Vec<String> = row
            .iter()
            .enumerate()
            .map(|(column, cell)| format!("{cell:<width$}", width = width(column)))
            .collect();
        text.push_str(&format!("  {}\n", cells.join("  ").trim_end()));
    }
    text
}

/// Quotes a word for a shell.
pub(super) fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,=@+".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [["A", "BCD"], ["long", ""], ["x", "y"]].map(|row| row.map(str::to_owned));
        assert_eq!(table(&rows), "  A     BCD\n  long\n  x     y\n");
    }

    #[test]
    fn words_can_be_pasted() {
        assert_eq!(quoted("target/release/kvd"), "target/release/kvd");
        assert_eq!(quoted("a b"), "'a b'");
        assert_eq!(quoted("it's"), r"'it'\''s'");
        assert_eq!(quoted(""), "''");
    }
}
