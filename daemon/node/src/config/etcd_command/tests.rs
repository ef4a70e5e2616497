use std::collections::BTreeSet;
use std::time::Duration;

use super::*;
use crate::config::{ConsolePort, Founding};

pub(super) const EMPTY_MACHINE: Machine =
    Machine { exists: |_| false, resolve: |_| Vec::new(), recall: |_| Vec::new() };

pub(super) const KUBEADM: &str = "--name=cp1 --data-dir=d --advertise-client-urls=https://192.0.2.1:2379 \
    --listen-client-urls=https://127.0.0.1:2379,https://192.0.2.1:2379 --listen-peer-urls=https://192.0.2.1:2380 \
    --initial-advertise-peer-urls=https://192.0.2.1:2380 --initial-cluster=cp1=https://192.0.2.1:2380 \
    --listen-metrics-urls=http://127.0.0.1:2381 --client-cert-auth=true --cert-file=s.crt --key-file=s.key \
    --trusted-ca-file=ca.crt --peer-client-cert-auth=true --peer-cert-file=p.crt --peer-key-file=p.key \
    --peer-trusted-ca-file=ca.crt --snapshot-count=10000 --watch-progress-notify-interval=5s \
    --feature-gates=InitialCorruptCheck=true";

pub(super) const FILE: &str = "name: old\nname: 'a'\nwal-dir:\nproxy: off\nquota-backend-bytes: 8e+09\n\
    watch-progress-notify-interval: 5000000000\nlisten-peer-urls: https://localhost:1\nnmae: x\n\
    client-transport-security: &tls\n  cert-file: c\n  key-file: k\n\
    peer-transport-security:\n  <<: *tls\n  key-file: p\n  client-cert-auth: yes\n  allowed-cn: [x, y]\n";

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

fn on(machine: Machine, line: &str) -> Result<Launch, CommandError> {
    translate(&Given::from_arguments(&words(line))?.expect("no help"), &Variables::new(), machine)
}

fn config(line: &str) -> Config {
    on(EMPTY_MACHINE, line).expect(line).config
}

fn with_variables(line: &str, variables: &[(&str, &str)]) -> Result<Launch, CommandError> {
    let variables = variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    match parse(&words(line), &variables)? {
        Invocation::Run(launch) => Ok(*launch),
        Invocation::Print(text) => panic!("{text}"),
    }
}

#[test]
fn the_manual_has_the_table_of_the_code() {
    let manual = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/etcd-command-line.md");
    let manual = std::fs::read_to_string(manual).unwrap();
    let rows = GROUPS.iter().map(|group| {
        let flags: Vec<_> = group.flags.iter().map(|(flag, _)| format!("`--{flag}`")).collect();
        format!("| {} | {} | {} |\n", flags.join(", "), group.class.label(), group.note)
    });
    let table = format!("|---|---|---|\n{}", String::from_iter(rows));
    assert!(manual.ends_with(&table), "the manual must end with:\n{table}");
    assert!(tuning::OWN_FLAGS.iter().all(|flag| manual.contains(&given::variable_of("KVD", flag))));
    assert_eq!(BTreeSet::from_iter(table::flags().map(|(flag, _)| flag)).len(), table::flags().count());
}

#[test]
fn the_defaults_are_those_of_etcd() {
    let config = config("");
    assert_eq!(config.data_dir, Path::new("default.etcd/member/kvd"));
    assert_eq!((config.admin_port, config.console.port), (None, ConsolePort::Off));
    assert_eq!(config.failover_timeout, Duration::from_secs(1));
    assert!(!config.common.security.is_admin("admin"));
    let peers = config.peers.unwrap();
    assert_eq!([peers.peer_urls, peers.client_urls], [["http://localhost:2380"], ["http://localhost:2379"]]);
    assert_eq!((peers.founding, &*peers.token), (Founding::Majority, "etcd-cluster"));
}

#[test]
fn the_flags_of_kubeadm_give_each_port_its_certificates() {
    let Launch { config, warnings, .. } = on(EMPTY_MACHINE, KUBEADM).unwrap();
    assert_eq!(warnings, ["these settings of etcd have no effect in kvd: snapshot-count, feature-gates"]);
    let mode = config.etcd_mode.unwrap();
    let kinds: Vec<_> = mode.endpoints.iter().map(|it| (it.tls, it.is_for_probes)).collect();
    assert_eq!(kinds, [(Mode::Require, false), (Mode::Require, false), (Mode::Off, true)]);
    assert_eq!(mode.client_security.settings().cert, Some("s.crt".into()));
    assert_eq!(config.common.security.settings().cert, Some("p.crt".into()));
}

