//! The plan of a run. Each seed has its own mix of faults, so that rare combinations come up.

use std::time::Duration;

use fastrand::Rng;
use quorumkv_replica::Settings;

use crate::kvd::applications::{WITH_USERS, Workload};
use crate::kvd::shrink::Reduction;

/// The usual size of an entry in memory.
const ENTRY: usize = 250;

/// Mean times between events of one kind, in microseconds; `None`: it does not happen in this run.
type Every = Option<u64>;

/// The parameters of one run. The trace hash covers the field names.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) nodes: u64,
    /// How long the chaos lasts, in microseconds.
    pub(crate) chaos: u64,
    /// Time between a node's ticks, in microseconds.
    pub(crate) tick: u64,
    /// Whether only a majority heals at the end.
    pub(crate) some_stay_away: bool,
    /// Whether clients stay active during healing.
    pub(crate) some_go_on: bool,
    pub(crate) settings: Settings,
    pub(crate) clients: u64,
    pub(crate) keys: u64,
    /// Percentage of requests that are reads.
    pub(crate) reads: u64,
    /// Maximum pause between a client's requests.
    pub(crate) pause: u64,
    /// Capacity of the deduplication table.
    pub(crate) results: usize,
    /// The usual message delay, and the share of messages delayed far longer, per thousand.
    pub(crate) delay: u64,
    pub(crate) delayed: u64,
    /// Duplicated requests, per thousand.
    pub(crate) duplicated: u64,
    /// Maximum durations of a sync and of an apply.
    pub(crate) sync: u64,
    pub(crate) apply: u64,
    /// Maximum duration of a log read or of serving a snapshot chunk.
    pub(crate) task: u64,
    /// Maximum duration of storing a chunk or installing a snapshot.
    pub(crate) store: u64,
    /// Items per snapshot chunk.
    pub(crate) chunk: usize,
    /// Percentage of unanswered requests that are retried.
    pub(crate) retries: u64,
    pub(crate) elections: u64,
    pub(crate) rivals: u64,
    pub(crate) crashes: Every,
    pub(crate) partitions: Every,
    pub(crate) breaks: Every,
    pub(crate) slow_disks: Every,
    pub(crate) slow_links: Every,
    pub(crate) clocks: Every,
    pub(crate) resignations: Every,
    /// How often log syncs start to fail.
    pub(crate) failed_syncs: Every,
    /// How often a log is corrupted, so that its node must be replaced.
    pub(crate) log_damages: Every,
    /// How often a membership change is requested, and how often a disk is lost.
    pub(crate) changes: Every,
    pub(crate) amnesias: Every,
    pub(crate) saves: u64,
    /// How often a state is corrupted while all are healthy; `flips` allows changed values as well as
    /// unreadable ones. Never combined with membership changes, which could leave no node to repair from.
    pub(crate) damages: Every,
    pub(crate) flips: bool,
    /// Percentage of checkpoints followed by a log trim.
    pub(crate) trims: u64,
    /// Whether the state may be saved with entries that this node's log has not synced.
    pub(crate) state_outruns_log: bool,
    /// Transactions, history and leases, if the clients use them.
    pub(crate) workload: Option<Workload>,
}

impl Plan {
    /// The plan of a seed, and the source of the run's other choices. Odd seeds have applications.
    pub(crate) fn of_seed(seed: u64) -> (Self, Rng) {
        let has_applications = seed % 2 == 1 || seed & WITH_USERS != 0;
        let mut rng = Rng::with_seed(if has_applications { !seed } else { seed / 2 });
        let plan = Self::draw(&mut rng);
        (if has_applications { plan.with_applications(&mut rng) } else { plan }, rng)
    }

