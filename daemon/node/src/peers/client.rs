//! Connects the node's ZooKeeper client to its keeper, through pipes in memory.

use std::sync::Arc;

use futures::StreamExt;
use quorumkv_keeper::core::ConnectionId;
use quorumkv_zookeeper::LocalServer;
use tokio::io::{AsyncWriteExt, DuplexStream, split};
use tokio::sync::mpsc;
use tokio_util::codec::{FramedRead, LengthDelimitedCodec};

use super::mesh::Mesh;
use super::participant::Input;

/// The capacity of the queue of replies. When it is full, the connection is closed, and the client reconnects.
const QUEUED_REPLIES: usize = 1024;

impl Mesh {
    /// The keeper, as the ZooKeeper client reaches it.
    pub(crate) fn keeper(self: &Arc<Self>) -> LocalServer {
        // When it is full, the client waits.
        let (connections, mut opened) = mpsc::channel(1);
        let mesh = Arc::clone(self);
        self.spawn(async move {
            while let Some(pipe) = opened.recv().await {
                mesh.spawn(Arc::clone(&mesh).serve_client(pipe));
            }
        });
        LocalServer { connections, is_serving: self.is_serving.subscribe() }
    }

    async fn serve_client(self: Arc<Self>, pipe: DuplexStream) {
        let (sender, mut replies) = mpsc::channel(QUEUED_REPLIES);
        let client = {
            let mut shared = self.shared.lock();
            shared.last_id += 1;
            let client = ConnectionId(shared.last_id);
            shared.clients.insert(client, sender);
            client
        };
        self.handle(Input::ClientOpened(client, rand::random()));
        let (reader, mut writer) = split(pipe);
        let read = async {
            let mut packets = FramedRead::new(reader, LengthDelimitedCodec::new());
            while let Some(Ok(packet)) = packets.next().await {
                self.handle(Input::ClientPacket(client, packet.freeze()));
            }
        };
        let write = async {
            while let Some(bytes) = replies.recv().await {
                if writer.write_all(&bytes).await.is_err() {
                    break;
                }
            }
        };
        tokio::select! {
            () = read => {}
            () = write => {}
        }
        self.shared.lock().clients.remove(&client);
        self.handle(Input::ClientClosed(client));
    }
}
