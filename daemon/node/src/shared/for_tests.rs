//! A node without an owner, for tests of the tasks around it.

use std::path::Path;
use std::sync::Arc;

use kvd_state::{Options, State};
use quorumkv_links::Tasks;
use quorumkv_protocol::NodeId;
use tokio::sync::mpsc::channel;
use tokio_util::sync::CancellationToken;

use super::{Node, Parts};
use crate::config::{Config, PROFILE, TestCommandLine};
use crate::metrics::Metrics;

/// The default settings, with a ZooKeeper that does not answer.
pub(crate) fn config(data_dir: &Path) -> Config {
    let path = data_dir.to_str().expect("a path in UTF-8");
    let flags = ["kvd", "--data-dir", path, "--zookeeper", "127.0.0.1:1"];
    let matches = PROFILE.command::<TestCommandLine>().try_get_matches_from(flags).expect("flags");
    Config::from_matches(&matches).expect("settings")
}

/// Node 1, with those settings and an empty state.
pub(crate) fn node(data_dir: &Path) -> Arc<Node> {
    Arc::new(Node::new(Parts {
        id: NodeId::new(1),
        config: config(data_dir),
        state: State::open(&data_dir.join("state"), Options::with_cache(1 << 20)).expect("a state"),
        events: channel(1).0,
        peers: channel(1).0,
        routes: Arc::default(),
        metrics: Arc::new(Metrics::new()),
        tasks: Tasks::default(),
        stopping: CancellationToken::new(),
    }))
}
