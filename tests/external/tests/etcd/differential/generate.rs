//! Random sequences of requests, valid and invalid, on a few keys and leases.

use fastrand::Rng;
use serde_json::{Value, json};

use super::step::{Action, Step, Transport};

/// The ids of the leases that get keys.
pub(super) const LEASES: [i64; 3] = [1, 7, -4];
/// Their TTLs are multiples of this many seconds, which is longer than a sequence takes.
pub(super) const TTL_STEP: i64 = 600;

/// Go sorts up to twelve items stably, so with no more keys than that, etcd's order of ties is defined.
const KEYS: [&str; 9] = ["\0", "a", "a\0", "a/1", "a/2", "b", "b/1", "c", "\u{ff}"];
const VALUES: [&str; 5] = ["", "1", "2", "10", "\u{fe}\0"];

/// The length of a value that kvd stores apart from its key.
const LARGE: usize = 9000;
/// The lengths of a value that etcd refuses, and of one that gRPC refuses.
const TOO_LARGE: [usize; 2] = [1_600_000, 2_200_000];
const MAX_OPERATIONS: usize = 128;
const UNKNOWN_VARIANT: u8 = 9;

pub(super) fn sequence(seed: u64, steps: usize) -> Vec<Step> {
    let mut generator = Generator { random: Rng::with_seed(seed), has_bad_revisions: false };
    (0..steps).map(|_| generator.step()).collect()
}

struct Generator {
    random: Rng,
    /// Whether the ranges of the current transaction may fail. Otherwise its puts may.
    has_bad_revisions: bool,
}

impl Generator {
    fn step(&mut self) -> Step {
        let mut transport = if self.percent(25) { Transport::Json } else { Transport::Grpc };
        let action = match self.random.u32(..1000) {
            0..200 => Action::Call("kv/put", self.put(true)),
            200..400 => Action::Call("kv/range", self.range(true)),
            400..450 => Action::Call("kv/deleterange", self.delete()),
            450..730 => {
                self.has_bad_revisions = self.random.bool();
                Action::Call("kv/txn", self.transaction(0))
            }
            730..740 => Action::Call("kv/txn", self.long_transaction()),
            740..765 => Action::Call("kv/compaction", self.compaction()),
            765..835 => Action::Call("lease/grant", self.grant()),
            835..855 => Action::Call("lease/revoke", json!({"ID": self.pick(&LEASES)})),
            855..885 => {
                Action::Call("lease/timetolive", json!({"ID": self.pick(&LEASES), "keys": self.percent(80)}))
            }
            885..895 => Action::Call("lease/leases", json!({})),
            895..910 => Action::Call("lease/keepalive", json!({"ID": self.pick(&LEASES)})),
            910..975 => Action::Watch(self.watch()),
            975..987 => Action::Cancel(self.random.i64(0..4)),
            987..997 => Action::Progress,
            _ => {
                transport = Transport::Grpc;
                Action::Call("kv/put", json!({"key": "a", "value": self.pick(&TOO_LARGE)}))
            }
        };
        Step { node: self.random.usize(..3), transport, action }
    }

    fn put(&mut self, may_fail: bool) -> Value {
        let mut put = json!({"key": self.key()});
        self.maybe(&mut put, 40, "prev_kv", |_| true);
        if may_fail {
            self.maybe(&mut put, 25, "lease", |g| g.pick(&LEASES));
            self.maybe(&mut put, 10, "ignore_value", |_| true);
            self.maybe(&mut put, 10, "ignore_lease", |_| true);
        }
        let with_value = if put["ignore_value"] == true { 20 } else { 100 };
        self.maybe(&mut put, with_value, "value", Self::value);
        put
    }

    fn range(&mut self, may_fail: bool) -> Value {
        let mut range = self.span(75);
        self.maybe(&mut range, 40, "limit", |g| g.random.i64(-1..4));
        if may_fail {
            self.maybe(&mut range, 35, "revision", |g| match g.random.u8(..10) {
                0 => json!("@future"),
                1 => json!(-1),
                2 => json!("@next"),
                _ => g.past(12).into(),
            });
        }
        self.maybe(&mut range, 40, "sort_order", |g| g.pick(&["NONE", "ASCEND", "DESCEND"]));
        self.maybe(&mut range, 40, "sort_target", |g| g.pick(&["KEY", "VERSION", "CREATE", "MOD", "VALUE"]));
        for flag in ["serializable", "keys_only", "count_only"] {
            self.maybe(&mut range, 12, flag, |_| true);
        }
        for bound in ["min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"] {
            self.maybe(&mut range, 8, bound, Self::operand);
        }
        range
    }

    fn delete(&mut self) -> Value {
        let mut delete = self.span(30);
        self.maybe(&mut delete, 50, "prev_kv", |_| true);
        delete
    }

    fn transaction(&mut self, depth: u8) -> Value {
        let compare: Vec<Value> = (0..self.random.u8(..3)).map(|_| self.comparison()).collect();
        let [success, failure] = [4, 3].map(|limit| {
            (0..self.random.u8(..=limit - depth.min(2))).map(|_| self.operation(depth)).collect::<Vec<_>>()
        });
        json!({"compare": compare, "success": success, "failure": failure})
    }

