//! Decides whether a response is right. Pure: each error is a sentence that says what is wrong.

use quorumkv_protocol::client::{Evidence, Got, Members, Versioned, WriteOutcome, Written};
use quorumkv_protocol::watch::{Event, EventKind};
use quorumkv_protocol::{NodeId, Version};

/// A put is applied, at a version after that of the last put.
pub(super) fn applied(written: &Written, last: Option<&Versioned>) -> Result<(), String> {
    if written.outcome != WriteOutcome::Applied {
        return Err(format!("the put has the outcome {:?}", written.outcome));
    }
    match last {
        Some(last) if written.version <= last.version => {
            Err(format!("the put has version {}, and an earlier one has {}", written.version, last.version))
        }
        _ => Ok(()),
    }
}

/// The voters whose votes for `version` the leader has received. They are a majority.
pub(super) fn votes(members: &Members, version: Version) -> Result<Vec<NodeId>, String> {
    let voters = || members.members.iter().filter(|status| status.votes);
    let voted: Vec<NodeId> = voters()
        // Each entry that a member lacks has added at most one version.
        .filter(|status| members.last.get().saturating_sub(status.behind) >= version.get())
        .map(|status| status.member.node)
        .collect();
    let all = voters().count();
    if voted.len() * 2 <= all {
        return Err(format!("version {version} was acknowledged with {} of {all} votes", voted.len()));
    }
    Ok(voted)
}

/// A quorum read returns the latest put, and a majority of `nodes` was sampled for it.
pub(super) fn quorum_read<'a>(
    got: &'a Got,
    latest: &Versioned,
    nodes: usize,
) -> Result<&'a Evidence, String> {
    if got.value.as_ref() != Some(latest) {
        let (got, latest) = (describe(got.value.as_ref()), describe(Some(latest)));
        return Err(format!("a quorum read returned {got}, and the latest put is {latest}"));
    }
    match &got.evidence {
        Some(evidence) if evidence.witnesses.len() * 2 > nodes && evidence.rule.is_some() => Ok(evidence),
        other => Err(format!("a quorum read has no evidence of a majority: {other:?}")),
    }
}

/// A local read returns one of the puts, or the absence of the key before the first. Returns whether it is
/// stale.
pub(super) fn local_read(got: &Got, puts: &[Versioned]) -> Result<bool, String> {
    match &got.value {
        Some(value) if !puts.contains(value) => {
            Err(format!("a local read returned {}, which nobody wrote", describe(Some(value))))
        }
        value => Ok(value.as_ref() != puts.last()),
    }
}

/// A watch that has reported all earlier puts reports the latest one, exactly once.
pub(super) fn events(events: &[Event], latest: &Versioned) -> Result<(), String> {
    match events {
        [Event { kind: EventKind::Put, item, .. }]
            if item.version == latest.version && item.value == latest.value =>
        {
            Ok(())
        }
        _ => {
            Err(format!("the watch reported {events:?}, and the only new put is {}", describe(Some(latest))))
        }
    }
}

/// The result of a read, for display.
pub(super) fn describe(value: Option<&Versioned>) -> String {
    value.map_or_else(
        || "no such key".to_owned(),
        |found| format!("{:?} (version {})", String::from_utf8_lossy(&found.value), found.version),
    )
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::client::{MemberStatus, Rule, Witness};
    use quorumkv_protocol::membership::Member;
    use quorumkv_protocol::mutation::Effect;
    use quorumkv_protocol::{ClusterId, EntryId, Epoch};

    use super::*;

    fn put(version: u64, value: &'static str) -> Versioned {
        Versioned { version: Version::new(version), value: value.into() }
    }

    fn node(id: u64) -> NodeId {
        NodeId::new(id)
    }

    fn got(value: Option<Versioned>, sampled: u64) -> Got {
        let witness = |id| Witness {
            node: node(id),
            round: 1,
            last: EntryId::ZERO,
            promise: Epoch::ZERO,
            committed: quorumkv_protocol::LogIndex::ZERO,
            touched: None,
            decided: id == 1,
        };
        let witnesses = (1..=sampled).map(witness).collect();
        let rule = Some(Rule::KnownCommitted);
        let evidence = Evidence { witnesses, quorum: 2, rounds: 1, conflicts: 0, elapsed_us: 1, rule };
        Got { value, age_ms: None, evidence: Some(evidence) }
    }

    #[test]
    fn a_put_must_be_applied_after_the_last_one() {
        let written = |outcome, version| Written { outcome, version: Version::new(version), leader: None };
        assert_eq!(applied(&written(WriteOutcome::Applied, 3), Some(&put(2, "a"))), Ok(()));
        assert!(applied(&written(WriteOutcome::Applied, 2), Some(&put(2, "a"))).is_err());
        assert!(applied(&written(WriteOutcome::NotFound, 3), None).is_err());
    }

    #[test]
    fn a_put_needs_the_votes_of_a_majority() {
        let status = |(id, behind)| MemberStatus {
            member: Member { node: node(id), address: String::new() },
            votes: true,
            replaces: None,
            live: true,
            caught_up: true,
            behind,
            snapshot: None,
        };
        let members = |behind: [u64; 3]| Members {
            cluster: ClusterId::new(1),
            leader: node(1),
            epoch: Epoch::ZERO,
            configuration: EntryId::ZERO,
            committed: true,
            last: Version::new(5),
            members: (1..).zip(behind).map(status).collect(),
        };
        assert_eq!(votes(&members([0, 2, 1]), Version::new(4)), Ok(vec![node(1), node(3)]));
        assert!(votes(&members([0, 2, 1]), Version::new(5)).is_err());
    }

    #[test]
    fn a_quorum_read_must_be_the_latest_put_and_sample_a_majority() {
        let latest = put(4, "new");
        assert!(quorum_read(&got(Some(put(4, "new")), 2), &latest, 3).is_ok());
        for wrong in [got(Some(put(2, "old")), 2), got(None, 2), got(Some(put(4, "new")), 1)] {
            assert!(quorum_read(&wrong, &latest, 3).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_watch_may_neither_lose_nor_repeat_an_event() {
        let event =
            |version, value: &'static str| Effect::put("k".into(), value.into()).event(Version::new(version));
        let (old, new) = (event(2, "old"), event(4, "new"));
        assert_eq!(events(std::slice::from_ref(&new), &put(4, "new")), Ok(()));
        for wrong in [vec![], vec![old.clone()], vec![old, new.clone()], vec![new.clone(), new]] {
            assert!(events(&wrong, &put(4, "new")).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_local_read_may_be_stale_but_not_invented() {
        let puts = [put(2, "old"), put(4, "new")];
        assert_eq!(local_read(&got(None, 0), &puts), Ok(true));
        assert_eq!(local_read(&got(Some(put(2, "old")), 0), &puts), Ok(true));
        assert_eq!(local_read(&got(Some(put(4, "new")), 0), &puts), Ok(false));
        assert!(local_read(&got(Some(put(4, "old")), 0), &puts).is_err());
    }
}
