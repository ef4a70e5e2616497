//! Describes and alters the settings of topics and brokers.

use std::collections::{BTreeMap, BTreeSet};

use quorumkv_mutants::mutant;

use super::admin::refused;
use super::authorizer::Resource;
use super::rights::Rights;
use super::{Answer, ApiError, Broker, Core, RequestId};
use crate::core::log::Change;
use crate::core::settings::{self, Kind, SETTINGS, Setting};
use crate::wire::address;
use crate::wire::codec::Uuid;
use crate::wire::topics::{
    AlterConfigsRequest, AlterConfigsResourceResponse, AlterConfigsResponse, AlterableConfig,
    CreatableTopicConfig, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym, IncrementalAlterConfigsRequest,
};
use crate::wire::{ErrorCode, Response};

/// Config resource types.
const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
const GROUP_RESOURCE: i8 = 32;

/// Config sources, in Kafka's numbering.
const FROM_TOPIC: i8 = 1;
const FROM_BROKER: i8 = 4;
const FROM_DEFAULT: i8 = 5;

/// The operations on a setting.
const SET: i8 = 0;
const UNSET: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Kafka's broker settings that provide the defaults of topic settings.
const BROKER_DEFAULTS: &[(&str, &str)] = &[
    ("log.cleanup.policy", "cleanup.policy"),
    ("log.message.timestamp.type", "message.timestamp.type"),
    ("log.retention.bytes", "retention.bytes"),
    ("log.retention.ms", "retention.ms"),
    ("log.roll.ms", "segment.ms"),
    ("log.segment.bytes", "segment.bytes"),
    ("message.max.bytes", "max.message.bytes"),
];

/// Config types, in Kafka's numbering.
const BOOLEAN: i8 = 1;
const STRING: i8 = 2;
const INT: i8 = 3;
const LONG: i8 = 5;
const DOUBLE: i8 = 6;
const LIST: i8 = 7;

type Values = BTreeMap<String, String>;

impl Core {
    pub(super) fn describe_configs(
        &self,
        request: &DescribeConfigsRequest,
        rights: &Rights,
    ) -> DescribeConfigsResponse {
        // A repeated resource must not amplify the response.
        let mut seen = BTreeSet::new();
        let resources =
            request.resources.iter().filter(|it| seen.insert((it.resource_type, &it.resource_name)));
        let results = resources.map(|resource| {
            let mut result = DescribeConfigsResult {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
                ..Default::default()
            };
            let permitted = rights.check(governing(resource.resource_type, &resource.resource_name));
            match permitted.and_then(|()| self.describe_resource(resource, request.include_synonyms)) {
                Ok(configs) => result.configs = configs,
                Err((code, message)) => {
                    (result.error_code, result.error_message) = (code.number(), Some(message));
                }
            }
            result
        });
        DescribeConfigsResponse { results: results.collect(), ..Default::default() }
    }

