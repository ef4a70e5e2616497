//! A random log with history and leases, and a model that keeps the whole state of every version.

use std::ops::ControlFlow;

use fastrand::Rng;
use kvd_machine::KeyView;
use quorumkv_protocol::history::{ClusterSettings, HistoryRequest, Retention};
use quorumkv_protocol::lease::{Lease, LeasePhase};
use quorumkv_protocol::mutation::{Control, KeyMeta};
use quorumkv_protocol::range::{KeyValue, Order, Projection, Span};
use quorumkv_protocol::watch::Event;
use quorumkv_protocol::{LeaseId, Rejection};

use super::*;
use quorumkv_protocol::hello::COUNTED_VERSIONS;

use crate::View;

const LEASES: [LeaseId; 3] = [LeaseId::new(0), LeaseId::new(7), LeaseId::new(u64::MAX)];

/// The state after one entry.
#[derive(Clone, Default)]
struct Moment {
    version: Version,
    keys: BTreeMap<Bytes, KeyValue>,
    leases: BTreeMap<LeaseId, Lease>,
    settings: ClusterSettings,
    events: Vec<Event>,
}

pub(super) struct Versions {
    pub(super) log: Vec<Entry>,
    /// By index, from zero.
    moments: Vec<Moment>,
}

/// Short keys that are prefixes of each other, with the bytes that `past` escapes. One of them is hot.
fn any_key(random: &mut Rng) -> Bytes {
    if random.u8(..4) == 0 {
        return Bytes::from_static(b"a\0");
    }
    (0..random.usize(1..=3)).map(|_| [0, b'a', 0xff][random.usize(..3)]).collect()
}

fn any_span(random: &mut Rng) -> Span {
    match random.u8(..5) {
        0 => Span::ALL,
        1 => Span::Key(any_key(random)),
        2 => Span::prefix(any_key(random)),
        3 => Span::range(any_key(random), any_key(random)),
        _ => Span::range(any_key(random), vec![b'a'; 65_536]),
    }
}

pub(super) fn entry_of(version: u64, effects: Vec<Effect>, controls: Vec<Control>) -> Entry {
    let mutation = Mutation { effects: effects.into(), controls, ..Mutation::default() };
    Entry { id: id_at(version), body: Body::Write(mutation).into() }
}

impl Moment {
    fn any_entry(&self, index: u64, is_changeover: bool, random: &mut Rng) -> Entry {
        let upgrade = Control::Settings(ClusterSettings { protocol: COUNTED_VERSIONS, ..self.settings });
        let (effects, controls) =
            if is_changeover { (Vec::new(), vec![upgrade]) } else { self.any_changes(random) };
        let mut mutation = Mutation { effects: effects.into(), controls, ..Mutation::default() };
        let settings = mutation.settings().unwrap_or(self.settings);
        let version = if mutation.effects.is_empty() { self.version } else { self.version.next() };
        mutation.version = settings.counts_versions().then_some(version.max(settings.compacted));
        Entry { id: id_at(index), body: Body::Write(mutation).into() }
    }

    fn any_changes(&self, random: &mut Rng) -> (Vec<Effect>, Vec<Control>) {
        let settings = ClusterSettings { protocol: self.settings.protocol.max(4), ..self.settings };
        let version = self.version.get() + 1;
        let id = LEASES[random.usize(..LEASES.len())];
        let control = match (random.u8(..200), settings.history) {
            (0, Some(_)) | (0..8, None) => {
                let history = settings.history.xor(Some(Retention::default()));
                Control::Settings(ClusterSettings { history, compacted: Version::new(version), ..settings })
            }
            (1..4, Some(_)) => {
                let compacted = Version::new(random.u64(settings.compacted.get()..=version));
                Control::Settings(ClusterSettings { compacted, ..settings })
            }
            (8..14, _) => {
                let phases =
                    [LeasePhase::Fresh, LeasePhase::Checkpointed { remaining_ms: 5 }, LeasePhase::Ending];
                Control::PutLease(Lease { id, ttl_ms: version, phase: phases[random.usize(..3)] })
            }
            (14..24, _) => {
                let attached = self.attached(id).into_iter().map(delete);
                return (attached.collect(), vec![Control::RemoveLease(id)]);
            }
            _ => return (self.any_effects(random), Vec::new()),
        };
        (Vec::new(), vec![control])
    }

