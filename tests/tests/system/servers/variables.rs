//! Variables that a container gets without its user writing them, and invalid ones.

use std::process::Command;

use anyhow::{Result, ensure};
use quorumkv_tests::cluster::kvctl_binary;
use quorumkv_tests::server::{PROGRAMS, Server};

/// All variables that the help of a program lists.
fn variables_of(server: &Server) -> Result<Vec<String>> {
    let help = Command::new(server.binary()).arg("--help").env_clear().output()?.stdout;
    let help = String::from_utf8(help)?;
    let name = |rest: &str| rest.trim_start().split(['=', ']']).next().map(ToOwned::to_owned);
    Ok(help.split("[env:").skip(1).filter_map(name).collect())
}

/// What Kubernetes sets for a service with one named port.
fn service_links(service: &str) -> Vec<(String, &'static str)> {
    let links = [
        ("PORT", "tcp://127.0.0.1:1"),
        ("SERVICE_HOST", "127.0.0.1"),
        ("SERVICE_PORT", "1"),
        ("SERVICE_PORT_CLIENT", "1"),
        ("PORT_1_TCP", "tcp://127.0.0.1:1"),
        ("PORT_1_TCP_ADDR", "127.0.0.1"),
        ("PORT_1_TCP_PORT", "1"),
        ("PORT_1_TCP_PROTO", "tcp"),
    ];
    links.map(|(suffix, value)| (format!("{service}_{suffix}"), value)).into()
}

#[tokio::test]
async fn empty_variables_and_service_links_are_ignored() -> Result<()> {
    for program in PROGRAMS {
        let mut server = Server::prepare(program)?;
        let prefix = program.to_uppercase();
        let empty: Vec<_> = variables_of(&server)?.into_iter().map(|name| (name, "")).collect();
        ensure!(empty.len() > 10, "{program} has the variables {empty:?}");
        let services = ["", "_ADMIN", "_ZOOKEEPER", "_PEER", "_PAGE", "_SECURE", "_0"];
        let mut links: Vec<_> =
            services.iter().flat_map(|name| service_links(&format!("{prefix}{name}"))).collect();
        // A mistyped variable is still reported.
        links.push((format!("{prefix}_PROT"), "1"));
        // So are the empty ones that would have turned TLS or logins on.
        let protections = 7;
        for (variables, warnings) in [(empty, protections), (links, 1)] {
            server.start(|command| _ = command.envs(variables)).await?;
            ensure!(server.stop().await?.success());
            let log = server.log();
            ensure!(
                log.contains(" INFO ") && log.matches(&format!("{prefix}_")).count() == warnings,
                "{log}"
            );
        }
    }
    Ok(())
}

#[tokio::test]
async fn an_invalid_value_is_reported_under_the_name_by_which_it_was_given() -> Result<()> {
    for program in PROGRAMS {
        let mut server = Server::prepare(program)?;
        for (flag, value) in [
            ("port", "many"),
            ("insecure", "perhaps"),
            ("log-format", "xml"),
            ("max-connections", "0"),
            ("host", "somewhere"),
            ("log", "a=b=c"),
        ] {
            let name = format!("{program}_{flag}").to_uppercase().replace('-', "_");
            let flag = format!("--{flag}");
            for (arguments, named, not_named) in
                [(None, &name, &flag), (Some(format!("{flag}={value}")), &flag, &name)]
            {
                server.spawn(0o022, |command| _ = command.env(&name, value).args(arguments))?;
                let (status, log) = (server.wait_exit().await?, server.log());
                ensure!(status.code() == Some(2) && log.contains(named) && !log.contains(not_named), "{log}");
            }
        }
    }
    Ok(())
}

#[test]
fn a_subcommand_treats_variables_as_the_server_does() -> Result<()> {
    let server = Server::prepare("sequeld")?;
    for (value, words) in [("", "required arguments were not provided"), ("a:b", "SEQUELD_ZOOKEEPER: ")] {
        let output = Command::new(server.binary()).arg("status").env("SEQUELD_ZOOKEEPER", value).output()?;
        let reason = String::from_utf8(output.stderr)?;
        ensure!(!output.status.success() && reason.contains(words), "{reason}");
    }
    Ok(())
}

#[test]
fn kvctl_takes_an_empty_variable_for_unset_and_names_an_invalid_one() -> Result<()> {
    // This command checks the endpoints, and connects to none.
    let kvctl = |endpoints: &str| {
        anyhow::Ok(
            Command::new(kvctl_binary()?)
                .args(["completions", "bash"])
                .env("KVCTL_ENDPOINTS", endpoints)
                .output()?,
        )
    };
    let output = kvctl("")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let output = kvctl("host:port")?;
    let reason = String::from_utf8(output.stderr)?;
    ensure!(output.status.code() == Some(2) && reason.contains("KVCTL_ENDPOINTS"), "{reason}");
    Ok(())
}
