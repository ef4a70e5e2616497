//! A model of ZooKeeper, on which the brokers' real registry runs. Every operation suspends its task once, so
//! the operations of different brokers interleave, and a broker can be killed between any two.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use quorumkv_broker::server::znodes::{ANY_VERSION, OperationError, Znodes};

#[derive(Default)]
pub(super) struct ZooKeeper {
    /// The simulated time, as of the last step of any task.
    pub(super) now: Cell<u64>,
    /// Until this time, no operation is answered.
    pub(super) down_until: Cell<u64>,
    /// The znodes by path. Parents are implied.
    znodes: RefCell<BTreeMap<String, Znode>>,
    last_session: Cell<u64>,
}

struct Znode {
    data: Vec<u8>,
    version: i32,
    /// The session of an ephemeral znode.
    owner: Option<u64>,
}

pub(super) struct Session {
    pub(super) id: u64,
    zookeeper: Rc<ZooKeeper>,
}

impl ZooKeeper {
    pub(super) fn connect(self: &Rc<Self>) -> Session {
        self.last_session.set(self.last_session.get() + 1);
        Session { id: self.last_session.get(), zookeeper: Rc::clone(self) }
    }

    /// Ends a session, and deletes its ephemeral znodes.
    pub(super) fn close(&self, session: u64) {
        self.znodes.borrow_mut().retain(|_, znode| znode.owner != Some(session));
    }
}

/// Suspends a task until it is next polled.
pub(super) async fn suspend() {
    let mut is_resumed = false;
    poll_fn(|_| if std::mem::replace(&mut is_resumed, true) { Poll::Ready(()) } else { Poll::Pending }).await;
}

/// Runs a task to its end, within one moment of the simulated time.
pub(super) fn finish<T>(task: impl Future<Output = T>) -> T {
    let mut task = pin!(task);
    loop {
        if let Poll::Ready(output) = task.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
    }
}

impl Session {
    async fn run<T>(
        &self,
        operation: impl FnOnce(&mut BTreeMap<String, Znode>) -> T,
    ) -> Result<T, OperationError> {
        suspend().await;
        Ok(operation(&mut self.zookeeper.znodes.borrow_mut()))
    }

    async fn insert(&self, path: &str, data: &[u8], owner: Option<u64>) -> Result<bool, OperationError> {
        self.run(|znodes| {
            let is_new = !znodes.contains_key(path);
            znodes.entry(path.to_owned()).or_insert_with(|| Znode { data: data.to_vec(), version: 0, owner });
            is_new
        })
        .await
    }
}

impl Znodes for Session {
    async fn sync(&self, _: &str) -> Result<(), OperationError> {
        self.run(|_| ()).await
    }

    async fn read(&self, path: &str) -> Result<Option<(Vec<u8>, i32)>, OperationError> {
        self.run(|znodes| znodes.get(path).map(|znode| (znode.data.clone(), znode.version))).await
    }

    async fn children(&self, path: &str) -> Result<Option<Vec<String>>, OperationError> {
        let name = |child: &String| Some(child.strip_prefix(path)?.strip_prefix('/')?.to_owned());
        self.run(|znodes| Some(znodes.keys().filter_map(name).collect())).await
    }

    async fn owns(&self, path: &str) -> Result<bool, OperationError> {
        self.run(|znodes| znodes.get(path).is_some_and(|znode| znode.owner == Some(self.id))).await
    }

    async fn create(&self, path: &str, data: &[u8]) -> Result<bool, OperationError> {
        self.insert(path, data, None).await
    }

    async fn create_ephemeral(&self, path: &str, data: &[u8]) -> Result<bool, OperationError> {
        self.insert(path, data, Some(self.id)).await
    }

    async fn replace(&self, path: &str, data: &[u8], version: i32) -> Result<bool, OperationError> {
        self.run(|znodes| {
            let znode = znodes.get_mut(path).filter(|znode| [znode.version, ANY_VERSION].contains(&version));
            znode.map(|znode| (znode.data, znode.version) = (data.to_vec(), znode.version + 1)).is_some()
        })
        .await
    }

    async fn delete(&self, path: &str) -> Result<(), OperationError> {
        self.run(|znodes| drop(znodes.remove(path))).await
    }
}