    fn any_effects(&self, random: &mut Rng) -> Vec<Effect> {
        let mut effects: Vec<Effect> = Vec::new();
        for _ in 0..random.usize(..5) {
            let key = any_key(random);
            let previous = self.keys.get(&key);
            if effects.iter().any(|effect| *effect.key() == key) {
                continue;
            }
            effects.push(if previous.is_some() && random.u8(..3) == 0 {
                delete(key)
            } else {
                let lease = random.choice(LEASES).filter(|id| random.bool() && self.leases.contains_key(id));
                let meta = KeyMeta::after(previous.filter(|_| self.settings.history.is_some()), lease);
                let mut value = vec![0; random.usize(..600)];
                random.fill(&mut value);
                Effect::Put { key, value: value.into(), meta }
            });
        }
        effects
    }

    fn after(&self, entry: &Entry) -> Self {
        let mut next = Self { version: entry.write_id().version, events: Vec::new(), ..self.clone() };
        for effect in entry.key_effects() {
            let previous = match effect.item(next.version) {
                Some(item) => next.keys.insert(item.key.clone(), item),
                None => next.keys.remove(effect.key()),
            };
            next.events.push(Event { previous: previous.map(Box::new), ..effect.event(next.version) });
        }
        for control in entry.controls() {
            match *control {
                Control::Settings(settings) => next.settings = settings,
                Control::PutLease(lease) => _ = next.leases.insert(lease.id, lease),
                Control::RemoveLease(id) => _ = next.leases.remove(&id),
                Control::Access(_) => {}
            }
        }
        next
    }

    fn attached(&self, lease: LeaseId) -> Vec<Bytes> {
        self.keys.values().filter(|item| item.lease == Some(lease)).map(|item| item.key.clone()).collect()
    }
}

impl Versions {
    /// A log whose second half counts its versions.
    pub(super) fn random(length: u64, random: &mut Rng) -> Self {
        let (mut log, mut moments, mut last) = (Vec::new(), Vec::new(), Moment::default());
        for index in 1..=length {
            let entry = last.any_entry(index, index == length / 2, random);
            let next = last.after(&entry);
            moments.push(std::mem::replace(&mut last, next));
            log.push(entry);
        }
        moments.push(last);
        Self { log, moments }
    }

    /// The entries after one index and up to another.
    pub(super) fn between(&self, after: LogIndex, upto: LogIndex) -> &[Entry] {
        &self.log[index(after)..index(upto).min(self.log.len())]
    }

    /// The state after an entry, and those before it.
    fn upto(&self, applied: EntryId) -> (&Moment, &[Moment]) {
        let moments = &self.moments[..=index(applied.index)];
        (&moments[moments.len() - 1], moments)
    }

    /// The keys that a view had at a version.
    fn keys_at(&self, view: &View, version: Version) -> &BTreeMap<Bytes, KeyValue> {
        let (_, moments) = self.upto(view.applied());
        &moments[moments.partition_point(|moment| moment.version <= version) - 1].keys
    }

    /// Checks what a state answers without a view. Nothing is applied meanwhile.
    pub(super) fn check_state(&self, state: &State, random: &mut Rng) {
        let (now, _) = self.upto(state.applied());
        let applied = now.version.max(Version::FIRST);
        assert_eq!(state.settings(), now.settings);
        assert_eq!(state.leases(), Vec::from_iter(now.leases.values().copied()));
        for projection in [Projection::Keys, Projection::Values].repeat(4) {
            let key = any_key(random);
            let expected = now.keys.get(&key).map(|item| projected(item, projection));
            assert_eq!(state.item(&key, projection).expect("item"), (expected, applied));
        }
        self.check(&state.reader(), random);
    }

    /// Checks a sample of everything that a view can read.
    pub(super) fn check(&self, view: &View, random: &mut Rng) {
        let (now, _) = self.upto(view.applied());
        let newest = now.version.max(Version::FIRST);
        assert_eq!((view.settings(), view.newest()), (now.settings, newest));
        assert_eq!(view.at(newest.next()).err(), Some(Rejection::FutureVersion { newest }));
        self.check_keys(view, random);
        check_leases(view, now, random);
        let oldest = now.settings.compacted;
        if now.settings.history.is_none() {
            assert!(view.at(newest.previous()).err() == Some(Rejection::HistoryOff));
            return;
        }
        self.check_keys(&view.before(newest.next()).expect("it is the present"), random);
        assert_eq!(view.at(oldest.previous()).err(), Some(Rejection::Compacted { oldest }));
        for version in [oldest, Version::new(random.u64(oldest.get()..=newest.get()))] {
            self.check_keys(&view.at(version).expect("it is kept"), random);
            self.check_keys(&view.before(version).expect("its previous values are kept"), random);
        }
        if let Ok(dead) = view.before(Version::new(oldest.get().saturating_sub(random.u64(..40)).max(1))) {
            self.check_keys(&dead, random);
        }
        self.check_events(view, random);
        self.check_history(view, random);
    }

