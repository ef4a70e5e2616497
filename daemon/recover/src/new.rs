//! Makes the directory of the new cluster's first node.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvd_data_dir::{DataDir, Membership, restored_mark};
use kvd_state::{Options, State};
use quorumkv_links::log::{mark, wal_epoch};
use quorumkv_protocol::access::{AccessSettings, Record, Row, RowChange};
use quorumkv_protocol::entry::Reconfiguration;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::mutation::{Body, Control, Entry, Mutation};
use quorumkv_protocol::{ClusterId, EntryId, Epoch, NodeId, Version};
use quorumkv_server::data_dir::write_atomic;
use quorumkv_wal as wal;
use quorumkv_zookeeper::HostPort;
use serde_json::{Value, json};

use crate::RecoverError;

/// The address of a node that was given none. At its first start, the node replaces it as if it had moved. It has
/// no port, so nothing is contacted there.
pub const NO_ADDRESS: &str = "unassigned";

/// The setting that makes all nodes require a login. The first login adds the key for tokens.
pub const CLOSED: Record = Record::Settings(AccessSettings { auth_enabled: true, token_key: None });

/// The warning for a cluster that had users, and lacks [`CLOSED`].
pub const OPEN: &str =
    "the new cluster is open to anyone, unless its nodes start with --secure or --login require";

/// The data that a new cluster inherits from the old one, besides the content of its state.
#[derive(Clone, Debug)]
pub struct Inheritance {
    /// The highest counter of an epoch so far.
    pub epoch: u64,
    /// The last version that the new cluster must not use.
    pub skipped_to: Version,
    /// The compaction mark, if the history stays readable.
    pub history_from: Option<Version>,
    /// The settings; `None` if the old cluster never logged any, so that nodes of its release can still join.
    pub settings: Option<ClusterSettings>,
    /// The leases to add to the state, or to replace in it.
    pub leases: Vec<Lease>,
    /// The users, roles and their settings to add to the state.
    pub access: Vec<Record>,
}

/// A new cluster of one node.
#[derive(Debug)]
pub struct NewCluster {
    cluster: ClusterId,
    node: NodeId,
    /// The address of the node, if it is known.
    address: Option<String>,
    /// The version with which the cluster begins.
    opening: Version,
}

impl NewCluster {
    /// Creates the directory `to`. `fill` gets its empty state, and leaves the old cluster's content in it.
    pub fn make<E: From<RecoverError>>(
        to: &Path,
        address: Option<&HostPort>,
        fill: impl FnOnce(&State) -> Result<Inheritance, E>,
    ) -> Result<Self, E> {
        let data_dir = DataDir::open(to).map_err(RecoverError::from)?;
        let (node, address) = (data_dir.identity().node, address.map(HostPort::to_string));
        let state = State::open(&data_dir.state(), Options::default()).map_err(RecoverError::make)?;
        let member = Member { node, address: address.as_deref().unwrap_or(NO_ADDRESS).to_owned() };
        let (cluster, inheritance) = (ClusterId::new(rand::random()), fill(&state)?);
        let membership = Membership { cluster, configuration: Configuration::first(vec![member]) };
        let opening = found(data_dir, state, inheritance, node, membership)?;
        write_atomic(&restored_mark(to), &[]).map_err(RecoverError::make)?;
        Ok(Self { cluster, node, address, opening })
    }

    /// The last lines of a report: what was made in the directory `to`, and the next steps.
    pub fn text(&self, bump: u64, to: &Path, old_cluster: &str) -> String {
        format!(
            "{}\nnext: start kvd with {}, and with only its own address in --peers, or another root in --zookeeper \
             than the old cluster had; then add nodes with empty directories: `kvctl member add HOST:PORT`. Do not \
             start nodes of the old cluster {old_cluster}.",
            self.summary(bump, to),
            self.flags(to)
        )
    }

    /// The report without the next steps.
    pub fn summary(&self, bump: u64, to: &Path) -> String {
        let Self { cluster, node, address, opening } = self;
        let at = address.as_ref().map(|address| format!(" at {address}")).unwrap_or_default();
        format!(
            "versions: {bump} are skipped, and new writes get versions above {}\n\
             made: cluster {cluster} with node {node}{at}, in {}",
            opening,
            to.display()
        )
    }