    fn operation(&mut self, depth: u8) -> Value {
        match self.random.u8(..200) {
            0 => json!({}),
            1..35 if depth < 3 => json!({"request_txn": self.transaction(depth + 1)}),
            35..100 => json!({"request_put": self.put(!self.has_bad_revisions)}),
            100..125 => json!({"request_delete_range": self.delete()}),
            _ => json!({"request_range": self.range(self.has_bad_revisions)}),
        }
    }

    /// A transaction at the limit of operations, or just beyond it. A nested one has what its parent leaves.
    fn long_transaction(&mut self) -> Value {
        let (list, item) = match self.pick(&["compare", "success", "failure"]) {
            "compare" => ("compare", json!({"key": "a"})),
            branch => (branch, json!({"request_range": {"key": "a", "count_only": true}})),
        };
        let long = json!({list: vec![item; self.random.usize(MAX_OPERATIONS - 1..=MAX_OPERATIONS + 1)]});
        if self.random.bool() { long } else { json!({"success": [{"request_txn": long}]}) }
    }

    fn comparison(&mut self) -> Value {
        let mut comparison = self.span(20);
        let (target, field, operand) = match self.random.u8(..5) {
            0 => ("VERSION", "version", self.random.i64(-1..4).into()),
            1 => ("CREATE", "create_revision", self.operand()),
            2 => ("MOD", "mod_revision", self.operand()),
            3 => ("VALUE", "value", self.value()),
            _ => ("LEASE", "lease", if self.random.bool() { 0 } else { self.pick(&LEASES) }.into()),
        };
        // An operand that is missing, or is that of another target, counts as zero.
        comparison["target"] = if self.percent(3) { "MOD" } else { target }.into();
        self.maybe(&mut comparison, 95, field, |_| operand);
        comparison["result"] = self.pick(&["EQUAL", "NOT_EQUAL", "GREATER", "LESS"]).into();
        for field in ["target", "result"] {
            self.maybe(&mut comparison, 1, field, |_| UNKNOWN_VARIANT);
        }
        comparison
    }

    /// A revision to compare with.
    fn operand(&mut self) -> Value {
        match self.random.u8(..12) {
            0..3 => json!(0),
            3 => json!(-1),
            4 => json!(self.pick(&["@next", "@future"])),
            _ => self.past(6).into(),
        }
    }

    fn compaction(&mut self) -> Value {
        let revision = match self.random.u8(..10) {
            0 => json!(self.random.i64(-1..=0)),
            1 => json!(self.pick(&["@next", "@future"])),
            _ => self.past(8).into(),
        };
        json!({"revision": revision, "physical": self.percent(20)})
    }

    fn grant(&mut self) -> Value {
        match self.random.u8(..10) {
            // The server chooses the id, so no key is attached, and the expiry changes nothing.
            0 => json!({"TTL": self.pick(&[-3, 0, 1, 2, 3])}),
            1 => json!({"ID": self.pick(&LEASES), "TTL": self.pick(&[9_000_000_000_i64, 9_000_000_001])}),
            _ => json!({"ID": self.pick(&LEASES), "TTL": TTL_STEP * self.random.i64(1..3)}),
        }
    }

    fn watch(&mut self) -> Value {
        let mut watch = self.span(70);
        self.maybe(&mut watch, 50, "prev_kv", |_| true);
        self.maybe(&mut watch, 30, "watch_id", |g| g.random.i64(1..3));
        self.maybe(&mut watch, 10, "fragment", |_| true);
        if self.percent(5) {
            // It has no start, since no event would tell when it has caught up.
            watch["filters"] = json!(["NOPUT", "NODELETE"]);
            return watch;
        }
        self.maybe(&mut watch, 30, "filters", |g| vec![g.pick(&["NOPUT", "NODELETE"])]);
        self.maybe(&mut watch, 60, "start_revision", |g| match g.random.u8(..12) {
            0 => json!("@future"),
            1 | 2 => json!("@next"),
            3 => json!(-1),
            _ => g.past(15).into(),
        });
        watch
    }

    /// A key, and in this percentage of cases the end of a range, which may be empty.
    fn span(&mut self, ranges: u8) -> Value {
        if !self.percent(ranges) {
            return json!({"key": self.key()});
        }
        let (key, end) = match self.random.u8(..8) {
            0..3 => ("\0", self.pick(&["\0", "c", "\u{ff}\0"])),
            3 => ("a/", "a0"),
            4 => ("a", "b"),
            5 => (self.key(), "\0"),
            _ => (self.key(), self.pick(&KEYS)),
        };
        json!({"key": key, "range_end": end})
    }

    fn value(&mut self) -> Value {
        if self.percent(4) { LARGE.into() } else { self.pick(&VALUES).into() }
    }

    fn key(&mut self) -> &'static str {
        if self.percent(2) { "" } else { self.pick(&KEYS) }
    }

    /// The placeholder for one of the last revisions.
    fn past(&mut self, revisions: u8) -> String {
        format!("@{}", self.random.u8(..revisions))
    }

    fn maybe<T: Into<Value>>(
        &mut self,
        request: &mut Value,
        percent: u8,
        field: &str,
        value: impl FnOnce(&mut Self) -> T,
    ) {
        if self.percent(percent) {
            request[field] = value(self).into();
        }
    }

    fn percent(&mut self, percent: u8) -> bool {
        self.random.u8(..100) < percent
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.usize(..choices.len())]
    }
}
