//! The operations that the [registry](super::registry) needs of ZooKeeper. The simulator has a model of them.

pub use quorumkv_zookeeper::OperationError;
use quorumkv_zookeeper::Session;

/// A session at ZooKeeper. The methods are those of [`Session`].
pub trait Znodes {
    /// Makes later reads at least as new as everything written before this.
    fn sync(&self, path: &str) -> impl Future<Output = Result<(), OperationError>>;

    /// The data and the version of a znode; `None` if it does not exist.
    fn read(&self, path: &str) -> impl Future<Output = Result<Option<(Vec<u8>, i32)>, OperationError>>;

    /// The names of the children; `None` if the znode does not exist.
    fn children(&self, path: &str) -> impl Future<Output = Result<Option<Vec<String>>, OperationError>>;

    /// Whether a znode exists, and is deleted with this session.
    fn owns(&self, path: &str) -> impl Future<Output = Result<bool, OperationError>>;

    /// Creates a persistent znode and its parents. Returns false if it exists already.
    fn create(&self, path: &str, data: &[u8]) -> impl Future<Output = Result<bool, OperationError>>;

    /// Creates a znode that is deleted with this session. Returns false if it exists already.
    fn create_ephemeral(&self, path: &str, data: &[u8])
    -> impl Future<Output = Result<bool, OperationError>>;

    /// Replaces the data of a znode at this version, or at [`ANY_VERSION`]. Returns whether it did.
    fn replace(
        &self,
        path: &str,
        data: &[u8],
        version: i32,
    ) -> impl Future<Output = Result<bool, OperationError>>;

    /// Deletes a znode, if it exists.
    fn delete(&self, path: &str) -> impl Future<Output = Result<(), OperationError>>;
}

/// Matches every version of a znode.
pub const ANY_VERSION: i32 = -1;

impl Znodes for Session {
    async fn sync(&self, path: &str) -> Result<(), OperationError> {
        Self::sync(self, path).await
    }

    async fn read(&self, path: &str) -> Result<Option<(Vec<u8>, i32)>, OperationError> {
        Self::read(self, path).await
    }

    async fn children(&self, path: &str) -> Result<Option<Vec<String>>, OperationError> {
        Self::children(self, path).await
    }

    async fn owns(&self, path: &str) -> Result<bool, OperationError> {
        Ok(self.owner(path).await? == Some(self.id()))
    }

    async fn create(&self, path: &str, data: &[u8]) -> Result<bool, OperationError> {
        Self::create(self, path, data).await
    }

    async fn create_ephemeral(&self, path: &str, data: &[u8]) -> Result<bool, OperationError> {
        Self::create_ephemeral(self, path, data).await
    }

    async fn replace(&self, path: &str, data: &[u8], version: i32) -> Result<bool, OperationError> {
        Self::replace(self, path, data, version).await
    }

    async fn delete(&self, path: &str) -> Result<(), OperationError> {
        Self::delete(self, path).await
    }
}