    fn describe_resource(
        &self,
        resource: &DescribeConfigsResource,
        has_synonyms: bool,
    ) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
        let DescribeConfigsResource { resource_type, resource_name: name, configuration_keys } = resource;
        let broker = || self.brokers.iter().find(|it| it.id.to_string() == *name);
        let (values, own_source) = match (*resource_type, self.state.named(name)) {
            (TOPIC_RESOURCE, Some((_, topic))) => (&topic.settings, FROM_TOPIC),
            (TOPIC_RESOURCE, None) => {
                return refused(ErrorCode::UnknownTopicOrPartition, "there is no such topic");
            }
            (BROKER_RESOURCE, _) if name.is_empty() || broker().is_some() => {
                (&self.broker_settings(broker().unwrap_or(self.me())), FROM_BROKER)
            }
            _ => return refused(ErrorCode::InvalidRequest, "there is no such broker or kind of resource"),
        };
        // In Kafka, an empty list of keys means all keys.
        let keys = configuration_keys.as_deref().unwrap_or_default();
        let shown =
            described(values).filter(|(name, ..)| keys.is_empty() || keys.iter().any(|key| key == name));
        let shown = shown.map(|(name, value, source)| {
            let config_source = if source == FROM_DEFAULT { source } else { own_source };
            // Brokers have no dynamic settings that a value could be inherited from.
            let synonym = has_synonyms.then(|| DescribeConfigsSynonym {
                name: name.to_owned(),
                value: Some(value.to_owned()),
                source: config_source,
            });
            DescribeConfigsResourceResult {
                name: name.to_owned(),
                value: Some(value.to_owned()),
                read_only: *resource_type == BROKER_RESOURCE,
                is_default: source == FROM_DEFAULT,
                config_source,
                config_type: config_type(name, value),
                synonyms: Vec::from_iter(synonym),
                documentation: Setting::named(name).map(|it| it.documentation.to_owned()),
                ..Default::default()
            }
        });
        Ok(shown.collect())
    }

    fn broker_settings(&self, broker: &Broker) -> Values {
        let none = Values::new();
        let defaults =
            BROKER_DEFAULTS.iter().map(|(name, of)| (*name, settings::value(&none, of).to_owned()));
        let own = [
            (
                "advertised.listeners",
                format!("{}://{}", self.settings.security.protocol, address(&broker.host, broker.port)),
            ),
            ("auto.create.topics.enable", self.settings.auto_create.to_string()),
            ("broker.id", broker.id.to_string()),
            ("default.replication.factor", self.replication_factor().to_string()),
            ("delete.topic.enable", "true".to_owned()),
            ("group.initial.rebalance.delay.ms", self.settings.group_delay_ms.to_string()),
            ("group.min.session.timeout.ms", self.settings.min_session_ms.to_string()),
            ("node.id", broker.id.to_string()),
            ("num.partitions", self.settings.partitions.to_string()),
            ("offsets.retention.minutes", self.settings.offsets_retention_ms.div_ceil(60_000).to_string()),
        ];
        defaults.chain(own).map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Changes some settings of topics, and keeps the others.
    pub(super) fn alter_configs(
        &mut self,
        id: RequestId,
        request: &IncrementalAlterConfigsRequest,
        rights: &Rights,
    ) {
        let responses = request.resources.iter().map(|resource| {
            let name = &resource.resource_name;
            self.configure(resource.resource_type, name, request.validate_only, rights, |mut values| {
                resource.configs.iter().try_for_each(|config| alter(&mut values, config))?;
                consistent(values)
            })
        });
        let response = AlterConfigsResponse { responses: responses.collect(), ..Default::default() };
        self.answer_after(id, Answer::Message(Response::IncrementalAlterConfigs(response)));
    }

    /// Replaces all settings of topics.
    pub(super) fn replace_configs(&mut self, id: RequestId, request: &AlterConfigsRequest, rights: &Rights) {
        let responses = request.resources.iter().map(|resource| {
            let name = &resource.resource_name;
            self.configure(resource.resource_type, name, request.validate_only, rights, |_| {
                initial(&resource.configs)
            })
        });
        let response = AlterConfigsResponse { responses: responses.collect(), ..Default::default() };
        self.answer_after(id, Answer::Message(Response::AlterConfigs(response)));
    }

    fn configure(
        &mut self,
        resource_type: i8,
        name: &str,
        validate_only: bool,
        rights: &Rights,
        change: impl FnOnce(Values) -> Result<Values, ApiError>,
    ) -> AlterConfigsResourceResponse {
        let mut response = AlterConfigsResourceResponse {
            resource_type,
            resource_name: name.to_owned(),
            ..Default::default()
        };
        let found = rights
            .check(governing(resource_type, name))
            .and_then(|()| self.projected_settings(resource_type, name));
        match found.and_then(|(id, values)| Ok((id, change(values)?))) {
            Ok(_) if validate_only => {}
            Ok((id, values)) => {
                self.projected_settings.insert(id, values.clone());
                self.propose(Change::Configure { id, settings: values.into_iter().collect() });
            }
            Err((code, message)) => {
                (response.error_code, response.error_message) = (code.number(), Some(message));
            }
        }
        response
    }

    /// The settings of a topic, including pending proposals. An entry replaces all settings, so one based on
    /// the applied settings would undo the changes in flight.
    fn projected_settings(&self, resource_type: i8, name: &str) -> Result<(Uuid, Values), ApiError> {
        if resource_type != TOPIC_RESOURCE {
            let message =
                "only topics can be changed while a broker runs: see brokerd --help for its own settings";
            return refused(ErrorCode::InvalidRequest, message);
        }
        match self.state.named(name) {
            Some((id, topic)) => {
                let ahead = mutant!(SettingsOverwritten => None, else self.projected_settings.get(&id));
                Ok((id, ahead.unwrap_or(&topic.settings).clone()))
            }
            None => refused(ErrorCode::UnknownTopicOrPartition, "there is no such topic"),
        }
    }
}

