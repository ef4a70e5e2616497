//! Fuzzes the configuration file.

use std::path::Path;
use std::time::Duration;

use quorumkv_fuzzing::{Case, fuzz, peak_of, texts};
use quorumkv_server::settings;

use super::flags::Flags;
use super::{Startup, properties, zoo_cfg};
use crate::core::ensemble::Servers;

const ALL: &str = r#"host = "0.0.0.0"
insecure = true
port = 2181
data-dir = "/d"
tick-time = 2000
min-session-timeout = "4s"
max-session-timeout = "1min"
max-client-cnxns = 60
max-connections = 10
snapshot-txns = 5
snapshot-kib = 65536
min-free-mib = 1
4lw = ["srvr", "ruok"]
super-digest = "super:bHVja3kgbnVtYmVycyAxMjM0NTY="
log = "info"
"#;

/// Accepted settings are in range.
#[test]
fn settings_file() {
    let tls = "data-dir = \"d\"\nsecure-port = 2\ntls-cert = \"c\"\ntls-key = \"k\"\ntls-client-ca = \"a\"\n";
    let odd = "tickTime=2000\ndataDir=/d\ncontainer-check-interval = \"1day\"\n";
    fuzz!(texts(&[ALL, tls, odd]), |case: &mut Case| {
        let Ok(text) = std::str::from_utf8(&case.bytes) else { return };
        let (flags, taken) = peak_of(|| settings::from_text::<Flags>(Path::new("keeperd.toml"), text));
        // Two bytes of a dotted key make a table of over 1 KiB.
        assert!(taken <= 768 * text.len() + (64 << 10), "{} bytes allocated {taken}", text.len());
        if let Ok(flags) = flags {
            check(flags);
        }
    });
}

fn check(mut flags: Flags) {
    // Otherwise the host in the list of servers would be looked up.
    flags.common.host.get_or_insert_with(|| "127.0.0.1".to_owned());
    let Ok(Startup { server: config, .. }) = Startup::from_flags(flags) else { return };
    let day = Duration::from_secs(86_400);
    assert!(!config.tick.is_zero() && config.tick <= day && config.container_check_interval <= day);
    let (least, most) = (config.min_session_timeout, config.max_session_timeout);
    assert!(least.zip(most).is_none_or(|(least, most)| least <= most));
    assert!((1..=1_000_000).contains(&config.limits.connections) && config.storage.snapshot_txns > 0);
    assert!(config.secure_port != Some(config.port) || config.port == 0);
}

const SERVERS: &str = "server.1=a:2888:3888;2181\nserver.300=[::1]:1:2:observer;0.0.0.0:3\nversion=1f\n";

#[test]
fn zookeeper_settings() {
    let rest = "# a\r\ntickTime = 2000\ndataDir:/d\\u00e9\\\n  x\nmaxClientCnxns 0\nsnapCount=9\nreconfigEnabled=true\n\
        4lw.commands.whitelist=srvr, x\nzookeeper.jute.maxbuffer=0xfffff\nminSessionTimeout=-1\nsslQuorum=true\n";
    fuzz!(texts(&[rest, &format!("{rest}{SERVERS}")]), |case: &mut Case| {
        let mut properties = properties::parse(&String::from_utf8_lossy(&case.bytes));
        // These hosts would be looked up, and so would that of a single server without an id.
        properties.retain(|key, _| !key.ends_with("PortAddress"));
        let id = properties.keys().any(|key| key.starts_with("server.")).then_some(1);
        let mut flags = Flags { id, ..Flags::default() };
        if zoo_cfg::apply(&properties, &mut flags).is_ok() {
            check(flags);
        }
    });
}

/// A list, which `reconfig` takes from clients too, is stored as text and must be read again.
#[test]
fn server_list() {
    fuzz!(texts(&[SERVERS, "1=a:1,2=b:1:2:participant"]), |case: &mut Case| {
        let Ok(servers) = String::from_utf8_lossy(&case.bytes).parse::<Servers>() else { return };
        let text = servers.to_string();
        assert_eq!(text.parse::<Servers>().expect(&text).to_string(), text);
    });
}
