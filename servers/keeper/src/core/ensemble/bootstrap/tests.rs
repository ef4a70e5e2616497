use quorumkv_mutants::{Mutant, switch_for_this_thread};

use super::*;

/// Servers that introduce themselves to each other in any order, some of which lose their disks.
struct Cluster {
    servers: BTreeMap<u8, Bootstrap>,
    begun: BTreeMap<u8, Identity>,
    random: fastrand::Rng,
}

impl Cluster {
    fn new(count: u8, seed: u64) -> Self {
        let list: BTreeMap<u8, String> = (1..=count).map(|server| (server, format!("h{server}:1"))).collect();
        let mut random = fastrand::Rng::with_seed(seed);
        let servers = list.keys().map(|&server| {
            let identity = fresh(server, &mut random);
            (server, Bootstrap::new(server, list.clone(), identity))
        });
        Self { servers: servers.collect(), begun: BTreeMap::new(), random }
    }

    fn introduction(&self, of: u8) -> Introduction {
        let bootstrap = &self.servers[&of];
        match self.begun.get(&of) {
            Some(identity) => {
                let members = identity.ensemble.as_ref().expect("it has begun").configuration();
                introduce(of, &bootstrap.servers, identity, &members)
            }
            None => bootstrap.introduction(),
        }
    }

    /// Delivers one introduction, and takes the resulting step.
    fn exchange(&mut self) -> Option<Step> {
        let count = u8::try_from(self.servers.len()).expect("few");
        let (here, there) = (self.random.u8(1..=count), self.random.u8(1..=count));
        if here == there || self.begun.contains_key(&here) {
            return None;
        }
        let introduction = self.introduction(there);
        let fresh = self.random.u64(..);
        let bootstrap = self.servers.get_mut(&here).expect("it exists");
        bootstrap.on_introduction(introduction);
        let step = bootstrap.step(fresh);
        match &step {
            Step::Persist(identity) => bootstrap.persisted(identity.clone()),
            Step::Begin(identity) => {
                self.begun.insert(here, identity.clone());
            }
            Step::Wait(_) | Step::ListMismatch(_) | Step::NotMember(_) => {}
        }
        Some(step)
    }

    fn lose_a_disk(&mut self) {
        let count = u8::try_from(self.servers.len()).expect("few");
        let server = self.random.u8(1..=count);
        let list = self.servers[&server].servers.clone();
        let identity = fresh(server, &mut self.random);
        self.servers.insert(server, Bootstrap::new(server, list, identity));
        self.begun.remove(&server);
    }
}

fn is_founder(identity: &Identity) -> bool {
    let ensemble = identity.ensemble.as_ref().expect("it has begun");
    ensemble.members.iter().any(|member| member.node == identity.node)
}

fn fresh(server: u8, random: &mut fastrand::Rng) -> Identity {
    let node = NodeId::new((u64::from(server) << 56) | random.u64(..1 << 56));
    Identity { node, ensemble: None, has_begun: false, has_log: false }
}

#[test]
fn all_servers_agree_on_the_members_in_any_message_order() {
    for seed in 0..300 {
        let mut cluster = Cluster::new(3 + (seed % 3) as u8 * 2, seed);
        let mut exchanges = 0;
        while cluster.begun.len() < cluster.servers.len() {
            cluster.exchange();
            exchanges += 1;
            assert!(exchanges < 10_000, "seed {seed}: they never begin");
        }
        let ensembles: Vec<_> = cluster.begun.values().map(|identity| &identity.ensemble).collect();
        assert!(ensembles.iter().all(|ensemble| *ensemble == ensembles[0]), "seed {seed}");
    }
}

#[test]
fn a_lost_disk_never_creates_two_ensembles() {
    let (mut founders, mut successors) = (0, 0);
    for seed in 0..2_000 {
        let mut cluster = Cluster::new(3, seed);
        let lost_at = cluster.random.usize(0..60);
        for exchange in 0..600 {
            if exchange == lost_at {
                cluster.lose_a_disk();
            }
            cluster.exchange();
        }
        let ids: BTreeSet<_> = cluster
            .begun
            .values()
            .filter_map(|identity| identity.ensemble.as_ref())
            .map(|it| it.id)
            .collect();
        assert_eq!(ids.len(), 1, "seed {seed}: {:?}", cluster.begun);
        assert_eq!(cluster.begun.len(), 3, "seed {seed}: all take part");
        let first = cluster.begun.values().find(|identity| is_founder(identity)).expect("a founder exists");
        let first = first.ensemble.as_ref().expect("it has begun").configuration();
        let knows_itself =
            |node| cluster.begun.values().any(|identity| identity.node == node && is_founder(identity));
        assert!(first.is_quorum(knows_itself), "seed {seed}: no quorum: {:?}", cluster.begun);
        let all_are = cluster.begun.values().all(is_founder);
        founders += u32::from(all_are);
        successors += u32::from(!all_are);
    }
    assert!(founders > 100 && successors > 100, "{founders} began with all, {successors} with a successor");
}

