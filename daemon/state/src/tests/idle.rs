//! Which watches may skip the compacted history.

use bytes::Bytes;
use quorumkv_protocol::history::{ClusterSettings, Retention};
use quorumkv_protocol::mutation::{Body, Control, Effect, Entry, Mutation, Outcome};
use quorumkv_protocol::range::Span;
use quorumkv_protocol::{LogIndex, Version};

use super::{id_at, open, put, request_at, write_entry};
use crate::deletions::DELETIONS;
use crate::{SnapshotSource, Staging, State};

fn next(state: &State) -> u64 {
    state.applied().index.get() + 1
}

fn write(state: &State, effect: Effect) -> u64 {
    let version = next(state);
    state.apply(&[write_entry(version, vec![effect], Outcome::Applied)]).expect("apply");
    version
}

fn delete(state: &State, key: &'static str) -> u64 {
    write(state, Effect::Delete { key: key.into() })
}

fn configure(state: &State, protocol: u16, mark: u64, is_requested: bool) {
    let (version, history) = (next(state), Some(Retention::default()));
    let controls =
        vec![Control::Settings(ClusterSettings { protocol, history, compacted: Version::new(mark) })];
    let request = Mutation::of_request(request_at(version), 0, Vec::new().into(), Outcome::Applied);
    let mutation = Mutation { controls, ..if is_requested { request } else { Mutation::default() } };
    state.apply(&[Entry { id: id_at(version), body: Body::Write(mutation).into() }]).expect("apply");
}

/// The answers for the key, and for the keys with that prefix.
fn may_skip(state: &State, key: &'static str, after: u64) -> [bool; 2] {
    [Span::key(key), Span::prefix(key)].map(|span| first_values(state, &span, after) == Some(Vec::new()))
}

/// The values of the events that precede the skip.
fn first_values(state: &State, span: &Span, after: u64) -> Option<Vec<Bytes>> {
    let puts = state.reader().skip_to_mark(span, Version::new(after)).expect("read");
    puts.map(|puts| puts.into_iter().map(|item| item.value).collect())
}

#[test]
fn only_unchanged_keys_skip_an_automatic_compaction_also_after_a_restart_or_a_snapshot() {
    let directories = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let state = open(directories[0].path());
    configure(&state, DELETIONS, 0, true);
    for key in ["idle", "put", "deleted", "later", "earlier"] {
        write(&state, put(key, "old"));
    }
    let after = delete(&state, "earlier");
    write(&state, put("put", "new"));
    delete(&state, "deleted");
    write(&state, put("brief", "new"));
    delete(&state, "brief");
    let mark = delete(&state, "later");
    write(&state, put("put", "newer"));
    configure(&state, DELETIONS, mark, false);
    let check = |state: &State| {
        for key in ["idle", "absent", "later", "earlier"] {
            assert_eq!(may_skip(state, key, after), [true; 2], "{key}");
        }
        for key in ["put", "deleted", "brief"] {
            assert_eq!(may_skip(state, key, after), [false; 2], "{key}");
        }
        assert_eq!(may_skip(state, "earlier", after - 1), [false; 2]);
        let puts = [after - 1, after].map(|after| first_values(state, &Span::prefix("put"), after));
        assert_eq!(puts, [None, Some(vec!["new".into()])]);
    };
    check(&state);
    state.persist().expect("persist");
    drop(state);
    let (state, copy) = (open(directories[0].path()), open(directories[1].path()));
    check(&state);

    let source = SnapshotSource::open(&state).expect("a snapshot");
    let mut staging = Staging::begin(&copy, source.identity()).expect("begin");
    staging.write(&source.chunk(&[], usize::MAX).expect("a chunk")).expect("write");
    staging.install().expect("install");
    check(&copy);

    configure(&copy, DELETIONS, mark + 1, true);
    configure(&copy, DELETIONS, mark + 2, false);
    assert_eq!([mark - 1, mark].map(|after| may_skip(&copy, "idle", after)), [[false; 2], [true; 2]]);
}

#[test]
fn nothing_is_assumed_of_the_time_before_an_upgrade_or_a_recovery() {
    let directory = tempfile::tempdir().expect("a directory");
    let state = open(directory.path());
    configure(&state, DELETIONS - 1, 0, true);
    let after = write(&state, put("idle", ""));
    write(&state, put("other", ""));
    configure(&state, DELETIONS - 1, after + 1, false);
    assert_eq!(may_skip(&state, "idle", after), [false; 2]);

    configure(&state, DELETIONS, after + 1, false);
    let upgraded = write(&state, put("other", ""));
    configure(&state, DELETIONS, write(&state, put("other", "")), false);
    assert_eq!([after, upgraded].map(|after| may_skip(&state, "idle", after)), [[true, false], [true; 2]]);

    state.skip_to(LogIndex::new(1000)).expect("skip");
    configure(&state, DELETIONS, 1001, false);
    assert_eq!(may_skip(&state, "idle", upgraded), [false; 2]);
}
