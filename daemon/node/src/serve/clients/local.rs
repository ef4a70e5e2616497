//! A client within this process. Its requests are checked, admitted and audited like those of a connection.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use quorumkv_protocol::{ErrorCode, Request, Response};
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::timeout_at;

use super::{ClientConnection, Clients};
use crate::metrics::{Kind, Received};
use crate::serve::origin::Origin;
use crate::shared::Session;
use crate::shared::replies::{Connection, Queued, ReplyTo, failure};

/// The replica answers by a request's deadline, but the owner's queue may hold the request for longer.
const GRACE: Duration = Duration::from_secs(1);

/// Sends requests in the name of a session. They are not part of the latency metrics.
pub(crate) struct LocalClient(ClientConnection);

impl Clients {
    /// A client for a session whose own client is at `peer`.
    pub(crate) fn local(&self, session: Session, peer: SocketAddr) -> LocalClient {
        let origin = Origin { peer, local: SocketAddr::from(([0, 0, 0, 0], 0)) };
        LocalClient(ClientConnection {
            clients: self.clone(),
            origin,
            session,
            forwarded: false,
            is_node: false,
        })
    }
}

impl LocalClient {
    pub(crate) async fn call(&self, request: Request, timeout: Duration) -> Response {
        let (client, now) = (&self.0, Instant::now());
        #[expect(clippy::disallowed_methods, reason = "it holds one response")]
        let (responses, mut queue) = unbounded_channel();
        let answered = async {
            let slot = Connection::new(client.clients.memory.clone(), client.session.clone()).slot().await;
            let reply =
                ReplyTo::new(responses, 0, Received { at: now, kind: Kind::of(&request) }, slot, None);
            let mut events = Vec::new();
            client.handle(request, None, now, timeout, reply, &mut events).await;
            client.send_events(&mut events).await;
            queue.recv().await
        };
        match timeout_at((now + timeout + GRACE).into(), Box::pin(answered)).await {
            Ok(Some(Queued { response, .. })) => response.body,
            Ok(None) | Err(_) => failure(ErrorCode::OutcomeUnknown, "this node has not answered in time"),
        }
    }
}
