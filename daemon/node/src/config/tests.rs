use std::io::Write;

use super::{Config, ConfigError, PROFILE, TestCommandLine};

fn parse(arguments: &[&str]) -> Result<Config, ConfigError> {
    let matches = PROFILE.command::<TestCommandLine>().try_get_matches_from([&["kvd"], arguments].concat());
    Config::from_matches(&matches.expect("flags that clap accepts"))
}

fn error(arguments: &[&str]) -> String {
    parse(arguments).expect_err("settings that make no sense").to_string()
}

#[test]
fn the_defaults_are_those_of_the_help() {
    let config = parse(&["--data-dir", "d"]).expect("settings");
    assert_eq!(config.advertise.to_string(), "127.0.0.1:5000");
    assert_eq!(config.admin_port, Some(6000));
    assert_eq!(config.zookeeper.to_string(), "127.0.0.1:2181/quorumkv");
    assert_eq!(config.cluster_size, 3);
}

#[test]
fn a_port_for_zookeeper_fills_in_where_none_is_given() {
    let config =
        parse(&["--data-dir", "d", "--zookeeper", "a,b:1/x", "--zookeeper-port", "7"]).expect("settings");
    assert_eq!(config.zookeeper.to_string(), "a:7,b:1/x");
}

#[test]
fn flags_win_over_the_file() {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    writeln!(file, "port = 7000\ncluster-size = 5\ninsecure = true\nheartbeat = 50").expect("written");
    let path = file.path().to_str().expect("a path");
    let flags = ["--data-dir", "d", "--config", path, "--port", "7001", "--session-timeout", "8000"];
    let config = parse(&flags).expect("settings");
    assert_eq!((config.common.port, config.cluster_size), (7001, 5));
    assert_eq!((config.heartbeat.as_millis(), config.session_timeout.as_secs()), (50, 8));
    let refused = error(&[&flags[..], &["--host", "0.0.0.0", "--insecure=no"]].concat());
    assert!(refused.contains("--insecure"), "{refused}");
}

#[test]
fn a_file_with_an_unknown_key_is_refused() {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    writeln!(file, "prot = 7000").expect("written");
    assert!(error(&["--data-dir", "d", "--config", file.path().to_str().expect("a path")]).contains("prot"));
    assert!(error(&["--config", "/nowhere/kvd.toml"]).contains("cannot read"));
}

#[test]
fn invalid_input_is_refused_with_a_remedy() {
    assert!(error(&[]).contains("--data-dir"));
    assert!(error(&["--data-dir", "d", "--host", "0.0.0.0"]).contains("--insecure"));
    assert!(error(&["--data-dir", "d", "--host", "0.0.0.0", "--insecure"]).contains("--advertise"));
    assert!(error(&["--data-dir", "d", "--host", "here"]).contains("IP address"));
    assert!(error(&["--data-dir", "d", "--port", "0"]).contains("--port"));
    assert!(error(&["--data-dir", "d", "--port", "65000"]).contains("--admin-port"));
    assert!(error(&["--data-dir", "d", "--advertise", "x"]).contains("--advertise"));
    assert!(error(&["--data-dir", "d", "--zookeeper", "a:b"]).contains("--zookeeper"));
    assert!(error(&["--data-dir", "d", "--heartbeat", "0s"]).contains("above zero"));
    for longest in ["18446744073709551615s", "2days"] {
        assert!(error(&["--data-dir", "d", "--heartbeat", longest]).contains("1day"), "{longest}");
    }
    // In bytes, this is 2^64, which would overflow to 0.
    for flag in ["--cache-mib", "--min-free-mib", "--log-retain-kib"] {
        assert!(error(&["--data-dir", "d", flag, "17592186044416"]).contains("1073741824"), "{flag}");
    }
    assert!(
        error(&["--data-dir", "d", "--failover-timeout", "150ms"]).contains("at least twice --heartbeat")
    );
    assert!(error(&["--data-dir", "d", "--cluster-size", "0"]).contains("1 to 64"));
    for kib in ["15", "65537"] {
        assert!(error(&["--data-dir", "d", "--state-file-kib", kib]).contains("16 to 65536"), "{kib}");
    }
}

#[test]
fn the_etcd_port_is_written_as_a_port_an_address_or_a_url() {
    let etcd = |flags: &[&str]| parse(&[&["--data-dir", "d"], flags].concat()).expect("settings").etcd;
    assert_eq!(etcd(&[]), None);
    for listen in ["2379", ":2379", "localhost:2379", "127.0.0.1:2379", "http://127.0.0.1:2379/"] {
        let etcd = etcd(&["--etcd-listen", listen]).expect("it is on");
        assert_eq!(
            (&*etcd.listen.to_string(), &*etcd.advertise),
            ("127.0.0.1:2379", "http://127.0.0.1:2379")
        );
    }
    let everywhere = ["--host", "::", "--insecure", "--advertise", "kv1:5000", "--etcd-listen", "2379"];
    assert_eq!(etcd(&everywhere).expect("it is on").advertise, "http://kv1:2379");

    let mut file = tempfile::NamedTempFile::new().expect("a file");
    writeln!(file, "etcd-listen = 2379\netcd-advertise = \"https://proxy:443\"").expect("written");
    let from_file = etcd(&["--config", file.path().to_str().expect("a path")]).expect("it is on");
    assert_eq!((from_file.listen.port(), &*from_file.advertise), (2379, "https://proxy:443"));
}

