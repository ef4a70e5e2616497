//! The connections of the mesh. A node dials every address that it knows, and each connection carries messages both
//! ways. So a node that is new, or has moved, is heard by nodes that do not know its address.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use quorumkv_links::frames::{self, ConnectionError, HELLO_TIMEOUT, Writer};
use quorumkv_net::Backoff;
use quorumkv_protocol::hello::Hello;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::announcement::{Announcement, Message};
use super::mesh::Mesh;
use super::participant::{Input, LinkId};
use crate::shared::unstarted::is_unstarted;
use crate::shared::{MESH_ROLE, MeshLink, NO_MESH};

/// The longest message: an append of a keeper, or the announcement of a cluster with all its members.
const FRAME_LIMIT: u32 = 4 << 20;

/// The most connections at once; each member needs two. Further ones from other nodes are closed.
const MAX_LINKS: usize = 256;

/// The capacity of a connection's queue. When it is full, the connection is closed.
const QUEUED_MESSAGES: usize = 1024;

const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);

/// A connection on which nothing arrives for this long is closed.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);

/// The bounds of the pause between attempts to connect. The first attempts show whether a peer has died.
const MIN_BACKOFF: Duration = Duration::from_millis(2);
const MAX_BACKOFF: Duration = Duration::from_millis(250);

/// The outcome of an attempt to connect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Contact {
    Open(LinkId),
    /// The address is another name of this node.
    Itself,
    /// A node answers that has no keeper of its own.
    Outside(String),
    /// Nothing listens.
    Down,
    Failed(String),
}

impl Mesh {
    /// Starts to accept connections, and to dial.
    pub(super) fn connect(self: &Arc<Self>) {
        // When it is full, the handshakes wait.
        let (sender, mut accepted) = mpsc::channel::<MeshLink>(16);
        self.node.topology.mesh.get_or_init(|| sender);
        let mesh = Arc::clone(self);
        self.spawn(async move {
            while let Some(link) = accepted.recv().await {
                if mesh.shared.lock().links.len() < MAX_LINKS {
                    let serving = Arc::clone(&mesh);
                    mesh.spawn(async move { serving.serve(link, None, &serving.closing).await });
                }
            }
        });
        self.spawn(Arc::clone(self).follow_addresses());
    }

    /// The addresses of the members, and the seeds while this node hears no leader.
    pub(super) fn addresses(&self) -> BTreeSet<String> {
        let shared = self.shared.lock();
        let Announcement { node, address, directory, replica, application, .. } = &shared.participant.own;
        let configurations =
            directory.iter().map(|it| &it.configuration).chain(replica.iter().map(|it| &it.configuration));
        let members = configurations.flat_map(|it| it.members()).filter(|it| it.node != *node);
        let registered = directory.iter().flat_map(|it| &it.registrations).map(|(_, (_, it))| &it.address);
        let is_led = replica.as_ref().is_some_and(|it| it.leader.is_some());
        // A member's flags may have outdated schemes, which its directory corrects.
        let seeks = !is_led && (directory.is_some() || application.is_some());
        let all =
            members.map(|it| &it.address).chain(registered).chain(shared.seeds.iter().filter(|_| seeks));
        all.filter(|it| *it != address && !is_unstarted(it)).cloned().collect()
    }

    async fn follow_addresses(self: Arc<Self>) {
        let (mut changes, mut dialed) = (self.changes.subscribe(), BTreeMap::<String, DropGuard>::new());
        let mut added = BTreeMap::new();
        loop {
            let addresses = self.addresses();
            // In this order, no address is dialled before its scheme is known.
            self.publish_urls(&mut added);
            dialed.retain(|address, _| addresses.contains(address));
            self.shared.lock().contacts.retain(|address, _| addresses.contains(address));
            for address in addresses {
                dialed.entry(address).or_insert_with_key(|address| {
                    let end = CancellationToken::new();
                    self.spawn(Arc::clone(&self).dial(address.clone(), end.clone()));
                    end.drop_guard()
                });
            }
            changes.changed().await.expect("the mesh holds the sender");
        }
    }

