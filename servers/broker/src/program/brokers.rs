//! `brokerd brokers`: lists the brokers of a cluster, and removes one.

use std::io;
use std::time::Duration;

use clap::Parser;
use quorumkv_server::command_line::print_result;
use thiserror::Error;

use crate::server::client::{ask, ask_within};
use crate::wire::admin::UnregisterBrokerRequest;
use crate::wire::meta::{DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse};
use crate::wire::{Request, Response, address};

/// The version of `DescribeCluster` that lists offline brokers too.
const DESCRIBE_CLUSTER: i16 = 2;

/// How long the leader may take to answer a removal. It gives up sooner by itself.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Lists the brokers of a cluster, and removes one that has stopped for good.
#[derive(Parser, Clone, Debug)]
#[command(name = "brokerd brokers", max_term_width = 110)]
pub struct Brokers {
    /// Any broker of the cluster
    #[arg(long, value_name = "HOST:PORT", default_value = "localhost:9092")]
    broker: String,
    /// Remove the broker with this number, which has to be offline, so that it has no vote any more
    #[arg(long, value_name = "N")]
    remove: Option<u8>,
}

/// Why the command fails.
#[derive(Debug, Error)]
pub enum BrokersError {
    /// A broker does not answer.
    #[error("no answer from a broker at {0}: {1}")]
    Unanswered(String, io::Error),
    /// The cluster has no leader.
    #[error("no broker leads: start a majority of the brokers, and try again")]
    NoLeader,
    /// The leader refuses the removal.
    #[error("{0}")]
    Refused(String),
}

impl Brokers {
    /// Removes a broker if that is asked for, and prints those that the cluster has.
    ///
    /// # Errors
    /// [`BrokersError`].
    pub async fn run(self) -> Result<(), BrokersError> {
        let mut cluster = describe(&self.broker).await?;
        if let Some(number) = self.remove {
            let leader = cluster.brokers.iter().find(|broker| broker.broker_id == cluster.controller_id);
            let leader = leader.map(|it| address(&it.host, it.port)).ok_or(BrokersError::NoLeader)?;
            remove(&leader, number).await?;
            cluster = describe(&leader).await?;
        }
        let row = |broker: &DescribeClusterBroker| {
            let state = match (broker.broker_id == cluster.controller_id, broker.is_fenced) {
                (true, _) => "leader",
                (false, true) => "offline",
                (false, false) => "follower",
            };
            format!("{:<4}{state:<10}{}\n", broker.broker_id, address(&broker.host, broker.port))
        };
        let rows: String = cluster.brokers.iter().map(row).collect();
        print_result("brokerd brokers", &format!("ID  STATE     ADDRESS\n{rows}"));
        Ok(())
    }
}

async fn describe(at: &str) -> Result<DescribeClusterResponse, BrokersError> {
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    match ask(at, &Request::DescribeCluster(request), DESCRIBE_CLUSTER).await {
        Ok(Response::DescribeCluster(cluster)) => Ok(cluster),
        other => Err(unanswered(at, other)),
    }
}

async fn remove(leader: &str, number: u8) -> Result<(), BrokersError> {
    let request = Request::UnregisterBroker(UnregisterBrokerRequest { broker_id: i32::from(number) });
    match ask_within(REMOVAL_TIMEOUT, leader, &request, 0).await {
        Ok(Response::UnregisterBroker(answer)) if answer.error_code == 0 => Ok(()),
        Ok(Response::UnregisterBroker(answer)) => Err(BrokersError::Refused(
            answer.error_message.unwrap_or_else(|| format!("error {}", answer.error_code)),
        )),
        other => Err(unanswered(leader, other)),
    }
}

fn unanswered(at: &str, answer: io::Result<Response>) -> BrokersError {
    BrokersError::Unanswered(at.to_owned(), answer.err().unwrap_or_else(|| io::ErrorKind::InvalidData.into()))
}
