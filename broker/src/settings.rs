//! The settings of topics, as Kafka names them.

use std::collections::BTreeMap;

/// A setting: its name, what it is if nobody has set it, and what it can be.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Kafka's name.
    pub name: &'static str,
    /// The usual value.
    pub usual: &'static str,
    /// The kind of its values.
    pub kind: Kind,
    /// A description of its effect.
    pub what: &'static str,
}

/// The values that a setting has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A number of this range.
    Number(i64, i64),
    /// One of these.
    Choice(&'static [&'static str]),
    /// It cannot be changed.
    Fixed,
}

/// The longest batch that any topic permits.
pub const MAX_BATCH_BYTES: i64 = 8 << 20;

/// The most bytes that the settings of a topic have together.
const MAX_SETTINGS: usize = 64 << 10;

/// All of them, in order.
pub const SETTINGS: &[Setting] = &[
    Setting {
        name: "cleanup.policy",
        usual: "delete",
        kind: Kind::Choice(&["delete", "compact", "compact,delete", "delete,compact"]),
        what: "What happens to old records. A compacted topic is kept whole: no record of a key is removed.",
    },
    Setting {
        name: "compression.type",
        usual: "producer",
        kind: Kind::Fixed,
        what: "Records stay compressed as their producer has sent them.",
    },
    Setting {
        name: "max.message.bytes",
        usual: "1048588",
        kind: Kind::Number(0, MAX_BATCH_BYTES),
        what: "The longest batch that is accepted, in bytes.",
    },
    Setting {
        name: "message.timestamp.type",
        usual: "CreateTime",
        kind: Kind::Fixed,
        what: "Records have the time that their producer gave them.",
    },
    Setting {
        name: "min.insync.replicas",
        usual: "1",
        kind: Kind::Number(1, i32::MAX as i64),
        what: "Has no effect: records are acknowledged when a majority of all brokers has them on disk.",
    },
    Setting {
        name: "retention.bytes",
        usual: "-1",
        kind: Kind::Number(-1, i64::MAX),
        what: "The size from which on the oldest records of a partition are removed; -1 for any size.",
    },
    Setting {
        name: "retention.ms",
        usual: "604800000",
        kind: Kind::Number(-1, i64::MAX),
        what: "The age from which on records are removed, in milliseconds; -1 for any age.",
    },
    Setting {
        name: "segment.bytes",
        usual: "67108864",
        kind: Kind::Number(1 << 20, 1 << 30),
        what: "The size of a file of records. Only whole files are removed.",
    },
];

/// Kafka's other settings of topics. They are noted, and change nothing here.
const IGNORED_SETTINGS: &[&str] = &[
    "delete.retention.ms",
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "follower.replication.throttled.replicas",
    "index.interval.bytes",
    "leader.replication.throttled.replicas",
    "local.retention.bytes",
    "local.retention.ms",
    "max.compaction.lag.ms",
    "message.downconversion.enable",
    "message.format.version",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.difference.max.ms",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "min.insync.replicas",
    "preallocate",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
    "segment.index.bytes",
    "segment.jitter.ms",
    "segment.ms",
    "unclean.leader.election.enable",
];

impl Setting {
    /// The one with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.name == name)
    }

    /// Says why a value is invalid, if it is.
    #[must_use]
    pub fn problem(&self, value: &str) -> Option<String> {
        match self.kind {
            Kind::Number(least, most) => {
                let fits = value.trim().parse().is_ok_and(|value: i64| (least..=most).contains(&value));
                (!fits).then(|| format!("{} is a number from {least} to {most}, not {value:?}", self.name))
            }
            Kind::Choice(choices) => (!choices.contains(&value))
                .then(|| format!("{} is one of {}, not {value:?}", self.name, choices.join(", "))),
            Kind::Fixed => {
                (value != self.usual).then(|| format!("{} is always {} here", self.name, self.usual))
            }
        }
    }
}

/// Says why a topic's settings are invalid, if they are.
#[must_use]
pub fn problem<'a>(settings: impl IntoIterator<Item = (&'a str, &'a str)> + Clone) -> Option<String> {
    let bytes: usize = settings.clone().into_iter().map(|(name, value)| name.len() + value.len()).sum();
    if bytes > MAX_SETTINGS {
        return Some(format!("the settings of a topic have {MAX_SETTINGS} bytes at most, not {bytes}"));
    }
    settings.into_iter().find_map(|(name, value)| match Setting::named(name) {
        Some(setting) => setting.problem(value),
        // Clients set more than this broker needs, and expect that it is noted.
        None if IGNORED_SETTINGS.contains(&name) => None,
        None => Some(format!("there is no setting {name:?} of topics")),
    })
}

/// The value of a setting that is a number.
#[must_use]
pub fn number(settings: &BTreeMap<String, String>, name: &str) -> i64 {
    let usual = Setting::named(name).map_or("0", |setting| setting.usual);
    let value = settings.get(name).map_or(usual, String::as_str);
    value.trim().parse().ok().or_else(|| usual.parse().ok()).unwrap_or_default()
}

/// Whether old records are removed at all.
#[must_use]
pub fn removes_old(settings: &BTreeMap<String, String>) -> bool {
    settings.get("cleanup.policy").is_none_or(|policy| policy.contains("delete"))
}
