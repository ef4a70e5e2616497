//! Administrative requests that reach a follower.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Result, bail};
use quorumkv_broker::wire::topics::{CreatableTopic, CreateTopicsRequest};
use quorumkv_broker::wire::{ErrorCode, Request, Response};
use quorumkv_tests::brokerd::Cluster;

const VERSION: i16 = 7;

/// Creates a topic through a broker, and returns the error code.
fn create_topic(address: &str, name: String) -> Result<i16> {
    let topic = CreatableTopic { name, num_partitions: 1, replication_factor: -1, ..Default::default() };
    let request = Request::CreateTopics(CreateTopicsRequest { topics: vec![topic], ..Default::default() });
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    stream.write_all(&request.encode(VERSION, 1, "test").concat())?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; usize::try_from(u32::from_be_bytes(length))?];
    stream.read_exact(&mut frame)?;
    match Response::decode(frame.into(), request.key(), VERSION)? {
        (_, Response::CreateTopics(response)) => Ok(response.topics[0].error_code),
        other => bail!("{other:?}"),
    }
}

#[test]
fn every_broker_creates_topics() -> Result<()> {
    let cluster = Cluster::start(3)?;
    let exists = ErrorCode::TopicAlreadyExists.number();
    for at in 0..3 {
        // An election may interrupt an attempt, before or after the topic is created.
        cluster.wait_until("the topic is created", |cluster| {
            let error = create_topic(&cluster.address(at), format!("topic-{at}"));
            Ok(error.is_ok_and(|error| error == 0 || error == exists))
        })?;
    }
    cluster.wait_until("the page lists the topics", |cluster| {
        let page = cluster.page(0, "/")?;
        Ok((0..3).all(|at| page.contains(&format!("topic-{at}"))))
    })
}
