//! Requests to the admin port and etcd's JSON gateway.

use std::io;
use std::time::Duration;

use anyhow::{Context, Result};
use http::Request;
use quorumkv_secure::{ClientTls, alpn, http_client};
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
        let stream = match tls {
            Some(tls) => tls.handshake(socket, "127.0.0.1", alpn::HTTP1).await?,
            None => socket.into(),
        };
        let request =
            Request::builder().method(method).uri(path).header("host", "127.0.0.1").header("accept", accept);
        http_client::send(stream, request.body(body.to_owned()).map_err(io::Error::other)?, usize::MAX).await
    };
    let answer = timeout(TIMEOUT, exchange).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let answer = answer.with_context(|| format!("cannot {method} {path} at port {port}"))?;
    Ok(HttpAnswer { status: answer.status().as_u16(), body: String::from_utf8(answer.into_body())? })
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
}