    /// Keeps a connection to an address open until `end` is cancelled.
    async fn dial(self: Arc<Self>, address: String, end: CancellationToken) {
        let (mut backoff, mut last_peer) = (Backoff::new(MIN_BACKOFF, MAX_BACKOFF), None);
        while let Some(opened) = end.run_until_cancelled(self.open(&address)).await {
            match opened {
                Ok((link, first)) => {
                    backoff.reset();
                    last_peer = first.announcement().map(|peer| peer.node);
                    self.serve(link, Some((&address, first)), &end).await;
                }
                Err(contact) => {
                    tracing::debug!(address, ?contact, "no connection of the mesh");
                    if let Some(node) = last_peer.filter(|_| contact == Contact::Down) {
                        self.handle(Input::Refused(node));
                    }
                    self.shared.lock().contacts.insert(address.clone(), contact);
                }
            }
            sleep(backoff.pause()).await;
        }
    }

    /// Connects, and waits for the other side's announcement.
    async fn open(&self, address: &str) -> Result<(MeshLink, Message), Contact> {
        let hello = Hello::new(None, MESH_ROLE);
        let (mut reader, writer, welcome) =
            self.node.dialer.connect(address, &hello, FRAME_LIMIT).await.map_err(explain)?;
        let own = self.shared.lock().participant.own.incarnation;
        match timeout(HELLO_TIMEOUT, frames::receive(&mut reader)).await {
            Ok(Ok(first)) => match Message::announcement(&first) {
                Some(peer) if peer.incarnation == own => Err(Contact::Itself),
                Some(_) => Ok(((reader, writer, welcome.version), first)),
                None => Err(Contact::Failed("it has not announced itself".to_owned())),
            },
            Ok(Err(error)) => Err(Contact::Failed(error.to_string())),
            Err(_) => Err(Contact::Failed("it has not announced itself in time".to_owned())),
        }
    }

    /// Serves a connection until it ends. One that this node has `dialed` comes with its address and first message.
    async fn serve(
        &self,
        (mut reader, writer, version): MeshLink,
        dialed: Option<(&str, Message)>,
        end: &CancellationToken,
    ) {
        reader.set_limit(FRAME_LIMIT, None);
        let (sender, messages) = mpsc::channel(QUEUED_MESSAGES);
        let link = {
            let mut shared = self.shared.lock();
            shared.last_id += 1;
            let link = LinkId(shared.last_id);
            shared.links.insert(link, sender);
            link
        };
        self.handle(Input::Connected(link, version));
        if let Some((address, first)) = dialed {
            self.handle(Input::Received(link, first));
            self.shared.lock().contacts.insert(address.to_owned(), Contact::Open(link));
        }
        let read = async {
            while let Ok(Ok(message)) = timeout(SILENCE_TIMEOUT, frames::receive(&mut reader)).await {
                self.handle(Input::Received(link, message));
            }
        };
        tokio::select! {
            () = read => {}
            () = write(writer, version, messages) => {}
            () = end.cancelled() => {}
        }
        self.shared.lock().links.remove(&link);
        self.handle(Input::Disconnected(link));
    }
}

async fn write(mut writer: Writer, version: u16, mut messages: mpsc::Receiver<Message>) {
    let (mut batch, mut buffer) = (Vec::new(), BytesMut::new());
    loop {
        match timeout(KEEPALIVE_INTERVAL, messages.recv_many(&mut batch, QUEUED_MESSAGES)).await {
            Ok(0) => return,
            Ok(_) => {}
            Err(_) => batch.push(Message::Keepalive),
        }
        if frames::send_all_to_peer(
            &mut writer,
            batch.drain(..).map(|it| it.in_version(version)),
            &mut buffer,
        )
        .await
        .is_err()
        {
            return;
        }
    }
}

fn explain(error: ConnectionError) -> Contact {
    match error {
        error if error.is_connection_refused() => Contact::Down,
        ConnectionError::Refused(reason) if reason == NO_MESH => Contact::Outside(reason),
        ConnectionError::Frame(_) | ConnectionError::Silent | ConnectionError::Closed => Contact::Failed(
            "it does not answer as kvd; if it is etcd, stop it, since the two cannot form one cluster"
                .to_owned(),
        ),
        error => Contact::Failed(error.to_string()),
    }
}