#[test]
fn the_etcd_port_of_a_secure_node_is_advertised_with_https() {
    let certs = tempfile::tempdir().expect("a directory");
    let folders = quorumkv_secure::certs::ensure_local(certs.path().join("certs")).expect("certificates");
    let secure =
        ["--data-dir", "d", "--advertise", "kv1:5000", "--secure", folders.node.to_str().expect("a path")];
    let advertised = |flags: &str| match parse(&[&secure[..], &flags.split(' ').collect::<Vec<_>>()].concat())
    {
        Ok(config) => config.etcd.expect("it is on").advertise,
        Err(error) => error.to_string(),
    };
    for (flags, expected) in [
        ("--etcd-listen 2379", "https://kv1:2379"),
        ("--etcd-listen 0.0.0.0:2379", "https://kv1:2379"),
        ("--etcd-listen 2379 --etcd-advertise other:443", "https://other:443"),
        ("--etcd-listen 2379 --tls allow", "http://127.0.0.1:2379"),
        ("--etcd-listen https://127.0.0.1:2379 --tls allow", "https://kv1:2379"),
        ("--etcd-listen http://127.0.0.1:2379", "serves no http"),
        ("--etcd-listen 0.0.0.0:2379 --login allow", "--insecure"),
    ] {
        assert!(advertised(flags).contains(expected), "{flags}: {}", advertised(flags));
    }
}

#[test]
fn a_wrong_setting_of_the_etcd_port_is_explained() {
    for (flags, advice) in [
        (&["--etcd-listen", "0.0.0.0:2379"][..], "--insecure"),
        (&["--etcd-listen", "https://127.0.0.1:2379"], "https needs certificates"),
        (&["--etcd-listen", "http://127.0.0.1:2379,http://10.0.0.1:2379"], "one address"),
        (&["--etcd-listen", "kv1:2379"], "--etcd-advertise"),
        (&["--etcd-listen", "6000"], "that of --admin-port"),
        (&["--etcd-listen", "0"], "1 to 65535"),
        (&["--etcd-listen", "2379", "--etcd-version", "3.6"], "such as 3.7.0"),
        (&["--etcd-listen", "2379", "--max-txn-ops", "0"], "--max-txn-ops must be at least 1"),
        (&["--max-request-bytes", "9"], "without --etcd-listen"),
        (&["--etcd-advertise", "kv1:2379"], "without --etcd-listen"),
    ] {
        let refused = error(&[&["--data-dir", "d"], flags].concat());
        assert!(refused.contains(advice), "{flags:?}: {refused}");
    }
}

#[test]
fn the_default_cache_is_an_eighth_of_the_usable_memory_and_at_least_32_mib() {
    assert_eq!([None, Some(192 << 20), Some(24 << 30)].map(super::default_cache_mib), [32, 32, 3072]);
}

#[test]
fn a_node_finds_its_own_entry_among_its_peers() {
    let located = |peers: &str, port| {
        let mut flags = super::Flags { peers: Some(peers.to_owned()), ..Default::default() };
        flags.common.port = port;
        let resolve = |address: &super::HostPort| {
            Vec::from_iter((address.host() == "me").then(|| [127, 0, 1, 1].into()))
        };
        match super::peers::locate(&mut flags, resolve) {
            Ok(()) => {
                [flags.advertise, flags.common.host, flags.peers].map(Option::unwrap_or_default).join(" ")
            }
            Err(error) => error.to_string(),
        }
    };
    assert_eq!(located("a, me:7", None), "me:7 0.0.0.0 a:5000,me:7");
    assert_eq!(located("me:7,me", Some(8)), "me:8 127.0.1.1 me:7,me:8");
    assert!(located("me:7,me:8", None).contains("choose one"));
    assert!(located("a,b", None).contains("add --host"));
}

#[test]
fn peers_decide_the_size_and_exclude_zookeeper() {
    let flags =
        ["--data-dir=d", "--pod-host=kv-0.kv.default.svc", "--peers=kv-0.kv.default.svc,kv-1.kv.default.svc"];
    assert_eq!(parse(&flags).expect("settings").cluster_size, 2);
    for (flag, advice) in [("--cluster-size=3", "contradicts"), ("--zookeeper=z", "leave out one")] {
        assert!(error(&[&flags[..], &[flag]].concat()).contains(advice), "{flag}");
    }
    assert!(error(&["--peers=a,A:5000"]).contains("twice"));
}