    fn check_keys(&self, view: &View, random: &mut Rng) {
        let (span, keys) = (any_span(random), self.keys_at(view, view.version()));
        let projection = if random.bool() { Projection::Values } else { Projection::Keys };
        let in_span = keys.values().filter(|item| span.contains(&item.key));
        let mut expected = Vec::from_iter(in_span.map(|item| projected(item, projection)));
        for order in [Order::Ascending, Order::Descending] {
            assert_eq!(scanned(view, &span, order, projection), expected, "{order:?} {view:?}");
            expected.reverse();
        }
        assert_eq!(view.count_span(&span, &mut || true).expect("count"), Some(expected.len() as u64));
    }

    /// Builds events as a watch does that catches up.
    fn check_events(&self, view: &View, random: &mut Rng) {
        let (oldest, newest) = (view.settings().compacted, view.newest());
        let after = Version::new(random.u64(oldest.get() - 1..newest.get()));
        let expected = self
            .upto(view.applied())
            .1
            .iter()
            .filter(|moment| moment.version > after)
            .flat_map(|moment| &moment.events);
        let found = view.changes_after(after).expect("they are kept").map(|change| change.expect("read"));
        let found = Vec::from_iter(found);
        assert_eq!(
            found,
            Vec::from_iter(expected.clone().map(|event| (event.item.version, event.item.key.clone())))
        );
        for ((version, key), expected) in found.into_iter().zip(expected).take(20) {
            let item = |view: Result<View, _>| {
                view.expect("it is kept").item(&key, Projection::Values).expect("read")
            };
            let event =
                item(view.at(version)).map_or_else(|| Event::delete(key.clone(), version), Event::put);
            assert_eq!(Event { previous: item(view.before(version)).map(Box::new), ..event }, *expected);
        }
        if oldest.get() > 1 {
            let refused = view.changes_after(oldest.previous().previous()).err();
            assert_eq!(refused, Some(Rejection::Compacted { oldest }));
        }
    }

    fn check_history(&self, view: &View, random: &mut Rng) {
        let (key, oldest) = (any_key(random), view.settings().compacted);
        let events = self.upto(view.applied()).1.iter().flat_map(|moment| &moment.events);
        let events = events.filter(|event| event.item.key == key && event.item.version >= oldest).rev();
        let mut expected = Vec::from_iter(events.map(|event| Event { previous: None, ..event.clone() }));
        let kept = self.keys_at(view, oldest).get(&key).filter(|item| item.version < oldest);
        expected.extend(kept.cloned().map(Event::put));
        let (mut found, limit) = (Vec::<Event>::new(), random.u32(..8));
        loop {
            let before = found.last().map(|event| event.item.version);
            let page = view.history(&HistoryRequest { key: key.clone(), before, limit }).expect("history");
            assert!(!page.more || page.events.len() == limit as usize);
            found.extend(page.events);
            if !page.more {
                break;
            }
        }
        assert_eq!(found, expected, "{key:?} from {oldest}");
    }
}

fn check_leases(view: &View, now: &Moment, random: &mut Rng) {
    let (after, limit) = (random.choice(LEASES).filter(|_| random.bool()), random.usize(1..4));
    let expected = now.leases.values().filter(|lease| Some(lease.id) > after).take(limit);
    assert_eq!(view.leases(after, limit).expect("leases"), Vec::from_iter(expected.copied()));
    for id in LEASES {
        assert_eq!(view.lease(id).expect("lease").as_ref(), now.leases.get(&id));
        let (after, mut found) = (random.bool().then(|| any_key(random)), Vec::new());
        let mut collect = |key| {
            found.push(key);
            ControlFlow::Continue(())
        };
        view.attached(id, after.as_deref(), &mut collect).expect("attached");
        assert_eq!(
            found,
            Vec::from_iter(now.attached(id).into_iter().filter(|key| Some(key) > after.as_ref()))
        );
    }
}

pub(super) fn scanned(view: &View, span: &Span, order: Order, projection: Projection) -> Vec<KeyValue> {
    let mut found = Vec::new();
    let mut collect = |item| {
        found.push(item);
        ControlFlow::Continue(())
    };
    KeyView::scan(view, span, order, projection, &mut collect).expect("scan");
    found
}

fn projected(item: &KeyValue, projection: Projection) -> KeyValue {
    let value = if projection == Projection::Values { item.value.clone() } else { Bytes::new() };
    KeyValue { value, ..item.clone() }
}

fn index(index: LogIndex) -> usize {
    usize::try_from(index.get()).expect("the log is short")
}