    /// Leases only expire under a leader that lasts, so most of these runs have fewer faults.
    fn with_applications(mut self, rng: &mut Rng) -> Self {
        self.workload = Some(Workload::draw(rng));
        self.chaos = self.chaos.min(12_000_000);
        self.clients += 4;
        self.pause = *rng.choice(&[4_000, 20_000, 80_000]).expect("there are choices");
        let calm = *rng.choice(&[0, 500_000, 2_000_000, 6_000_000]).expect("there are choices");
        self.elections = self.elections.max(calm);
        for every in [&mut self.crashes, &mut self.partitions, &mut self.failed_syncs, &mut self.resignations]
        {
            *every = every.map(|every| every.max(calm));
        }
        // A fast clock excuses an early expiry, and a changed value the wrong branch of a transaction.
        self.clocks = self.clocks.filter(|_| rng.u8(0..3) == 0);
        self.flips = false;
        self.settings.age_probe = Some(self.settings.heartbeat * 3);
        self.settings.lease_checkpoint = Duration::from_millis(rng.u64(200..400));
        self.settings.lease_keys_per_entry = *rng.choice(&[1, 2, 100]).expect("there are choices");
        self.settings.compaction_check = Duration::from_millis(rng.u64(20..300));
        self.settings.negligible_history_bytes = 200;
        self.settings.follower_stall = Duration::from_millis(300);
        self
    }

    /// Draws a plan: usually unbiased, sometimes with an election storm, lagging followers, membership churn
    /// or frequent corruption.
    fn draw(rng: &mut Rng) -> Self {
        let mut plan = Self::draw_unbiased(rng);
        if rng.u8(0..4) == 0 {
            plan = plan.with_election_storm(rng);
        }
        if rng.u8(0..5) == 0 {
            plan = plan.with_lag(rng);
        }
        match rng.u8(0..4) {
            0 if plan.changes.is_some() => plan.with_churn(rng),
            0 if plan.damages.is_some() => plan.with_corruption(rng),
            _ => plan,
        }
    }

    /// Frequent corruption under write load, so that repairs race with replication.
    fn with_corruption(mut self, rng: &mut Rng) -> Self {
        self.chaos = self.chaos.min(15_000_000);
        self.settings.append_bytes = 1;
        self.settings.pipeline = 4;
        (self.clients, self.keys, self.pause, self.reads) = (rng.u64(3..7), 2, 2_000, 20);
        self.damages = Some(rng.u64(10_000..200_000));
        self.breaks = Some(rng.u64(20_000..200_000));
        self.apply = *rng.choice(&[100, 20_000]).expect("there are choices");
        // Repairs are quick, and entries are slow to be committed.
        (self.task, self.store, self.chunk) = (800, 100, 100);
        self.slow_disks = Some(rng.u64(50_000..300_000));
        self
    }

    /// Membership changes faster than it propagates, and clients read from nodes with stale configurations.
    fn with_churn(mut self, rng: &mut Rng) -> Self {
        self.chaos = self.chaos.min(15_000_000);
        (self.clients, self.keys, self.pause, self.reads) = (rng.u64(3..7), 1, 2_000, 80);
        self.changes = Some(rng.u64(5_000..60_000));
        self.partitions = Some(rng.u64(40_000..300_000));
        self.breaks = Some(rng.u64(20_000..200_000));
        self
    }

    /// Logs are uncached and trimmed eagerly while followers catch up entry by entry, so that log reads,
    /// trims and snapshot transfers race.
    fn with_lag(mut self, rng: &mut Rng) -> Self {
        self.settings.cache_bytes = 0;
        self.settings.append_bytes = 1;
        self.settings.pipeline = rng.usize(1..3);
        (self.clients, self.pause, self.reads) = (rng.u64(2..7), 2_000, 20);
        (self.saves, self.trims) = (rng.u64(4_000..40_000), 90);
        (self.apply, self.task) = (100, rng.u64(5_000..300_000));
        self.store = *rng.choice(&[self.apply, self.task]).expect("there are choices");
        self.results = rng.usize(2..10);
        self.chunk = *rng.choice(&[2, 100, 100]).expect("there are choices");
        (self.elections, self.rivals) = (self.elections.min(rng.u64(20_000..500_000)), rng.u64(20..60));
        // The effects show during healing, so keep the fault phase short.
        self.chaos = self.chaos.min(8_000_000);
        self.delayed = 50;
        self.crashes = Some(rng.u64(100_000..600_000));
        self.partitions = Some(rng.u64(50_000..400_000));
        self.breaks = Some(rng.u64(10_000..200_000));
        self
    }