#[test]
fn a_new_server_waits_until_it_is_added() {
    let mut cluster = Cluster::new(3, 1);
    while cluster.begun.len() < 3 {
        cluster.exchange();
    }
    let mut other = cluster.introduction(2);
    let mut servers = other.servers.clone();
    servers.insert(4, "h4:1".to_owned());
    let identity = fresh(4, &mut cluster.random);
    let node = identity.node;
    let mut new = Bootstrap::new(4, servers.clone(), identity);
    new.on_introduction(other.clone());
    assert_eq!(new.step(0), Step::NotMember(2));
    // The others were started with the longer list.
    new.on_introduction(Introduction { servers, ..other.clone() });
    assert!(matches!(new.step(0), Step::Begin(_)));
    // Or an operator has added it.
    other.members = vec![(other.node, "h2:1".to_owned()), (node, "h4:1".to_owned())];
    new.on_introduction(other.clone());
    let Step::Begin(identity) = new.step(0) else { panic!("it is a member") };
    let known = identity.ensemble.expect("it knows the ensemble").members;
    assert!(known.len() == 1 && known[0].node == other.node, "it knows the others, and has no vote itself");
    // A server that was added at the same time lists both, which does not give it a vote.
    let both = vec![(other.node, "h2:1".to_owned()), (node, "h4:1".to_owned())];
    let newcomer = Introduction { server: 5, node: NodeId::new(5), ..other.clone() };
    let newcomer = Introduction { ensemble: other.ensemble.clone().map(|(id, _)| (id, both)), ..newcomer };
    let mut next = Bootstrap::new(4, new.servers.clone(), new.identity.clone());
    next.on_introduction(newcomer);
    let Step::Begin(identity) = next.step(0) else { panic!("it is a member") };
    let known = identity.ensemble.expect("it knows the ensemble").members;
    assert!(known.iter().all(|known| known.node != node), "it still has no vote");
    // The other server does not know the members yet.
    other.members.clear();
    other.servers.insert(4, "h4:1".to_owned());
    new.on_introduction(other);
    assert_eq!(new.step(0), Step::Wait(vec![2]));
}

#[test]
#[should_panic(expected = "it still has no vote")]
fn the_deliberate_bug_that_takes_newcomers_for_founders_is_found() {
    switch_for_this_thread(Some(Mutant::NewcomersAreFounders));
    a_new_server_waits_until_it_is_added();
}

#[test]
#[should_panic(expected = "has no vote itself")]
fn the_deliberate_bug_that_gives_a_newcomer_a_vote_is_found() {
    switch_for_this_thread(Some(Mutant::NewcomerVotes));
    a_new_server_waits_until_it_is_added();
}

#[test]
fn a_founder_begins_when_all_others_have_stored_its_proposal() {
    let mut cluster = Cluster::new(3, 1);
    let others = [2, 3].map(|server| cluster.introduction(server));
    let proposer = cluster.servers.get_mut(&1).expect("it exists");
    others.iter().for_each(|other| proposer.on_introduction(other.clone()));
    let Step::Persist(identity) = proposer.step(7) else { panic!("it proposes an ensemble") };
    proposer.persisted(identity);
    for other in others {
        assert_eq!(
            proposer.step(7),
            Step::Wait((other.server..=3).collect()),
            "a founder lacks the proposal"
        );
        proposer.on_introduction(Introduction { ensemble: proposer.introduction().ensemble, ..other });
    }
    assert!(matches!(proposer.step(7), Step::Begin(_)));
}

#[test]
#[should_panic(expected = "a founder lacks the proposal")]
fn the_deliberate_bug_that_begins_early_is_found() {
    switch_for_this_thread(Some(Mutant::BeginsBeforeAllKnow));
    a_founder_begins_when_all_others_have_stored_its_proposal();
}

#[test]
fn a_different_list_is_detected() {
    let mut cluster = Cluster::new(3, 1);
    let mut stranger = cluster.introduction(2);
    stranger.servers.insert(4, "h4:1".to_owned());
    let bootstrap = cluster.servers.get_mut(&1).expect("it exists");
    bootstrap.on_introduction(stranger);
    assert_eq!(bootstrap.step(0), Step::ListMismatch(2));
}

#[test]
fn founders_are_the_voters_at_the_addresses_that_their_peers_list() {
    for seed in 0..100 {
        let mut cluster = Cluster::new(4, seed);
        for (&server, bootstrap) in &mut cluster.servers {
            bootstrap.servers.insert(server, "0.0.0.0:1".to_owned());
            bootstrap.observers.insert(1);
        }
        for _ in 0..1000 {
            cluster.exchange();
        }
        assert_eq!(cluster.begun.len(), 4, "seed {seed}");
        for identity in cluster.begun.values() {
            let members = &identity.ensemble.as_ref().expect("it has begun").members;
            assert!(members.iter().map(|first| &first.address).eq(["h2:1", "h3:1", "h4:1"]), "{members:?}");
        }
    }
}

#[test]
fn lists_may_differ_in_own_addresses_in_case_and_in_observers() {
    for seed in 0..100 {
        let mut cluster = Cluster::new(5, seed);
        for (&server, bootstrap) in &mut cluster.servers {
            if server == 3 {
                bootstrap.servers.values_mut().for_each(|address| address.make_ascii_uppercase());
            }
            bootstrap.servers.insert(server, "10.0.0.1:1".to_owned());
            bootstrap.servers.retain(|&other, _| server <= 3 || other <= 3 || other == server);
            bootstrap.observers = bootstrap.servers.keys().copied().filter(|&other| other > 3).collect();
        }
        for _ in 0..2000 {
            cluster.exchange();
        }
        assert_eq!(cluster.begun.len(), 5, "seed {seed}");
        for founder in 1..=3 {
            let members = &cluster.begun[&founder].ensemble.as_ref().expect("it has begun").members;
            assert!(members.iter().map(|first| &first.address).eq(["h1:1", "h2:1", "h3:1"]), "{members:?}");
        }
    }
}
