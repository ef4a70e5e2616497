//! `sequeld status`: the servers of a log.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::Parser;

use super::{CommandError, SecurityFlags, close, print_line, session};
use crate::config::connect_string;
use crate::server::servers::{ServerInfo, differing_installations, list};

/// Shows the servers of a log and their positions. Exits with status 1 if one of them is not serving, or
/// their databases differ.
#[derive(Parser, Clone, Debug)]
#[command(
    name = "sequeld status",
    max_term_width = 110,
    after_help = "Example:\n  sequeld status --zookeeper zoo1:2181,zoo2:2181/shop"
)]
pub struct ShowStatus {
    /// ZooKeeper or keeperd, as for the servers: HOST:PORT,…/PATH
    #[arg(long, env = "SEQUELD_ZOOKEEPER", value_name = "HOST:PORT")]
    pub zookeeper: String,
    /// Print one JSON object
    #[arg(long)]
    pub json: bool,
    /// The security flags of a server of the log.
    #[command(flatten)]
    pub security: SecurityFlags,
}

impl ShowStatus {
    /// Prints the status.
    ///
    /// # Errors
    ///
    /// ZooKeeper does not respond.
    pub async fn run(self) -> Result<ExitCode, CommandError> {
        let connect = connect_string(&self.zookeeper)?;
        let session = session(&connect, &self.security.open()?).await?;
        let servers = list(&session, connect.root()).await;
        close(session).await;
        let servers = servers?;
        let all_serve = !servers.is_empty()
            && servers.values().all(|(about, runs)| *runs && about.serving && about.difference.is_none());
        if self.json {
            let object: serde_json::Map<String, serde_json::Value> = servers
                .iter()
                .map(|(name, (about, runs))| {
                    let mut value = serde_json::to_value(about).unwrap_or_default();
                    value["running"] = (*runs).into();
                    (name.clone(), value)
                })
                .collect();
            print_line(serde_json::Value::Object(object).to_string());
        } else if servers.is_empty() {
            print_line(format!("no server is registered at {connect}"));
        } else {
            let newest = servers.values().map(|(about, _)| about.position).max().unwrap_or(0);
            print_line(format!(
                "{:<24} {:<24} {:<10} {:>12} {:>8}",
                "NAME", "ADDRESS", "STATE", "POSITION", "BEHIND"
            ));
            for (name, (about, runs)) in &servers {
                let state = match (runs, about.serving) {
                    (false, _) => "away",
                    (true, true) => "serves",
                    (true, false) if about.diverged.is_some() => "diverged",
                    (true, false) if about.outvoted => "differs",
                    (true, false) if about.trouble.is_some() => "stuck",
                    (true, false) => "replays",
                };
                let behind = newest - about.position;
                print_line(format!(
                    "{name:<24} {:<24} {state:<10} {:>12} {behind:>8}",
                    about.address, about.position
                ));
                for trouble in about.trouble.iter().chain(&about.difference).filter(|_| *runs) {
                    print_line(format!("  {trouble}"));
                }
            }
            open_turn(&servers).into_iter().for_each(print_line);
            let installations = servers.iter().map(|(name, (about, _))| (name, &about.installation));
            differing_installations(installations).into_iter().for_each(print_line);
        }
        Ok(if all_serve { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

/// Names the transaction for which all writes wait, once it has held its turn for a second.
fn open_turn(servers: &BTreeMap<String, (ServerInfo, bool)>) -> Option<String> {
    let running = servers.values().filter(|(_, runs)| *runs).filter_map(|(about, _)| about.turn.as_ref());
    let turn = running.max_by_key(|turn| (turn.position, turn.seconds)).filter(|turn| turn.seconds > 0)?;
    let holder = servers.iter().find(|(_, (about, _))| about.sender == turn.sender);
    Some(format!(
        "all writes have been waiting for {} s for the open transaction at position {}: {}, at {}",
        turn.seconds,
        turn.position,
        turn.client,
        holder.map_or("a server that has restarted", |(name, _)| name)
    ))
}
