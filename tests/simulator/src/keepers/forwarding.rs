//! Forwarding links: the connections over which followers forward their clients' requests to the leader.

use quorumkv_keeper::core::{Forward, Input, LeaderReply};
use quorumkv_protocol::{Epoch, NodeId};

use super::world::{Event, World};
use crate::cluster::Cluster;

/// The delay before reconnecting a link.
const RETRY: u64 = 20_000;

/// One link, until both ends have forgotten it.
pub(super) struct ForwardingLink {
    from: NodeId,
    to: NodeId,
    /// The incarnation of the leader that accepted it, and the number that it assigned.
    accepted: Option<(u64, u32)>,
    /// Whether the follower knows that it is open.
    is_open: bool,
    /// The arrival time of the last message in each direction.
    arrival: [u64; 2],
    /// Set once it is broken: nothing reaches the follower any more, and the leader only until this time.
    broken: Option<u64>,
}

/// A message over a link.
pub(super) enum LinkMessage {
    /// The follower requests the link.
    Open,
    Welcome(Epoch, u32),
    Forwards(Vec<Forward>),
    LeaderReply(LeaderReply),
}

impl World {
    pub(super) fn open_link(&mut self, from: NodeId, to: NodeId) {
        self.link_names += 1;
        let (name, arrival) = (self.link_names, [0; 2]);
        self.links
            .insert(name, ForwardingLink { from, to, accepted: None, is_open: false, arrival, broken: None });
        self.transmit(name, 0, LinkMessage::Open);
    }

    /// Sends a message over a link, in either direction.
    fn transmit(&mut self, name: u64, way: usize, message: LinkMessage) {
        // Occasionally a connection stalls, which delays everything behind it.
        let stalls = if !self.healed && self.rng.u32(0..500) == 0 { self.rng.u64(0..1_500_000) } else { 0 };
        let delay = self.rng.u64(50..2_000) + stalls;
        let Some(link) = self.links.get_mut(&name) else { return };
        let (from, to) = if way == 0 { (link.from, link.to) } else { (link.to, link.from) };
        if link.broken.is_some() {
            return;
        }
        if self.network.blocked.contains(&(from, to)) {
            if !self.links_fail_silently {
                self.break_link(name);
            }
            return;
        }
        let arrival = &mut link.arrival[way];
        *arrival = (self.now + delay).max(*arrival + 1);
        let delay = *arrival - self.now;
        self.schedule(delay, Event::LinkMessage(name, message));
    }

    fn link_of(&self, id: NodeId) -> Option<u64> {
        let mine = |(_, link): &(&u64, &ForwardingLink)| link.from == id && link.broken.is_none();
        self.links.iter().rfind(mine).map(|(&name, _)| name)
    }

    pub(super) fn has_link(&self, id: NodeId) -> bool {
        self.link_of(id).is_some()
    }

    /// Forwards messages to the leader.
    pub(super) fn forward(&mut self, id: NodeId, forwards: Vec<Forward>) {
        if forwards.is_empty() {
            return;
        }
        if let Some(name) = self.link_of(id).filter(|name| self.links[name].is_open) {
            self.transmit(name, 0, LinkMessage::Forwards(forwards));
        }
    }

    pub(super) fn reply(&mut self, name: u64, reply: LeaderReply) {
        self.transmit(name, 1, LinkMessage::LeaderReply(reply));
    }

    pub(super) fn on_link_message(&mut self, name: u64, message: LinkMessage) {
        let Some(link) = self.links.get(&name) else { return };
        let (from, to, accepted) = (link.from, link.to, link.accepted);
        let is_for_leader = matches!(message, LinkMessage::Open | LinkMessage::Forwards(_));
        if link.broken.is_some_and(|end| !is_for_leader || self.now > end) {
            return;
        }
        match message {
            LinkMessage::Open => {
                let Some(process) = &mut self.server(to).process else { return self.break_link(name) };
                let Some((epoch, number)) = process.keeper.open_link(from) else {
                    return self.break_link(name);
                };
                process.links.insert(number, name);
                self.close_replaced_link(from, to, name);
                let incarnation = self.server(to).incarnation;
                self.links.get_mut(&name).expect("it was there").accepted = Some((incarnation, number));
                self.transmit(name, 1, LinkMessage::Welcome(epoch, number));
            }
            LinkMessage::Welcome(epoch, number) => {
                self.note(|| format!("{from} has forwarding link {number} to {to}"));
                self.links.get_mut(&name).expect("it was there").is_open = true;
                self.handle_keeper_input(from, Input::LinkOpened(epoch, number));
            }
            LinkMessage::Forwards(forwards) => {
                // A connection dies with its process, and the next one assigns the same numbers again.
                let Some((_, number)) = accepted.filter(|&(of, _)| self.lives(to, of)) else { return };
                for forward in forwards {
                    self.handle_keeper_input(to, Input::Forwarded(number, forward));
                }
            }
            LinkMessage::LeaderReply(reply) => self.handle_keeper_input(from, Input::LeaderReplied(reply)),
        }
    }

    /// As keeperd does: if an abandoned request was delayed, it replaces the link that the follower uses.
    fn close_replaced_link(&mut self, from: NodeId, to: NodeId, by: u64) {
        if let Some(name) = self.link_of(from).filter(|&name| name != by)
            && self.links[&name].to == to
            && self.links[&name].accepted.is_some()
        {
            self.note(|| format!("a delayed request replaces the forwarding link from {from} to {to}"));
            self.break_link(name);
        }
    }

    /// Breaks a link. Messages that the follower has sent may still arrive for a while.
    pub(super) fn break_link(&mut self, name: u64) {
        let linger = if self.rng.bool() { self.rng.u64(0..1_000_000) } else { 0 };
        let noticed = self.rng.u64(100..50_000);
        let now = self.now;
        let Some(link) = self.links.get_mut(&name).filter(|link| link.broken.is_none()) else { return };
        link.broken = Some(now + linger);
        let (from, to) = (link.from, link.to);
        self.note(|| format!("the forwarding link from {from} to {to} breaks"));
        let incarnation = self.server(from).incarnation;
        self.schedule(noticed, Event::LinkClosed(from, incarnation, name));
    }

    /// The follower notices that its link is closed, and reconnects.
    pub(super) fn on_link_closed(&mut self, id: NodeId, name: u64) {
        let Some(link) = self.links.get(&name) else { return };
        let (to, was_open) = (link.to, link.is_open);
        let Some(process) = &self.servers[&id].process else { return };
        if process.leader != Some(to) || self.has_link(id) {
            return;
        }
        let incarnation = self.server(id).incarnation;
        self.schedule(RETRY, Event::RetryLink(id, incarnation, to));
        if was_open {
            self.handle_keeper_input(id, Input::LinkLost);
        }
    }

    /// A server closes its link.
    pub(super) fn close_link(&mut self, id: NodeId) {
        if let Some(name) = self.link_of(id) {
            self.break_link(name);
        }
    }

    /// Breaks all links of a server.
    pub(super) fn break_links(&mut self, id: NodeId) {
        let names: Vec<u64> = self
            .links
            .iter()
            .filter(|(_, link)| link.from == id || link.to == id)
            .map(|(&name, _)| name)
            .collect();
        names.into_iter().for_each(|name| self.break_link(name));
    }
}
