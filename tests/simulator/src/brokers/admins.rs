//! Administrators: each raises a setting of its own, while the others do the same. No change may undo another.

use quorumkv_broker::wire::topics::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest};
use quorumkv_broker::wire::{Request, Response};

use super::clients::Subject;
use super::history::TOPIC;
use super::world::World;

/// One setting for each administrator. They have no effect.
pub(super) const SETTINGS: [&str; 2] = ["flush.ms", "segment.jitter.ms"];

const ALTER_CONFIGS: i16 = 1;
const TOPIC_RESOURCE: i8 = 2;

impl World {
    pub(super) fn administer(&mut self, name: usize, setting: &'static str) {
        // All are active in the same short spans, so that their changes overlap.
        let is_active = self.now % 1_000_000 < 150_000;
        if self.clients_stopped || !is_active || !self.clients[name].in_flight.is_empty() {
            return;
        }
        if !self.known_leader().is_some_and(|leader| self.connect(name, leader)) {
            return;
        }
        let value = self.now;
        let config =
            AlterableConfig { name: setting.to_owned(), config_operation: 0, value: Some(value.to_string()) };
        let resource = AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: TOPIC.to_owned(),
            configs: vec![config],
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        self.send_request(
            name,
            Subject::Setting(setting, value),
            ALTER_CONFIGS,
            Request::IncrementalAlterConfigs(request),
        );
    }

    /// Returns whether the setting was changed.
    pub(super) fn on_alter_response(&mut self, setting: &str, value: u64, response: &Response) -> bool {
        let Response::IncrementalAlterConfigs(response) = response else {
            panic!("a change is answered by {response:?}")
        };
        if response.responses[0].error_code != 0 {
            return false;
        }
        let logged = self.history.settings.get(setting);
        assert_eq!(logged, Some(&value), "{setting} is acknowledged and has another value");
        self.summary.settings += 1;
        true
    }
}