#[test]
fn values_have_the_syntax_of_go() {
    let config =
        config("-name a -name=b -force-new-cluster --heartbeat-interval 0x10 -election-timeout=0200 -v --");
    assert_eq!((config.heartbeat.as_millis(), config.failover_timeout.as_millis()), (16, 128));
    assert!(config.peers.is_some_and(|peers| peers.force_new_cluster && peers.name.unwrap() == "b"));
    assert_eq!(syntax::duration("1.5h.5s"), Some(Duration::from_millis(5_400_500)));
    for wrong in ["", "5", "s", "1d", "1 s", "1..s", "9999999h"] {
        assert_eq!(syntax::duration(wrong), None, "{wrong:?}");
    }
}

#[test]
fn a_wrong_setting_is_explained_and_has_the_status_of_etcd() {
    for (line, status, advice) in [
        ("--nmae=a", 2, "not defined"),
        ("--name", 2, "needs an argument"),
        ("--client-cert-auth=yes", 2, "true|false"),
        ("--snapshot-count=-1", 2, "from 0"),
        ("--client-cert-auth false", 1, "not a valid flag"),
        ("--proxy=on", 1, "only the v3 API"),
        ("--discovery-srv=example.org", 1, "--initial-cluster"),
        ("--name=other", 1, "lacks this member"),
        ("--initial-advertise-peer-urls=https://192.0.2.2:2380", 1, "differs from"),
        ("--initial-cluster=a=https://h:1,b=https://h:1", 1, "twice"),
        ("--initial-cluster-state=existing", 1, "the other members"),
        ("--listen-peer-urls=http://192.0.2.1:2380", 1, "lacks the scheme"),
        ("--listen-client-urls=http://name:1", 1, "IP address"),
        ("--listen-client-urls=unix://", 1, "names no socket"),
        ("--election-timeout=499", 1, "5 times"),
        ("--key-file=", 1, "together with"),
        ("--cert-file= --key-file=", 1, "--auto-tls"),
        ("--peer-cert-file= --peer-key-file= --peer-auto-tls", 1, "prove nothing"),
        ("--client-cert-auth=0 --trusted-ca-file= --client-crl-file=f", 1, "keeps nobody out"),
        ("--cipher-suites=AES", 1, "not a cipher suite"),
        ("--cipher-suites=TLS_RSA_WITH_RC4_128_SHA --tls-max-version=TLS1.2", 1, "none of them"),
    ] {
        let error = on(EMPTY_MACHINE, &format!("{KUBEADM} {line}")).expect_err(line);
        assert!(error.exit_code() == status && error.to_string().contains(advice), "{line}: {error}");
    }
}

#[test]
fn a_member_with_data_starts_with_an_outdated_list_but_founds_nothing() {
    let machine = Machine { exists: |path| path.ends_with("kvd"), ..EMPTY_MACHINE };
    for outdated in ["--name=other", "--initial-cluster= --discovery-srv=example.org"] {
        let launch = on(machine, &format!("{KUBEADM} {outdated}")).unwrap();
        assert_eq!(launch.config.peers.unwrap().founding, Founding::Never, "{outdated}");
    }
}

#[test]
fn a_member_keeps_its_address_when_the_first_flags_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    peer_urls::record(dir.path(), &["http://kv1:2380".parse().unwrap()]);
    std::fs::create_dir(dir.path().join(OWN_DIR)).unwrap();
    let line = "--listen-peer-urls=https://0.0.0.0:2380 --peer-auto-tls";
    let launch = with_variables(line, &[("ETCD_DATA_DIR", dir.path().to_str().unwrap())]).unwrap();
    assert_eq!(launch.config.peers.unwrap().peer_urls, ["https://kv1:2380"]);
}

#[test]
fn the_list_of_members_outranks_the_flags_unless_a_cluster_is_forced() {
    let recall = |_: &Path| vec!["https://b:1".parse().unwrap(), "https://a:1".parse().unwrap()];
    let machine = Machine { exists: |path| path.ends_with("kvd"), recall, ..EMPTY_MACHINE };
    for (more, address) in [("", "b:1"), ("--force-new-cluster", "192.0.2.1:2380")] {
        let config = on(machine, &format!("{KUBEADM} {more}")).unwrap().config;
        assert_eq!(config.advertise.to_string(), address);
        let warning = config.etcd_mode.unwrap().peer_port.mismatch(&recall(Path::new(""))).unwrap();
        assert!(warning.contains("https://192.0.2.1:2380 counts only at the first start"), "{warning}");
    }
}

#[test]
fn a_member_on_its_way_to_https_has_certificates_beside_a_plain_url() {
    let machine = Machine { exists: |path| path.ends_with("kvd"), ..EMPTY_MACHINE };
    let Launch { config, warnings, .. } =
        on(machine, &KUBEADM.replace("https://192.0.2.1:2380", "http://192.0.2.1:2380")).unwrap();
    assert!(warnings[1].starts_with("http://192.0.2.1:2380 admits any peer"), "{warnings:?}");
    assert_eq!(config.common.security.tls(), Mode::Off);
    assert_eq!(config.etcd_mode.unwrap().peer_port.dialing.settings().cert, Some("p.crt".into()));
}

