//! The addresses for clients and metrics, and what each serves.

use std::sync::Arc;
use std::time::Duration;

use quorumkv_etcd::port::PortRules;
use quorumkv_secure::Mode;

use super::error::{CommandError, invalid};
use super::given::Given;
use super::{tokens, urls};
use crate::config::Endpoint;
use crate::url::Url;

/// etcd's defaults and bounds.
const PROGRESS_INTERVAL: Duration = Duration::from_mins(10);
const MIN_PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The first endpoint serves gRPC.
pub(super) fn endpoints(given: &Given) -> Result<Vec<Endpoint>, CommandError> {
    let rules = rules(given)?;
    let has_http = given.list("listen-client-http-urls").is_empty();
    let mut all: Vec<Endpoint> = Vec::new();
    for (flag, default, rules) in [
        ("listen-client-urls", Some(urls::localhost(false, 2379)), PortRules { has_http, ..rules.clone() }),
        ("listen-client-http-urls", None, PortRules { has_grpc: false, ..rules }),
        ("listen-metrics-urls", None, PortRules::default()),
    ] {
        let (rules, earlier) = (Arc::new(rules), all.len());
        for url in urls::list(given, flag, default.as_slice())? {
            let (address, tls) =
                (urls::socket(flag, &url)?, if url.is_tls { Mode::Require } else { Mode::Off });
            match all.iter().position(|other| other.address.collides_with(&address)) {
                Some(at) if at < earlier => {
                    return Err(invalid(flag, format!("{address} is a client URL already")));
                }
                Some(at) if all[at].tls != tls => all[at].tls = Mode::Allow,
                Some(_) => {}
                None => {
                    let is_for_probes = flag == "listen-metrics-urls";
                    all.push(Endpoint { address, tls, is_for_probes, rules: Arc::clone(&rules) });
                }
            }
        }
    }
    Ok(all)
}

/// The URLs that the list of members shows for clients.
pub(super) fn advertised(given: &Given, first: &Endpoint) -> Result<Vec<Url>, CommandError> {
    let default = match first.address.tcp().filter(|address| address.port() > 0) {
        Some(address) => vec![urls::localhost(first.tls == Mode::Require, address.port())],
        None => urls::list(given, "listen-client-urls", &[])?,
    };
    urls::list(given, "advertise-client-urls", &default)
}

fn rules(given: &Given) -> Result<PortRules, CommandError> {
    let interval = given.time("watch-progress-notify-interval");
    let interval = interval.or(given.time("experimental-watch-progress-notify-interval"));
    Ok(PortRules {
        has_gateway: given.switch("enable-grpc-gateway").unwrap_or(true),
        hosts: given.list("host-whitelist"),
        origins: given.list("cors"),
        max_streams: given.number("max-concurrent-streams", 0).filter(|most| *most > 0).unwrap_or(u32::MAX),
        progress_interval: Some(interval.unwrap_or(PROGRESS_INTERVAL).max(MIN_PROGRESS_INTERVAL)),
        tokens: tokens::scheme(given)?,
        ..PortRules::default()
    })
}