    /// Rapid leader changes while a few clients contend for one key, so that one epoch's uncommitted entries
    /// survive into the next two.
    fn with_election_storm(mut self, rng: &mut Rng) -> Self {
        self.chaos = self.chaos.min(15_000_000);
        self.settings.append_bytes = 1;
        self.settings.pipeline = rng.usize(1..3);
        (self.clients, self.keys, self.pause) = (rng.u64(2..6), 1, 2_000);
        (self.elections, self.rivals) = (rng.u64(8_000..120_000), rng.u64(30..80));
        (self.delay, self.delayed) = (*rng.choice(&[1_000, 5_000]).expect("there are choices"), 50);
        self.crashes = Some(rng.u64(100_000..500_000));
        self.partitions = Some(rng.u64(40_000..300_000));
        (self.saves, self.trims) =
            (rng.u64(10_000..100_000), *rng.choice(&[0, 90]).expect("there are choices"));
        self
    }

    fn draw_unbiased(rng: &mut Rng) -> Self {
        let sync = *rng.choice(&[200, 2_000, 20_000]).expect("there are choices");
        let apply = *rng.choice(&[100, 2_000, 20_000]).expect("there are choices");
        let has_churn = rng.bool();
        // With membership changes, even sizes are the hardest: two successors of one configuration can have
        // disjoint majorities.
        let sizes: &[u64] =
            if has_churn { &[1, 2, 2, 3, 4, 4, 4, 5] } else { &[1, 2, 3, 3, 3, 4, 4, 5, 5, 5, 5, 7] };
        let nodes = *rng.choice(sizes).expect("there are choices");
        let (trims, state_outruns_log) = (*rng.choice(&[0, 20, 90]).expect("there are choices"), rng.bool());
        // A changed value is detected only by comparing more than two states.
        let flips = nodes > 2;
        Self {
            nodes,
            chaos: rng.u64(2_000_000..50_000_000),
            tick: *rng.choice(&[5_000, 10_000, 10_000, 30_000]).expect("there are choices"),
            some_stay_away: rng.bool(),
            some_go_on: rng.u8(0..4) == 0,
            settings: settings(rng),
            clients: rng.u64(1..7),
            keys: *rng.choice(&[1, 1, 2, 3]).expect("there are choices"),
            reads: *rng.choice(&[20, 50, 80]).expect("there are choices"),
            pause: *rng.choice(&[2_000, 40_000, 40_000, 400_000]).expect("there are choices"),
            results: rng.usize(2..60),
            delay: *rng.choice(&[200, 1_000, 5_000]).expect("there are choices"),
            delayed: *rng.choice(&[0, 5, 50]).expect("there are choices"),
            duplicated: *rng.choice(&[0, 5, 50]).expect("there are choices"),
            sync,
            task: sync * 4,
            apply,
            chunk: *rng.choice(&[1, 2, 5, 100]).expect("there are choices"),
            store: *rng.choice(&[apply, apply.max(sync * 4), 80_000]).expect("there are choices"),
            retries: *rng.choice(&[20, 70, 95]).expect("there are choices"),
            elections: elections(rng),
            rivals: rng.u64(0..60),
            crashes: sometimes(rng, 150_000..2_000_000),
            partitions: sometimes(rng, 50_000..1_500_000),
            breaks: sometimes(rng, 20_000..1_000_000),
            slow_disks: sometimes(rng, 200_000..2_000_000),
            slow_links: sometimes(rng, 100_000..3_000_000),
            clocks: sometimes(rng, 200_000..4_000_000),
            resignations: sometimes(rng, 300_000..3_000_000),
            changes: sometimes(rng, 10_000..800_000).filter(|_| has_churn),
            amnesias: sometimes(rng, 200_000..3_000_000).filter(|_| has_churn),
            failed_syncs: sometimes(rng, 300_000..3_000_000),
            log_damages: sometimes(rng, 300_000..3_000_000).filter(|_| has_churn),
            saves: rng.u64(20_000..500_000),
            damages: sometimes(rng, 200_000..2_000_000).filter(|_| nodes > 1 && !has_churn),
            flips,
            trims,
            state_outruns_log,
            workload: None,
        }
    }
}