    /// The flags with which the node has to start.
    pub fn flags(&self, to: &Path) -> String {
        let advertise = self.address.as_ref().map(|address| format!(" and --advertise {address}"));
        format!("--data-dir {}{}", to.display(), advertise.unwrap_or_default())
    }

    /// The member `made` of a report in JSON.
    pub fn json(&self) -> Value {
        json!({
            "cluster": self.cluster.to_string(),
            "node": self.node.to_string(),
            "address": self.address,
            "opening": self.opening.to_string(),
        })
    }
}

/// Makes a directory with its filled state that of a node in a new cluster. Returns the version of that cluster.
pub fn found(
    mut data_dir: DataDir,
    state: State,
    inheritance: Inheritance,
    node: NodeId,
    Membership { cluster, configuration }: Membership,
) -> Result<Version, RecoverError> {
    let configuration = open(&state, inheritance, node, configuration).map_err(RecoverError::make)?;
    let opening = state.version();
    drop(state);
    write_log(&data_dir, configuration.id).map_err(RecoverError::make)?;
    data_dir.adopt(node)?;
    data_dir.join(Membership { cluster, configuration })?;
    Ok(opening)
}

/// Makes an empty directory that of a member whose id has never been used.
pub fn join_empty(mut data_dir: DataDir, node: NodeId, membership: Membership) -> Result<(), RecoverError> {
    write_log(&data_dir, EntryId::ZERO).map_err(RecoverError::make)?;
    data_dir.adopt(node)?;
    Ok(data_dir.join(membership)?)
}

/// Skips versions, and then applies the first entries of the new cluster: the inherited settings, leases and users, and
/// the configuration. Returns the configuration with the id of its entry.
fn open(
    state: &State,
    inheritance: Inheritance,
    node: NodeId,
    configuration: Configuration,
) -> Result<Configuration, Box<dyn std::error::Error>> {
    let Inheritance { epoch, skipped_to, history_from, settings, leases, access } = inheritance;
    let epoch = Epoch::new(epoch + 1, node);
    let next = || EntryId::new(epoch, state.applied().index.next());
    let kept = state.version();
    state.skip_to(state.applied().index.max(skipped_to.lowest_index()))?;
    let version = next().index.as_version();
    // Watches and reads from before the gap must fail, because the old cluster may have gone on.
    let first = if history_from.is_some() { skipped_to.max(kept) } else { skipped_to.max(kept.next()) };
    let counted = settings.is_some_and(|settings| settings.counts_versions()).then_some(first);
    let compacted = history_from.or(counted).unwrap_or(version);
    let settings = settings.map(|settings| ClusterSettings { compacted, ..settings });
    let put = |record| Control::Access(Box::new(RowChange::Put(Row { version, created: version, record })));
    let controls: Vec<_> = settings
        .map(Control::Settings)
        .into_iter()
        .chain(leases.into_iter().map(Control::PutLease))
        .chain(access.into_iter().map(put))
        .collect();
    if !controls.is_empty() {
        let body = Body::Write(Mutation { controls, version: counted, ..Mutation::default() });
        state.apply(&[Entry { id: next(), body: body.into() }])?;
    }
    let configuration = Configuration { id: next(), ..configuration };
    let change = Reconfiguration { asked: None, configuration: configuration.clone() };
    state.apply(&[Entry { id: configuration.id, body: Body::Configure(Box::new(change)).into() }])?;
    state.persist()?;
    Ok(configuration)
}

/// Makes a log that continues the state.
fn write_log(data_dir: &DataDir, opening: EntryId) -> Result<(), Box<dyn std::error::Error>> {
    let (log, _) = wal::Log::open(data_dir.log(), wal::Options::default(), 0)?;
    let failed = Arc::new(AtomicBool::new(false));
    let note = Arc::clone(&failed);
    let mut writer = log.spawn(|_| {}, move |_| note.store(true, Ordering::Relaxed))?;
    let records = vec![
        wal::Record::Promise { epoch: wal_epoch(opening.epoch) },
        wal::Record::Base { mark: mark(opening) },
    ];
    let submitted = writer.submit(wal::Batch { records, ticket: () });
    writer.close();
    match submitted {
        Ok(()) if !failed.load(Ordering::Relaxed) => Ok(()),
        Ok(()) => Err("the log cannot be written".into()),
        Err(error) => Err(error.to_string().into()),
    }
}
