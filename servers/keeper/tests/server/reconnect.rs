//! Clients that lose their connection during a request, and then check its outcome.

use quorumkv_keeper::wire::op;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::raw::{Client, create_request};
use crate::{config, start};

/// The error for an absent znode.
const NO_NODE: i32 = -101;

async fn exists(client: &mut Client<TcpStream>, path: &str) -> bool {
    let look = client.call(op::EXISTS, |encoder| {
        encoder.string(path).boolean(false);
    });
    match look.await {
        Ok(_) => true,
        Err(NO_NODE) => false,
        Err(error) => panic!("{path}: error {error}"),
    }
}

/// If a client were told that its znode does not exist, it would create another one, and wait for the first
/// one for ever.
#[tokio::test(flavor = "multi_thread")]
async fn a_znode_that_is_absent_after_reconnecting_never_appears_later() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = start(config(dir.path())).await;
    let mut other = Client::connect(server.address()).await;
    let mut missing = Vec::new();
    for number in 0..100 {
        let path = format!("/lock-{number}");
        let mut client = Client::connect(server.address()).await;
        client.stream.write_all(&create_request(1, &path, b"", 1)).await.expect("written");
        let (session, password) = (client.session, std::mem::take(&mut client.password));
        // Every other client does not know yet that its first connection is lost.
        let kept = (number % 2 == 0).then_some(client);
        let mut again = Client::resume(server.address(), session, &password).await;
        if !exists(&mut again, &path).await {
            missing.push(path);
        }
        drop(kept);
    }
    // Once this is answered, all earlier requests are done.
    other.create("/after", b"").await.expect("created");
    for path in &missing {
        assert!(!exists(&mut other, path).await, "{path} was created after all");
    }
    server.stop().await.expect("stopped");
}
