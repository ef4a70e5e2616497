//! A minimal HTTP client for the admin port and etcd's JSON gateway.

use std::io;
use std::time::Duration;

use anyhow::{Context, Result};
use quorumkv_secure::{ClientTls, alpn};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long an answer may take.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A node's answer over HTTP.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HttpAnswer {
    /// The status code, such as 200 or 503.
    pub status: u16,
    /// The body.
    pub body: String,
}

pub(crate) async fn get(port: u16, path: &str, accept: &str) -> Result<HttpAnswer> {
    request(port, None, "GET", path, accept, "").await
}

pub(super) async fn request(
    port: u16,
    tls: Option<&ClientTls>,
    method: &str,
    path: &str,
    accept: &str,
    body: &str,
) -> Result<HttpAnswer> {
    let exchange = async {
        let socket = TcpStream::connect(("127.0.0.1", port)).await?;
        let mut stream = match tls {
            Some(tls) => tls.handshake(socket, "127.0.0.1", alpn::HTTP1).await?,
            None => socket.into(),
        };
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nAccept: {accept}\r\nConnection: close\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        io::Result::Ok(answer)
    };
    let answer = timeout(TIMEOUT, exchange).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let answer = answer.with_context(|| format!("cannot {method} {path} at port {port}"))?;
    parse(&answer).with_context(|| format!("port {port} answered {:?}", answer.lines().next()))
}

fn parse(answer: &str) -> Option<HttpAnswer> {
    let (head, body) = answer.split_once("\r\n\r\n")?;
    let status = head.strip_prefix("HTTP/1.1 ")?.split(' ').next()?.parse().ok()?;
    Some(HttpAnswer { status, body: body.to_owned() })
}

/// The sum of all lines of this metric, whatever their labels.
pub(crate) fn metric(text: &str, name: &str) -> f64 {
    let value = |line: &str| {
        let rest = line.strip_prefix(name)?;
        let rest = if rest.starts_with('{') { rest.split_once('}')?.1 } else { rest };
        rest.strip_prefix(' ')?.parse::<f64>().ok()
    };
    text.lines().filter_map(value).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_summed_over_its_labels_and_not_mixed_with_longer_names() {
        let text = "# TYPE kvd_a counter\nkvd_a_total{code=\"x\"} 2\nkvd_a_total{code=\"y\"} 3\nkvd_a 7\n";
        assert_eq!(
            (metric(text, "kvd_a_total"), metric(text, "kvd_a"), metric(text, "kvd")),
            (5.0, 7.0, 0.0)
        );
    }

    #[test]
    fn an_answer_has_a_status_and_a_body() {
        let answer = parse("HTTP/1.1 503 Service Unavailable\r\nA: b\r\n\r\nnot ready\n").unwrap();
        assert_eq!(answer, HttpAnswer { status: 503, body: "not ready\n".to_owned() });
        assert_eq!(parse("SSH-2.0"), None);
    }
}
