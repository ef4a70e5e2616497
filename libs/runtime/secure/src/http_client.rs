//! One HTTP/1.1 request over a [`Stream`].

use std::error::Error;
use std::io;
use std::pin::pin;

use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;

use crate::stream::Stream;

/// Sends a GET, reads the whole response of any status, and closes the stream. `authority` is the `Host` header.
/// There is no deadline; dropping the future closes the stream.
///
/// # Errors
/// The path or a header is invalid, the connection fails, or the response is not HTTP, incomplete or too large.
pub async fn get(
    stream: Stream,
    authority: &str,
    path: &str,
    headers: &[(&str, &str)],
    max_body_bytes: usize,
) -> io::Result<Response<Vec<u8>>> {
    let mut request = Request::get(path).header("host", authority);
    for &(name, value) in headers {
        request = request.header(name, value);
    }
    send(stream, request.body(String::new()).map_err(io::Error::other)?, max_body_bytes).await
}

/// Like [`get`], for any request.
///
/// # Errors
/// As for [`get`].
pub async fn send(
    stream: Stream,
    request: Request<String>,
    max_body_bytes: usize,
) -> io::Result<Response<Vec<u8>>> {
    let (mut sender, connection) =
        http1::handshake::<_, String>(TokioIo::new(stream)).await.map_err(with_cause)?;
    let mut response = pin!(async move {
        let (head, body) = sender.send_request(request).await.map_err(with_cause)?.into_parts();
        io::Result::Ok(Response::from_parts(head, read_body(body, max_body_bytes).await?))
    });
    tokio::select! {
        biased;
        result = &mut response => result,
        // A connection that ends has passed its data or its error on to the response.
        _ = connection => response.await,
    }
}

async fn read_body(mut body: Incoming, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(with_cause)?.into_data() else { continue };
        if bytes.len() + data.len() > max_bytes {
            return Err(io::Error::other(format!("the response has more than {max_bytes} bytes")));
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes)
}

/// Appends the cause, which hyper's messages omit.
fn with_cause(error: hyper::Error) -> io::Error {
    match error.source() {
        Some(cause) => io::Error::other(format!("{error}: {cause}")),
        None => io::Error::other(error),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Requests at most four bytes from a server that sends `answer` and closes the connection.
    async fn get_from(answer: &str) -> io::Result<Response<Vec<u8>>> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let server = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(char::from(socket.read_u8().await.unwrap()));
            }
            assert_eq!(head, "GET /page HTTP/1.1\r\nhost: kv1:80\r\naccept: */*\r\n\r\n");
            socket.write_all(answer.as_bytes()).await.unwrap();
        };
        let headers = [("accept", "*/*")];
        tokio::join!(get(client.into(), "kv1:80", "/page", &headers, 4), server).0
    }

    #[tokio::test]
    async fn a_body_is_read_in_each_framing() {
        for answer in [
            "HTTP/1.1 404 X\r\nContent-Length: 4\r\n\r\nabcd",
            "HTTP/1.1 404 X\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n2\r\ncd\r\n0\r\n\r\n",
            "HTTP/1.0 404 X\r\n\r\nabcd",
        ] {
            let response = get_from(answer).await.unwrap();
            assert_eq!(response.status().as_u16(), 404, "{answer}");
            assert_eq!(response.into_body(), b"abcd", "{answer}");
        }
    }

    #[tokio::test]
    async fn a_missing_foreign_truncated_or_oversized_response_is_an_error() {
        for answer in [
            "",
            "SSH-2.0\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nabc",
            "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nabcde",
        ] {
            assert!(get_from(answer).await.is_err(), "{answer}");
        }
    }
}