#[test]
fn listen_urls_may_be_unix_sockets_or_have_any_port() {
    let config = config(
        "--listen-client-urls=http://127.0.0.1:0,unix:///run/Etcd --listen-peer-urls=http://127.0.0.1:0",
    );
    let bound: Vec<_> = config.etcd_endpoints().iter().map(|it| it.address.to_string()).collect();
    assert_eq!(bound, ["127.0.0.1:0", "/run/Etcd"]);
}

#[test]
fn variables_fill_in_and_must_not_conflict() {
    let variables = [
        ("ETCD_NAME", "a"),
        ("ETCD_DEBUG", ""),
        ("ETCD_VERSION", "3"),
        ("KVD_CACHE_MIB", "7"),
        ("KVD_LOG", "warn"),
        ("KVD_DATA_DIR", "x"),
    ];
    let Launch { config, warnings, .. } = with_variables("", &variables).unwrap();
    assert_eq!((config.data_dir, config.cache_bytes), ("a.etcd/member/kvd".into(), 7 << 20));
    assert_eq!(
        warnings,
        ["ignoring settings that etcd does not have: ETCD_VERSION", "no --data-dir is given: using a.etcd"]
    );
    assert!(with_variables("--name=b", &variables).unwrap_err().to_string().contains("conflicts"));
}

#[test]
fn a_file_replaces_flags_and_variables_however_it_was_saved() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
    for bytes in [windows.encode_utf16().flat_map(u16::to_le_bytes).collect(), windows.into_bytes()] {
        std::fs::write(&file, bytes).unwrap();
        let variables = [("ETCD_CONFIG_FILE", file.path().to_str().unwrap()), ("ETCD_DEBUG", "wrong")];
        let Launch { config, warnings, .. } = with_variables("--name=b", &variables).unwrap();
        assert_eq!(config.peers.unwrap().name.unwrap(), "a");
        assert_eq!(config.common.security.policy().unwrap().common_names, ["x", "y"]);
        assert_eq!(config.common.security.settings().key, Some("p".into()));
        let mode = config.etcd_mode.unwrap();
        assert_eq!(mode.compaction.retention.max_bytes, 8_000_000_000);
        assert_eq!(mode.endpoints[0].rules.progress_interval, Some(Duration::from_secs(5)));
        assert!(warnings[0].ends_with("nmae") && warnings[2].ends_with("name, debug"), "{warnings:?}");
    }
    assert_eq!(file::parse("{\n\t\"name\":\t\"j\"\n}").unwrap().text("name"), Some("j"));
}

#[test]
fn a_file_means_what_it_means_to_etcd() {
    for (text, flag, expected) in [
        ("name:\tone\n", "name", Some("one")),
        ("log-outputs: [\nstderr,\nf\n]\n", "log-outputs", Some("stderr,f")),
        ("name: 'a\nb'\n", "name", Some("a b")),
        ("name: |-\n  a", "name", Some("a")),
        ("name: a\n---\nname: b\n", "name", Some("a")),
        ("# Nothing.\n", "name", None),
        ("data-dir: store\ndata-dir:\n", "data-dir", None),
        ("data-dir:\nDATA-DIR: store\n", "data-dir", Some("store")),
        (
            "peer-transport-security: {key-file: k}\npeer-transport-security: {cert-file: c}",
            "peer-key-file",
            None,
        ),
        ("name: a\nNAME: b\n", "name", Some("a")),
        ("NAME: b\nname:\n", "name", Some("b")),
        ("name: !tag a\nx: !tag {y: 1}", "name", Some("a")),
        ("<<: [{name: a}, {name: b}]", "name", Some("a")),
        ("name: a\n<<: {name: b}", "name", Some("b")),
    ] {
        assert_eq!(file::parse(text).expect(text).text(flag), expected, "{text}");
    }
}

#[test]
fn an_allowed_name_is_taken_whole_and_an_empty_one_is_refused() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let names = |list: &str| {
        let tls = format!("{{cert-file: c, key-file: k, trusted-ca-file: a, allowed-cn: {list}}}");
        let urls = "listen-peer-urls: https://localhost:1\ninitial-advertise-peer-urls: https://localhost:1";
        std::fs::write(&file, format!("{urls}\npeer-transport-security: {tls}")).unwrap();
        let launch = with_variables("", &[("ETCD_CONFIG_FILE", file.path().to_str().unwrap())]);
        launch.map(|launch| launch.config.common.security.policy().unwrap().common_names.clone())
    };
    assert_eq!(names("[server, 'Acme, Inc']").unwrap(), ["server", "Acme, Inc"]);
    assert_eq!(names("'Acme, Inc'").unwrap(), ["Acme, Inc"]);
    for blank in ["['']", "[~]", "[a, ' ']"] {
        assert!(names(blank).unwrap_err().to_string().contains("empty item"), "{blank}");
    }
}

