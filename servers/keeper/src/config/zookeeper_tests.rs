//! Settings taken from a ZooKeeper deployment.

use std::fs;
use std::time::Duration;

use clap::FromArgMatches;
use tempfile::TempDir;

use super::Startup;
use super::flags::Flags;
use crate::import::{Checks, Source};
use crate::server::Limits;
use crate::storage::{Directory, Options};

const SERVERS: &str = "server.1=a:2888:3888;2181\nserver.2=b:2888:3888;2182\nserver.3=c:2888:3888;2183\n";

fn parse(arguments: &[&str], variables: &[(&str, &str)]) -> Result<Startup, String> {
    let matches = super::PROFILE.command::<Flags>().try_get_matches_from([&["keeperd"], arguments].concat());
    let environment = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Startup::from_sources(&matches.expect("valid flags"), environment.collect())
        .and_then(|mut startup| startup.unmet.take().map_or(Ok(startup), Err))
        .map_err(|error| error.to_string())
}

fn write(folder: &TempDir, name: &str, text: &str) -> String {
    let path = folder.path().join(name);
    fs::write(&path, text).expect("written");
    path.display().to_string()
}

#[test]
fn a_zoo_cfg_and_myid_configure_a_server_and_ignored_keys_are_named() {
    let (folder, data) = (TempDir::new().expect("a folder"), TempDir::new().expect("a folder"));
    write(&data, "myid", "2\n");
    let dynamic = write(&folder, "zoo.cfg.dynamic", &format!("{SERVERS}version=1"));
    let text = format!(
        "tickTime=500\ninitLimit=5\ndataDir={}\nminSessionTimeout=-1\nmaxClientCnxns=0\njute.maxbuffer=0x400000\n\
         4lw.commands.whitelist=ruok, gtmk\nssl.keyStore.password=secret\nreconfigEnabled=TRUE\n\
         dynamicConfigFile={dynamic}\n",
        data.path().display()
    );
    let file = write(&folder, "zoo.cfg", &text);
    let Startup { server, warnings, .. } = parse(&["--config", &file], &[]).expect("settings");
    assert_eq!((server.tick, server.min_session_timeout), (Duration::from_millis(500), None));
    assert_eq!((server.port, server.max_client_connections, server.limits.max_packet), (2182, 0, 4 << 20));
    assert_eq!(Ok(server.four_letter_words), "ruok,srvr".parse());
    assert!(server.reconfig_enabled && server.host.is_loopback());
    assert_eq!(server.ensemble.map(|it| (it.server, it.servers.0.len())), Some((2, 3)));
    let warnings = warnings.join("\n");
    for named in ["gtmk", "ignored: initLimit, ssl.keyStore.password\n", "--insecure"] {
        assert!(warnings.contains(named) && !warnings.contains("secret"), "{named}: {warnings}");
    }
    Directory::open(data.path(), Options::default(), 2, false).expect("myid is not a foreign file");

    let in_folder = [("ZOO_CONF_DIR", folder.path().to_str().expect("text")), ("ZOO_TICK_TIME", "9")];
    let Startup { server, warnings, .. } = parse(&["--insecure", "--id", "3"], &in_folder).expect("settings");
    assert_eq!((server.port, server.tick), (2183, Duration::from_millis(500)));
    assert!(server.host.is_unspecified() && warnings.concat().contains("ZOO_TICK_TIME"), "{warnings:?}");
}

#[test]
fn image_variables_apply_unless_flags_override_them() {
    let variables = [
        ("ZOO_SERVERS", SERVERS),
        ("ZOO_MY_ID", "3"),
        ("ZOO_DATA_DIR", "/nowhere"),
        ("ZOO_TICK_TIME", "500"),
        ("ZOO_INIT_LIMIT", "5"),
        ("ZOO_CFG_EXTRA", "maxSessionTimeout=9000 metricsProvider.httpPort=7000"),
        ("JVMFLAGS", "-Xmx1g -Djute.maxbuffer=50000000 -Dzookeeper.snapCount=7"),
    ];
    let Startup { server, warnings, .. } = parse(&["--tick-time", "1s"], &variables).expect("settings");
    assert_eq!((server.port, server.admin_port, server.storage.snapshot_txns), (2183, Some(7000), 7));
    assert_eq!(
        (server.tick, server.max_session_timeout),
        (Duration::from_secs(1), Some(Duration::from_secs(9)))
    );
    assert_eq!(server.limits.max_packet, Limits::LARGEST_PACKET);
    let warnings = warnings.concat();
    assert!(warnings.contains("ZOO_INIT_LIMIT") && warnings.contains("lowered from 50000000"), "{warnings}");
}

