//! The brokers that are reported as in sync, and those that have a record when it is acknowledged.

use quorumkv_broker::core::Input;
use quorumkv_broker::wire::records::ProduceResponse;
use quorumkv_protocol::NodeId;

use super::history::Origin;
use super::world::{World, number};

/// A follower whose messages have not reached the leader for this many microseconds is out of sync.
const SILENCE: u64 = 3_200_000;

impl World {
    /// Reports the followers' progress to a leader, and checks its in-sync set.
    pub(super) fn report_progress(&mut self, id: NodeId) {
        let Some(process) = self.servers[&id].process.as_ref().filter(|process| process.core.leads()) else {
            return self.silent_since.retain(|(_, leader), _| *leader != id);
        };
        self.input_core(id, Input::Progress(process.driver.replica.progress()));
        let Some(process) = self.servers[&id].process.as_ref().filter(|process| process.core.leads()) else {
            return;
        };
        let blocked = &self.network.blocked;
        self.silent_since.retain(|pair, _| blocked.contains(pair));
        for &(follower, _) in blocked.iter().filter(|(_, to)| *to == id) {
            let since = *self.silent_since.entry((follower, id)).or_insert(self.now);
            if self.now > since + SILENCE && self.machines.get(&number(follower)) == Some(&follower) {
                let is_listed = process.core.in_sync().contains(&i32::from(number(follower)));
                assert!(!is_listed, "{id} reports {follower} as in sync, and has not heard it since {since}");
            }
        }
    }

    /// After healing, every broker reports all brokers as in sync.
    pub(super) fn expect_all_in_sync(&self) {
        let all: Vec<i32> = self.machines.keys().copied().map(i32::from).collect();
        for id in self.machines.values() {
            let process = self.servers[id].process.as_ref().expect("all run again");
            assert_eq!(process.core.in_sync(), all, "the brokers that {id} reports as in sync");
        }
    }

    /// A record is acknowledged only when as many brokers have it as `min.insync.replicas` demands.
    pub(super) fn expect_replicas(&self, response: &ProduceResponse) {
        let answer = &response.responses[0].partition_responses[0];
        let required = self.min_in_sync.min(self.history.fewest_voters);
        let origin = self.history.origin(answer.index, answer.base_offset).filter(|_| answer.error_code == 0);
        if let Some(Origin { entry, .. }) = origin.filter(|_| required > 1) {
            let holders = self.servers.values().filter(|server| server.holds(entry)).count();
            assert!(
                holders >= required,
                "{entry} is acknowledged when {holders} of {required} brokers have it"
            );
        }
    }
}