#[test]
fn a_restriction_takes_effect_or_ends_the_start() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    for (line, variables, problem) in [
        ("--client-cert-auth --trusted-ca-file=a", &[][..], "use https in --listen-client-urls"),
        ("--peer-cert-allowed-cn=a", &[], "use https in --listen-peer-urls"),
        ("--peer-crl-file=a", &[("ETCD_CONFIG_FILE", path)], "move this restriction"),
        ("", &[("ETCD_CONFIG_FILE", path), ("ETCD_CLIENT_CERT_AUTH", "1")], "move this restriction"),
        ("", &[("ALLOW_NONE_AUTHENTICATION", "no")], "set ETCD_ROOT_PASSWORD"),
        ("", &[("ETCD_ROOT_PASSWORD_FILE", path)], "is empty"),
    ] {
        let error = with_variables(line, variables).expect_err(problem).to_string();
        assert!(error.contains(problem), "{error}");
    }
    std::fs::write(path, "from the file\r\n").unwrap();
    let Launch { config, warnings, .. } =
        with_variables("--data-dir=d", &[("ETCD_ROOT_PASSWORD", "p"), ("ETCD_ROOT_PASSWORD_FILE", path)])
            .unwrap();
    assert_eq!(config.etcd_mode.unwrap().root_password.unwrap().expose(), "from the file");
    assert!(warnings.is_empty() && config.common.security.policy().is_some(), "{warnings:?}");
}

#[test]
fn a_foreign_or_expanding_file_is_refused() {
    let aliases = String::from_iter((0..40).map(|n| format!("k{n}: &a{} [*a{n}, *a{n}]\n", n + 1)));
    for (text, problem) in [
        ("ETCD_NAME=a\n", "must be YAML"),
        ("name: 'a\n", "line"),
        ("host-whitelist: {a: b}", "no keys"),
        ("peer-transport-security: true", "mapping"),
        ("peer-transport-security: {peer-client-cert-auth: true}", "correct its name"),
        ("client-transport-security: {ca-file: a}", "correct its name"),
        (&"- ".repeat(99), "nested"),
        (&format!("k: &a0 x\n{aliases}"), "repetition limit"),
        (&format!("k: &a {}\nl: [{}]", "x".repeat(100_000), "*a,".repeat(11)), "expands"),
    ] {
        let error = file::parse(text).expect_err(text);
        assert!(error.contains(problem), "{text}: {error}");
    }
}

#[test]
fn history_is_compacted_only_for_space_unless_a_flag_asks_for_more() {
    let bounds = |line| {
        let compaction = config(line).etcd_mode.unwrap().compaction;
        (compaction.retention.keep_ms / 60_000, compaction.retention.max_bytes, compaction.revisions)
    };
    let century = 36_525 * 24 * 60;
    assert_eq!(bounds(""), (century, 2 << 30, None));
    assert_eq!(bounds("--auto-compaction-retention=8 --quota-backend-bytes=99"), (480, 99, None));
    assert_eq!(bounds("--auto-compaction-retention=5m --quota-backend-bytes=-1"), (5, 1 << 60, None));
    assert_eq!(
        bounds("--auto-compaction-retention=8 --auto-compaction-mode=revision"),
        (century, 2 << 30, Some(8))
    );
}

#[test]
fn the_shortest_lease_the_quota_and_the_strict_check_follow_their_flags() {
    let settings = |line| {
        let settings = config(line).etcd.unwrap().settings;
        (settings.min_lease_ttl, settings.quota_bytes, settings.is_strict)
    };
    assert_eq!([settings(""), settings("--quota-backend-bytes=0")], [(2, 2 << 30, true); 2]);
    assert_eq!(settings("--election-timeout=5000 --quota-backend-bytes=99"), (8, 99, true));
    let line = "--election-timeout=500 --quota-backend-bytes=-1 --strict-reconfig-check=false";
    assert_eq!(settings(line), (1, i64::MAX, false));
}

#[test]
fn the_peer_port_serves_keys_only_to_those_who_reach_a_plain_client_port() {
    for (line, is_open) in [
        ("", true),
        ("--listen-peer-urls=http://0.0.0.0:1 --listen-client-urls=http://0.0.0.0:2", false),
        (
            "--listen-client-urls=https://localhost:1 --auto-tls --listen-metrics-urls=http://localhost:2",
            false,
        ),
    ] {
        assert_eq!(config(line).common.security.policy().is_none(), is_open, "{line}");
    }
}