#[test]
fn a_list_of_one_server_is_standalone_unless_that_is_disabled() {
    let one = ("ZOO_SERVERS", "server.1=localhost:2888:3888;127.0.0.2:2191");
    let server = parse(&["--data-dir", "d"], &[one]).expect("settings").server;
    assert_eq!((server.host.to_string().as_str(), server.port, server.ensemble), ("127.0.0.2", 2191, None));
    let server =
        parse(&["--data-dir", "d"], &[one, ("ZOO_STANDALONE_ENABLED", "false")]).expect("settings").server;
    assert!(server.ensemble.is_some() && server.host.to_string() == "127.0.0.2");
}

#[test]
fn invalid_settings_of_zookeeper_are_named() {
    for (name, value, named) in [
        ("ZOO_TICK_TIME", "soon", "tickTime is \"soon\""),
        ("ZOO_SERVERS", "a:2888:3888,b:2888:3888", "ZOO_SERVERS is"),
        ("ZOO_MY_ID", "one", "ZOO_MY_ID is \"one\""),
        ("ZOO_MY_ID", "4", "no server.4"),
        ("ZOO_CFG_EXTRA", "clientPortAddress=0.0.0.0", "--insecure"),
    ] {
        let error = parse(&["--data-dir", "d"], &[("ZOO_SERVERS", SERVERS), (name, value)]).expect_err(name);
        assert!(error.contains(named), "{error}");
    }
    let folder = TempDir::new().expect("a folder");
    let toml = write(&folder, "keeperd.cfg", "data-dir = 'd'\nprot = 1");
    assert!(parse(&["--config", &toml], &[]).expect_err("a typo in TOML").contains("line 2"));
}

#[test]
fn a_list_never_yields_a_standalone_server_silently() {
    let with_commas = SERVERS.trim().replace('\n', ",");
    let server = parse(&["--data-dir", "d"], &[("ZOO_SERVERS", &with_commas)]).expect("settings").server;
    assert_eq!(server.ensemble.map(|it| it.servers.0.len()), Some(3));
    for (name, list) in
        [("ZOO_SERVERS", "1=a:2888:3888 2=b:2888:3888"), ("ZOOKEEPER_SERVERS", "a:2888:3888;b:2888:3888")]
    {
        assert!(parse(&["--data-dir", "d"], &[(name, list)]).expect_err(name).starts_with(name));
    }
    for (variable, warning) in [
        (("ZOO_SERVERS", "server.1=a:1:2;"), "standalone"),
        (("ZOO_CONF_DIR", "/nowhere"), "zoo.cfg does not exist"),
    ] {
        assert!(
            parse(&["--data-dir", "d"], &[variable]).expect("settings").warnings.concat().contains(warning)
        );
    }
}

#[test]
fn the_client_address_matches_zookeepers_choice() {
    let with = |list: &str, extra: &str, more: &[&str]| {
        let arguments = [&["--data-dir", "d", "--insecure"], more].concat();
        parse(&arguments, &[("ZOO_SERVERS", list), ("ZOO_CFG_EXTRA", extra)]).map(|config| config.server)
    };
    let host = |list, extra| with(list, extra, &[]).expect("settings").host.to_string();
    assert_eq!(host("server.1=a:1:2;127.0.0.2:3 server.2=b:1:2", "clientPortAddress=0.0.0.0"), "127.0.0.2");
    assert_eq!(host("server.1=0.0.0.0:1:2;3 server.2=[fd00::2]:1:2;3", ""), "::");
    assert!(with(SERVERS, "clientPort=9", &[]).expect_err("a conflict").starts_with("clientPort"));
    assert_eq!(with(SERVERS, "clientPort=2181", &["--port", "9"]).expect("settings").port, 9);

    let (tls, portless) = (["--tls-cert", "c", "--tls-key", "k"], "server.1=a:1:2 server.2=b:1:2");
    assert!(
        with(portless, "secureClientPort=2281", &tls).expect_err("it is open").contains("ssl.clientAuth")
    );
    let is_tls_only = |list, extra: &str| {
        let server = with(list, &format!("ssl.clientAuth=want {extra}"), &tls).expect("settings");
        assert!(server.host.is_unspecified(), "{extra}");
        server.is_tls_only
    };
    assert!(is_tls_only(portless, "secureClientPort=2281"));
    assert!(!is_tls_only(portless, "secureClientPort=2281 clientPort=2181"));
    assert!(!is_tls_only(SERVERS, "secureClientPort=2281"));
}

