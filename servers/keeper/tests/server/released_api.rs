//! Programs written against a released build keep compiling.

use std::ffi::OsStr;

use clap::{CommandFactory, Parser};
use prometheus_client::registry::Registry;
use quorumkv_keeper::config::flags::Flags;
use quorumkv_keeper::config::{Config, PROFILE, settings};
use quorumkv_keeper::monitoring::register_build;
use quorumkv_keeper::process::LogFormat;

#[test]
fn the_command_of_the_flags_is_that_of_keeperd() {
    let mut command = Flags::command();
    let servers = command.get_arguments().find(|arg| arg.get_id() == "servers").expect("a flag");
    assert_eq!(servers.get_env(), Some(OsStr::new("KEEPERD_SERVERS")));
    assert!(command.get_version().is_some());
    let help = command.render_long_help().to_string();
    assert_eq!(help, PROFILE.command::<Flags>().render_long_help().to_string());
    assert!(help.starts_with("A coordination server") && help.contains("Examples:"), "{help}");
    assert_eq!(help.matches("although").count(), 1, "{help}");
    let flags = Flags::try_parse_from(["keeperd", "--insecure", "--port", "7"]).expect("flags");
    assert_eq!((flags.insecure, flags.port), (Some(true), Some(7)));
}

#[test]
fn settings_have_their_released_names() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("keeperd.toml");
    std::fs::write(&file, "port = 7").expect("written");
    let matches = Flags::command().get_matches_from(["keeperd", "--data-dir=d", "--log=debug"]);
    let flags: Flags = settings::layered(&matches, |_| Some(file.clone())).expect("settings");
    assert_eq!((flags.port, flags.log.as_deref()), (Some(7), Some("debug")));
    let config = Config::from_matches(&matches).expect("settings");
    assert_eq!((config.log.as_str(), config.log_format), ("debug", LogFormat::Human));
    let names = ["KEEPERD_PORT", "KEEPERD_PROT", "PATH"].map(String::from).into_iter();
    assert_eq!(settings::unknown_variables("KEEPERD_", &Flags::command(), names), ["KEEPERD_PROT"]);
}

#[test]
fn the_build_is_a_metric() {
    let (mut registry, mut text) = (Registry::default(), String::new());
    register_build(&mut registry, "1", "abc");
    prometheus_client::encoding::text::encode(&mut text, &registry).expect("encoded");
    assert!(text.contains(r#"build_info{version="1",commit="abc"} 1"#), "{text}");
}
