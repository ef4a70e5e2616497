//! Requests over a plain connection: metrics over HTTP, and ZooKeeper's four-letter words.

use std::io;
use std::time::Duration;

use quorumkv_client::Endpoint;
use quorumkv_secure::http_client;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The maximum size of a response in bytes.
const MAX_ANSWER_BYTES: usize = 16 << 20;

/// Sends a request and reads the response until EOF. The error is a human-readable message.
pub(super) async fn request(endpoint: &Endpoint, question: &str, time: Duration) -> Result<String, String> {
    text_within(time, exchange(endpoint, question)).await
}

async fn text_within(
    time: Duration,
    answer: impl Future<Output = io::Result<Vec<u8>>>,
) -> Result<String, String> {
    match timeout(time, answer).await {
        Ok(Ok(answer)) => Ok(String::from_utf8_lossy(&answer).into_owned()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no response within {time:?}")),
    }
}

async fn exchange(endpoint: &Endpoint, question: &str) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(endpoint.as_str()).await?;
    stream.write_all(question.as_bytes()).await?;
    let mut answer = Vec::new();
    stream.take(MAX_ANSWER_BYTES as u64).read_to_end(&mut answer).await?;
    Ok(answer)
}

/// The content at a path of an HTTP server.
pub(super) async fn get(endpoint: &Endpoint, path: &str, time: Duration) -> Result<String, String> {
    text_within(time, fetch(endpoint, path)).await
}

async fn fetch(endpoint: &Endpoint, path: &str) -> io::Result<Vec<u8>> {
    let stream = TcpStream::connect(endpoint.as_str()).await?;
    let response = http_client::get(stream.into(), endpoint.as_str(), path, &[], MAX_ANSWER_BYTES).await?;
    match response.status().as_u16() {
        200 => Ok(response.into_body()),
        _ => Err(io::Error::other(format!("{path} returned {}", response.status()))),
    }
}

/// A metric without labels in Prometheus's text format.
pub(super) fn metric(text: &str, name: &str) -> Option<f64> {
    let value = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok();
    text.lines().find_map(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_found_by_their_whole_name() {
        let text = "# HELP a_count x\na_count_total 7\na_count 3\nb 1.5e-05\n";
        assert_eq!(metric(text, "a_count"), Some(3.0));
        assert_eq!(metric(text, "b"), Some(1.5e-5));
        assert_eq!(metric(text, "c"), None);
    }
}