#[test]
fn the_secure_port_has_an_address_of_its_own_as_in_zookeeper() {
    let with = |flags: &[&str], extra: &str| {
        let extra = format!("clientPortAddress=127.0.0.2 secureClientPort=2281 ssl.clientAuth=none {extra}");
        parse(
            &[&["--data-dir=d", "--tls-cert=c", "--tls-key=k"], flags].concat(),
            &[("ZOO_CFG_EXTRA", &extra)],
        )
    };
    let hosts = |flags: &[&str], extra| {
        let server = with(flags, extra).expect("settings").server;
        format!("{} {}", server.host, server.secure_host.unwrap_or(server.host))
    };
    assert_eq!(hosts(&["--insecure"], ""), "127.0.0.2 0.0.0.0");
    assert_eq!(hosts(&["--insecure"], "clientPortAddress=::"), ":: ::");
    assert_eq!(hosts(&["--insecure"], "secureClientPortAddress=127.0.0.3"), "127.0.0.2 127.0.0.3");
    assert_eq!(hosts(&["--insecure", "--host=127.0.0.4"], ""), "127.0.0.4 127.0.0.4");
    assert_eq!(
        hosts(&["--secure-host=127.0.0.5"], "secureClientPortAddress=127.0.0.3"),
        "127.0.0.2 127.0.0.5"
    );

    // An open server leaves loopback only with permission.
    assert_eq!(hosts(&[], ""), "127.0.0.2 127.0.0.2");
    assert!(with(&[], "").expect("settings").warnings.concat().contains("not opened on all interfaces"));
    assert!(with(&[], "secureClientPortAddress=0.0.0.0").is_err_and(|error| error.contains("--insecure")));
    let portless = parse(&["--data-dir=d"], &[("ZOO_CFG_EXTRA", "secureClientPortAddress=127.0.0.3")]);
    assert!(portless.is_err_and(|error| error.contains("requires --secure-port")));
}

#[test]
fn edge_cases_are_parsed_as_in_zookeeper() {
    let variables = [
        ("ZOO_SERVERS", SERVERS),
        ("ZOO_MY_ID", "\u{feff}2"),
        ("ZOO_MAX_CLIENT_CNXNS", "-1"),
        ("ZOO_4LW_COMMANDS_WHITELIST", "ruok"),
        ("JVMFLAGS", "-Djute.maxbuffer=2000"),
        ("SERVER_JVMFLAGS", "-Djute.maxbuffer=3000 -Dreadonlymode.enabled=true"),
    ];
    let server = parse(&["--data-dir", "d"], &variables).expect("settings").server;
    assert_eq!((server.port, server.max_client_connections, server.limits.max_packet), (2182, 0, 2000));
    assert_eq!(Ok(server.four_letter_words), "ruok,srvr,isro".parse());
}

#[test]
fn a_connect_string_in_zookeeper_servers_is_ignored() {
    for value in ["localhost:2181", "a:2181,b:2181/app", "[fd00:1:2::1]:2181"] {
        let servers = ("ZOOKEEPER_SERVERS", value);
        let config = parse(&["--data-dir", "d"], &[servers]).expect(value);
        assert!(config.server.ensemble.is_none() && config.warnings.concat().contains(servers.0), "{value}");
        assert!(parse(&["--data-dir", "d"], &[servers, ("ZOOKEEPER_SERVER_ID", "1")]).is_err(), "{value}");
    }
}

