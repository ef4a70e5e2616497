//! Kafka's settings of topics, with its ranges.

use super::{Kind, Setting};

const INT_MAX: i64 = i32::MAX as i64;

/// The values of `compression.type`. The first five are in the order of Kafka's numbers for them.
pub(super) const CODECS: &[&str] = &["uncompressed", "gzip", "snappy", "lz4", "zstd", "producer"];

/// All settings: first those that have an effect.
pub const SETTINGS: &[Setting] = &[
    Setting {
        name: "cleanup.policy",
        usual: "delete",
        kind: Kind::List(&["compact", "delete"]),
        what: "Whether old records are deleted, compacted to the last one of each key, or both.",
    },
    Setting {
        name: "compression.gzip.level",
        usual: "-1",
        kind: Kind::GzipLevel,
        what: "The level at which the broker compresses with gzip: 1 to 9, or -1 for 6.",
    },
    Setting {
        name: "compression.type",
        usual: "producer",
        kind: Kind::Choice(CODECS),
        what: "The compression with which batches are stored; producer for the one that they arrive with.",
    },
    Setting {
        name: "delete.retention.ms",
        usual: "86400000",
        kind: Kind::Number(0, i64::MAX),
        what: "How long a tombstone stays at least after it was first compacted, in milliseconds.",
    },
    Setting {
        name: "max.compaction.lag.ms",
        usual: "9223372036854775807",
        kind: Kind::Number(1, i64::MAX),
        what: "The age at which a record is compacted whatever the dirty ratio is, in milliseconds.",
    },
    Setting {
        name: "max.message.bytes",
        usual: "1048588",
        kind: Kind::Number(0, INT_MAX),
        what: "The longest batch that is accepted, in bytes. No batch may have more than 14 MiB.",
    },
    Setting {
        name: "message.timestamp.after.max.ms",
        usual: "9223372036854775807",
        kind: Kind::Number(0, i64::MAX),
        what: "How far a timestamp may be ahead of the leader's clock, in milliseconds.",
    },
    Setting {
        name: "message.timestamp.before.max.ms",
        usual: "9223372036854775807",
        kind: Kind::Number(0, i64::MAX),
        what: "How far a timestamp may be behind the leader's clock, in milliseconds.",
    },
    Setting {
        name: "message.timestamp.difference.max.ms",
        usual: "9223372036854775807",
        kind: Kind::Number(0, i64::MAX),
        what: "The older name for both limits on timestamps, which counts where they are not set.",
    },
    Setting {
        name: "message.timestamp.type",
        usual: "CreateTime",
        kind: Kind::Choice(&["CreateTime", "LogAppendTime"]),
        what: "Whether records have the time that their producer gave them, or that of the leader.",
    },
    Setting {
        name: "min.cleanable.dirty.ratio",
        usual: "0.5",
        kind: Kind::Ratio,
        what: "The uncompacted share of a partition above which it is compacted.",
    },
    Setting {
        name: "min.compaction.lag.ms",
        usual: "0",
        kind: Kind::Number(0, i64::MAX),
        what: "The age before which a record is not compacted, in milliseconds.",
    },
    Setting {
        name: "min.insync.replicas",
        usual: "1",
        kind: Kind::Number(1, INT_MAX),
        what: "The brokers that must have a record before acks=all is answered. A majority always must.",
    },
    Setting {
        name: "retention.bytes",
        usual: "-1",
        kind: Kind::Number(i64::MIN, i64::MAX),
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
        kind: Kind::Number(14, INT_MAX),
        what: "The size of a file of records. Only whole files are removed. Below 1 MiB it only affects compaction.",
    },
    Setting {
        name: "segment.ms",
        usual: "604800000",
        kind: Kind::Number(1, i64::MAX),
        what: "The time that the records of one file may span, in milliseconds.",
    },
    internal("compression.lz4.level", "9", Kind::Number(1, 17)),
    internal("compression.zstd.level", "3", Kind::Number(-131_072, 22)),
    internal("file.delete.delay.ms", "60000", Kind::Number(0, i64::MAX)),
    internal("flush.messages", "9223372036854775807", Kind::Number(1, i64::MAX)),
    internal("flush.ms", "9223372036854775807", Kind::Number(0, i64::MAX)),
    internal("follower.replication.throttled.replicas", "", Kind::Replicas),
    internal("index.interval.bytes", "4096", Kind::Number(0, INT_MAX)),
    internal("leader.replication.throttled.replicas", "", Kind::Replicas),
    internal("local.retention.bytes", "-2", Kind::Number(-2, i64::MAX)),
    internal("local.retention.ms", "-2", Kind::Number(-2, i64::MAX)),
    internal("message.downconversion.enable", "true", Kind::Flag),
    internal("message.format.version", "3.0-IV1", Kind::Release),
    internal("preallocate", "false", Kind::Flag),
    internal("remote.log.copy.disable", "false", Kind::Flag),
    internal("remote.log.delete.on.disable", "false", Kind::Flag),
    internal("remote.storage.enable", "false", Kind::Flag),
    internal("segment.index.bytes", "10485760", Kind::Number(4, INT_MAX)),
    internal("segment.jitter.ms", "0", Kind::Number(0, i64::MAX)),
    internal("unclean.leader.election.enable", "false", Kind::Flag),
];

const fn internal(name: &'static str, usual: &'static str, kind: Kind) -> Setting {
    Setting { name, usual, kind, what: "Tunes the internals of Kafka, and has no effect here." }
}