impl Plan {
    /// Maximum time to replicate one entry in a healthy, idle cluster. A follower whose apply lags rejects
    /// entries beyond its backlog limit, and the leader resends them after a timeout.
    pub(crate) fn entry(&self) -> u64 {
        let Settings { resend, backlog_bytes, .. } = self.settings;
        let capacity = backlog_bytes.div_ceil(ENTRY) as u64;
        let throttled = u64::try_from(resend.as_micros()).expect("it is not long") / capacity;
        throttled.max(self.sync + self.apply + 2 * (self.task + self.delay))
    }

    /// How long one comparison of the states takes at most, in microseconds.
    pub(crate) fn comparison(&self) -> u64 {
        let Settings { compare, heartbeat, .. } = self.settings;
        let longest = compare.max(heartbeat) * 6 + heartbeat * 2;
        u64::try_from(longest.as_micros()).expect("heartbeats are short")
    }

    /// This plan with the reduction applied.
    pub(crate) fn reduced(mut self, reduction: &Reduction) -> Self {
        self.clients = self.clients.min(reduction.clients.unwrap_or(u64::MAX));
        self.chaos = self.chaos.min(reduction.end.unwrap_or(u64::MAX));
        if reduction.calm_network {
            (self.delayed, self.duplicated) = (0, 0);
        }
        self
    }
}

/// The election interval: from shorter than a takeover to several seconds.
fn elections(rng: &mut Rng) -> u64 {
    match rng.u8(0..3) {
        0 => rng.u64(5_000..60_000),
        1 => rng.u64(60_000..400_000),
        _ => rng.u64(400_000..2_000_000),
    }
}

fn sometimes(rng: &mut Rng, range: std::ops::Range<u64>) -> Every {
    let every = rng.u64(range);
    (rng.u8(0..3) > 0).then_some(every)
}

fn settings(rng: &mut Rng) -> Settings {
    let heartbeat = Duration::from_millis(rng.u64(20..100));
    let settings = Settings {
        heartbeat,
        resend: Duration::from_millis(rng.u64(50..400)),
        // A heartbeat is up to a tick and a delay late. With a shorter timeout, no leader would ever last.
        failover: Duration::from_millis(rng.u64(100..600)).max(heartbeat + Duration::from_millis(50)),
        // The simulation of whole nodes has the faults that need this.
        patience: Duration::MAX,
        quorum_silence: Duration::from_millis(800),
        sync_stall: Duration::from_secs(1),
        // Only runs with applications have stalled disks.
        follower_stall: Duration::MAX,
        hedge: Duration::from_millis(rng.u64(2..30)),
        park: Duration::from_millis(rng.u64(20..400)),
        pipeline: rng.usize(1..5),
        append_bytes: *rng.choice(&[1, 1, 500, 1 << 20]).expect("there are choices"),
        backlog_bytes: *rng.choice(&[1_000, 5_000, 1 << 20]).expect("there are choices"),
        cache_bytes: *rng.choice(&[0, 1_000, 1 << 20]).expect("there are choices"),
        reads: *rng.choice(&[2, 64, 64, 64]).expect("there are choices"),
        compare: Duration::from_millis(rng.u64(20..200)),
        compare_bytes: rng.u32(1..20),
        catch_up: rng.u64(0..20),
        ..Settings::default()
    };
    // Small enough that in some runs values exceed the window and are queued.
    Settings { window_bytes: settings.backlog_bytes / 4, ..settings }
}