#[test]
fn a_demand_that_is_not_met_ends_the_start() {
    let with = |extra: &str| parse(&["--data-dir", "d"], &[("ZOO_CFG_EXTRA", extra)]);
    for (key, demanding, harmless) in [
        ("sessionRequireClientSASLAuth", "true", "false"),
        ("zookeeper.enforce.auth.enabled", "TRUE", "false"),
        ("sslQuorum", "true", "false"),
        ("quorum.auth.serverRequireSasl", "true", "false"),
        ("skipACL", "yes", "no"),
        ("kerberos.removeRealmFromPrincipal", "true", "false"),
        ("ssl.protocol", "TLSv1.3", "TLSv1.2"),
        ("ssl.authProvider", "custom", "x509"),
        ("ssl.clientHostnameVerification", "true", "false"),
        ("localSessionsEnabled", "true", "false"),
        ("datadir.autocreate", "false", "true"),
        ("db.autocreate", "false", "true"),
        ("enforceQuota", "true", "false"),
        ("DigestAuthenticationProvider.enabled", "false", "true"),
        (
            "authProvider.1",
            "com.example.Provider",
            "org.apache.zookeeper.server.auth.X509AuthenticationProvider",
        ),
    ] {
        assert!(with(&format!("{key}={demanding}")).is_err_and(|error| error.contains(key)), "{key}");
        assert!(!with(&format!("{key}={harmless}")).expect(key).warnings.concat().contains(key), "{key}");
    }
}

#[test]
fn a_key_for_a_feature_that_keeperd_lacks_ends_the_start_and_no_password_is_shown() {
    for key in [
        "java.security.auth.login.config",
        "security.auth_to_local",
        "letAnySaslUserDoX",
        "ssl.context.supplier.class",
        "metricsProvider.httpsPort",
        "SASLAuthenticationProvider.superPassword",
    ] {
        let error = parse(&["--data-dir=d"], &[("ZOO_CFG_EXTRA", &format!("{key}=secret"))]).expect_err(key);
        assert!(error.contains(key) && error.contains("secret") != key.ends_with("Password"), "{error}");
    }
}

#[test]
fn only_the_enforced_schemes_count_as_logins() {
    let scheme = |flags: &[&str], extra: &str| {
        let startup = parse(&[&["--data-dir=d"], flags].concat(), &[("ZOO_CFG_EXTRA", extra)]);
        startup.map(|startup| startup.server.login_scheme)
    };
    let enforced = |schemes: &str| format!("enforce.auth.enabled=true enforce.auth.schemes={schemes}");
    let (both, certificates, passwords) = (&["--secure=s", "--users=u"], &["--secure=s"], &["--users=u"]);
    assert_eq!(scheme(both, &enforced("sasl")), Ok(Some("sasl")));
    assert_eq!(scheme(both, &enforced("x509")), Ok(Some("x509")));
    assert_eq!(scheme(both, &enforced("x509,sasl")), Ok(None));
    assert_eq!(scheme(both, &(enforced("digest") + " sessionRequireClientSASLAuth=true")), Ok(Some("sasl")));
    assert_eq!(scheme(&[], "enforce.auth.schemes=digest"), Ok(None), "ZooKeeper does not use it either");
    for (flags, schemes) in
        [(&both[..], "sasl,digest"), (both, "ip"), (certificates, "sasl"), (passwords, "x509")]
    {
        let refused = scheme(flags, &enforced(schemes));
        assert!(refused.is_err_and(|error| error.starts_with("enforce.auth.schemes")), "{schemes}");
    }
    assert!(
        scheme(certificates, "sessionRequireClientSASLAuth=true").is_err_and(|it| it.contains("--users"))
    );
}

#[test]
fn the_provider_for_prometheus_has_zookeepers_default_port() {
    let port = |more: &str| {
        let extra = format!(
            "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider {more}"
        );
        parse(&["--data-dir=d"], &[("ZOO_CFG_EXTRA", &extra)]).expect("settings").server.admin_port
    };
    assert_eq!([port(""), port("metricsProvider.httpPort=9")], [Some(7000), Some(9)]);
}

#[test]
fn the_options_for_containers_have_no_prefix() {
    let with =
        |option: &str| parse(&["--data-dir=d"], &[("JVMFLAGS", &format!("-Dznode.container.{option}"))]);
    let server = with("checkIntervalMs=5").expect("settings").server;
    assert_eq!(server.container_check_interval, Duration::from_millis(5));
    assert!(with("maxNeverUsedIntervalMs=5").is_err_and(|error| error.contains("maxNeverUsedIntervalMs")));
}