/// The resource whose ACLs apply to these settings.
const fn governing(resource_type: i8, name: &str) -> Resource<'_> {
    match resource_type {
        TOPIC_RESOURCE => Resource::Topic(name),
        GROUP_RESOURCE => Resource::Group(name),
        _ => Resource::Cluster,
    }
}

/// The type of a setting. For one outside the table it is inferred from the value.
fn config_type(name: &str, value: &str) -> i8 {
    let of_topic =
        BROKER_DEFAULTS.iter().find(|(of_broker, _)| *of_broker == name).map_or(name, |(_, of)| of);
    match Setting::named(of_topic).map(|setting| setting.kind) {
        Some(Kind::Number(_, max)) if i32::try_from(max).is_err() => LONG,
        Some(Kind::Number(..) | Kind::GzipLevel) => INT,
        Some(Kind::Choice(_) | Kind::Release) => STRING,
        Some(Kind::List(_) | Kind::Replicas) => LIST,
        Some(Kind::Flag) => BOOLEAN,
        Some(Kind::Ratio) => DOUBLE,
        None if value.parse::<bool>().is_ok() => BOOLEAN,
        None if value.parse::<i32>().is_ok() => INT,
        None => STRING,
    }
}

/// Validates a complete set of topic settings.
pub(super) fn initial(configs: &[CreatableTopicConfig]) -> Result<Values, ApiError> {
    let mut values = Values::new();
    for CreatableTopicConfig { name, value } in configs {
        if let Some(value) = value {
            set(&mut values, name, value.clone())?;
        }
    }
    consistent(values)
}

/// All settings of a topic: name, value and source.
pub(super) fn described(settings: &Values) -> impl Iterator<Item = (&str, &str, i8)> {
    let known = SETTINGS.iter().map(|setting| match settings.get(setting.name) {
        Some(value) => (setting.name, value.as_str(), FROM_TOPIC),
        None => (setting.name, setting.default, FROM_DEFAULT),
    });
    let others = settings.iter().filter(|(name, _)| Setting::named(name).is_none());
    known.chain(others.map(|(name, value)| (name.as_str(), value.as_str(), FROM_TOPIC)))
}

fn alter(values: &mut Values, config: &AlterableConfig) -> Result<(), ApiError> {
    let AlterableConfig { name, config_operation, value } = config;
    let value = match (*config_operation, value) {
        (UNSET, _) => {
            values.remove(name);
            return Ok(());
        }
        (SET, Some(value)) => value.clone(),
        (APPEND | SUBTRACT, Some(value)) if settings::is_list(name) => {
            let named: BTreeSet<&str> = settings::items(value).collect();
            let kept = settings::items(settings::value(values, name)).filter(|item| !named.contains(item));
            let added = named.iter().copied().filter(|_| *config_operation == APPEND);
            kept.chain(added).collect::<Vec<_>>().join(",")
        }
        _ => {
            let message = format!("{name} can be set to a value or deleted; only lists can be appended to");
            return refused(ErrorCode::InvalidConfig, message);
        }
    };
    set(values, name, value)
}

fn set(values: &mut Values, name: &str, value: String) -> Result<(), ApiError> {
    if let Some(problem) = settings::problem(name, &value) {
        return refused(ErrorCode::InvalidConfig, problem);
    }
    values.insert(name.to_owned(), value);
    Ok(())
}

fn consistent(values: Values) -> Result<Values, ApiError> {
    settings::conflict(&values).map_or(Ok(values), |problem| refused(ErrorCode::InvalidConfig, problem))
}
