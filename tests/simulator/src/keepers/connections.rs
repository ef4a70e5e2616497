//! The clients' connections to the servers.

use bytes::Bytes;
use quorumkv_keeper::core::ConnectionId;
use quorumkv_protocol::NodeId;

use super::members::number;
use super::world::{Event, World};
use crate::cluster::Cluster;

/// A client's connection.
pub(super) struct ClientConnection {
    pub(super) client: usize,
    pub(super) server: NodeId,
    /// The server's process.
    incarnation: u64,
    /// When the last packet in each direction arrives.
    arrival: [u64; 2],
    /// Whether the client's packets are dropped, although it still receives the server's.
    is_silenced: bool,
    is_closed: bool,
    /// Whether its server may close it without a fault.
    is_excused: bool,
}

impl World {
    /// A client connects to a server.
    pub(super) fn dial(&mut self, client: usize, server: NodeId) -> Option<ConnectionId> {
        self.servers[&server].process.as_ref()?;
        self.connection_names += 1;
        let name = ConnectionId(self.connection_names);
        let incarnation = self.server(server).incarnation;
        let (is_silenced, is_closed, is_excused) = (false, false, false);
        self.connections.insert(
            name,
            ClientConnection {
                client,
                server,
                incarnation,
                arrival: [0; 2],
                is_silenced,
                is_closed,
                is_excused,
            },
        );
        self.client_opens(server, name);
        Some(name)
    }

    fn delay(&mut self, name: ConnectionId, way: usize) -> Option<u64> {
        // Occasionally a client's packet is delayed, and with it everything behind it.
        let stalls = if way == 0 && !self.healed && self.rng.u32(0..300) == 0 {
            self.rng.u64(0..1_500_000)
        } else {
            0
        };
        let delay = self.rng.u64(50..1_000) + stalls;
        let connection = self.connections.get_mut(&name)?;
        let arrival = &mut connection.arrival[way];
        *arrival = (self.now + delay).max(*arrival + 1);
        Some(*arrival - self.now)
    }

    pub(super) fn send_packet(&mut self, name: ConnectionId, packet: Bytes) {
        if self
            .connections
            .get(&name)
            .is_some_and(|connection| !connection.is_silenced && !connection.is_closed)
            && let Some(delay) = self.delay(name, 0)
        {
            self.schedule(delay, Event::ToServer(name, packet));
        }
    }

    pub(super) fn packet_arrives(&mut self, name: ConnectionId, packet: Bytes) {
        let Some(connection) = self.connections.get(&name) else { return };
        let (server, incarnation) = (connection.server, connection.incarnation);
        if self.lives(server, incarnation) {
            self.client_packet(server, name, packet);
        }
    }

    pub(super) fn answer_client(&mut self, server: NodeId, name: ConnectionId, packets: Bytes) {
        assert_eq!(self.connections[&name].server, server, "a server answers its own clients");
        if let Some(delay) = self.delay(name, 1) {
            self.schedule(delay, Event::ToClient(name, packets));
        }
    }

    pub(super) fn answers_arrive(&mut self, name: ConnectionId, packets: &[u8]) {
        let Some(connection) = self.connections.get(&name) else { return };
        if !connection.is_closed {
            self.client_receives(connection.client, name, packets);
        }
    }

    /// A server closes a client's connection.
    pub(super) fn close_client(&mut self, name: ConnectionId) {
        if let Some(delay) = self.delay(name, 1) {
            self.schedule(delay, Event::ConnectionClosed(name));
        }
    }

    pub(super) fn on_connection_closed(&mut self, name: ConnectionId) {
        let Some(connection) = self.connections.get_mut(&name) else { return };
        let connection_incarnation = connection.incarnation;
        if !std::mem::replace(&mut connection.is_closed, true) {
            let ClientConnection { client, server, is_excused, .. } = *connection;
            let is_left = self.lives(server, connection_incarnation) && !self.clients[client].ends();
            // A server that is no longer wanted may run for a while outside the ensemble.
            let is_wanted = self.operator.target.contains(&number(server));
            assert!(
                !(self.sole_victim.is_some() && is_left && is_wanted) || is_excused,
                "{server} closes the connection of client {client} though only the leader died"
            );
            self.client_loses(client, name);
        }
    }

    /// A snapshot ends a server's connections. Only the killed leader has a reason to need one.
    pub(super) fn excuse_restore(&mut self, server: NodeId) {
        if self.sole_victim == Some(server) {
            let own = self.connections.values_mut().filter(|connection| connection.server == server);
            own.for_each(|connection| connection.is_excused = true);
        }
    }

    /// A client closes its connection. The server may still get what it has sent before, and notices late.
    pub(super) fn disconnect(&mut self, name: ConnectionId) {
        let Some(connection) = self.connections.get_mut(&name) else { return };
        connection.is_closed = true;
        let noticed =
            if self.rng.bool() { self.rng.u64(1_000..5_000) } else { self.rng.u64(5_000..3_000_000) };
        self.schedule(noticed, Event::ClientGone(name));
    }

    pub(super) fn client_gone(&mut self, name: ConnectionId) {
        let Some(connection) = self.connections.remove(&name) else { return };
        if self.lives(connection.server, connection.incarnation) {
            self.client_is_gone(connection.server, name);
        }
    }

    /// Closes the connections of a killed server; its clients notice soon.
    pub(super) fn close_connections(&mut self, server: NodeId) {
        let names: Vec<_> = self
            .connections
            .iter()
            .filter(|(_, connection)| connection.server == server)
            .map(|(&name, _)| name)
            .collect();
        for name in names {
            let noticed = self.rng.u64(100..100_000);
            self.schedule(noticed, Event::ConnectionClosed(name));
        }
    }

    /// Drops all further packets of a client.
    pub(super) fn silence(&mut self, client: usize) {
        if let Some(connection) =
            self.clients[client].connection.and_then(|name| self.connections.get_mut(&name))
        {
            connection.is_silenced = true;
        }
        self.note(|| format!("client {client} goes silent"));
    }
}