#[test]
fn a_demand_is_judged_by_the_settings_that_the_server_ends_up_with() {
    let tls = ["--data-dir=d", "--tls-cert=c", "--tls-key=k", "--tls-ca=a", "--tls-client-ca=a"];
    for (flags, extra, key) in [
        (&tls[..], "secureClientPort=2281 sslQuorum=true", "sslQuorum"),
        (&tls, "secureClientPort=2281 ssl.clientAuth=none", "ssl.clientAuth"),
        (&["--data-dir=d", "--secure=s", "--tls=allow"], "sslQuorum=true", "sslQuorum"),
        (&["--data-dir=d", "--secure=s"], "ssl.crl=true", "ssl.crl"),
        (&["--data-dir=d", "--secure=s"], "superUser=kafka", "superUser"),
    ] {
        let flags = super::PROFILE.command::<Flags>().get_matches_from([&["keeperd"], flags].concat());
        let mut flags = Flags::from_arg_matches(&flags).expect("valid");
        let environment = [("ZOO_CFG_EXTRA".to_owned(), extra.to_owned())].into();
        let unmet = super::zookeeper::apply(None, environment, &mut flags).expect(extra).unmet;
        assert!(unmet.is_some_and(|error| error.to_string().contains(key)), "{extra}");
    }
}

#[test]
fn the_options_of_a_java_env_count() {
    let folder = tempfile::tempdir().expect("a directory");
    let file = write(&folder, "zoo.cfg", "dataDir=/d");
    write(&folder, "java.env", "# -Dzookeeper.skipACL=yes\nexport JVMFLAGS=\"-Dzookeeper.tickTime=700\"\n");
    assert_eq!(parse(&["--config", &file], &[]).expect("valid").server.tick, Duration::from_millis(700));
    write(&folder, "java.env", "export CLIENT_JVMFLAGS=-Djava.security.auth.login.config=client.jaas");
    parse(&["--config", &file], &[]).expect("the server never sees the options of zkCli");
    write(&folder, "java.env", "JVMFLAGS=-Dzookeeper.sessionRequireClientSASLAuth=true");
    assert!(parse(&["--config", &file], &[]).is_err_and(|error| error.contains("SASLAuth")));
}

#[test]
fn a_required_login_counts_in_every_variable_that_reaches_the_jvm() {
    for name in ["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "KAFKA_OPTS", "_JAVA_OPTIONS"] {
        let parsed = parse(&["--data-dir=d"], &[(name, "-Dzookeeper.sessionRequireClientSASLAuth=true")]);
        assert!(parsed.is_err_and(|error| error.contains("SASLAuth")), "{name}");
    }
}

#[test]
fn a_file_without_a_tick_has_that_of_zookeeper() {
    let folder = tempfile::tempdir().expect("a directory");
    let file = write(&folder, "zookeeper.properties", "dataDir=/d");
    assert_eq!(parse(&["--config", &file], &[]).expect("valid").server.tick, Duration::from_secs(3));
}

#[test]
fn the_server_has_a_folder_of_its_own_in_zookeepers_directory() {
    let folder = tempfile::tempdir().expect("a directory");
    let [data, logs, other] = ["data", "logs", "other"].map(|name| folder.path().join(name));
    for directory in [&data, &logs] {
        fs::create_dir_all(directory.join("version-2")).expect("created");
    }
    let text = format!("dataDir={}\ndataLogDir={}\ndigest.enabled=false", data.display(), logs.display());
    let file = write(&folder, "zoo.cfg", &text);
    let startup = parse(&["--config", &file], &[]).expect("valid");
    assert_eq!(startup.server.data_dir, data.join("keeperd"));
    let checks = Checks { compares_digest: false, requires_log: true, has_other_voters: false };
    assert_eq!(startup.source, Some(Source { data_dir: data, log_dir: logs, checks }));
    let elsewhere =
        parse(&["--config", &file, "--data-dir", &other.display().to_string()], &[]).expect("valid");
    assert_eq!(elsewhere.server.data_dir, other);
    assert!(elsewhere.warnings.iter().any(|warning| warning.contains("is not imported")));
}
