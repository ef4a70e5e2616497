//! Sequential znodes, whose numbers give a total order, and multi-operation transactions.
//!
//! The number has 32 bits. After 2147483647, keeperd continues with -2147483648, and Apache ZooKeeper repeats
//! 2147483647.

use zookeeper_client::{Client, CreateMode, Error as ZkError, MultiWriteError, MultiWriter};

use crate::error::OperationError;
use crate::ownership::acls;
use crate::session::{Session, Watch};

/// Formats a sequence number as ZooKeeper does in a znode's name.
#[must_use]
pub fn number_text(number: i32) -> String {
    format!("{number:010}")
}

/// The result of [`Session::check_and_create`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Creation {
    /// All znodes were created.
    Created,
    /// One of them exists already.
    Exists,
    /// A parent or the checked znode is missing.
    NoParent,
    /// The checked znode has another version.
    BadVersion,
}

impl OperationError {
    /// Whether a znode was not created because its name is taken.
    #[must_use]
    pub const fn is_node_exists(&self) -> bool {
        matches!(self, Self::Refused { source: ZkError::NodeExists, .. })
    }
}

async fn commit(mut writer: MultiWriter<'_>) -> Result<(), ZkError> {
    match writer.commit().await {
        Ok(_) => Ok(()),
        Err(MultiWriteError::RequestFailed { source } | MultiWriteError::OperationFailed { source, .. }) => {
            Err(source)
        }
    }
}

impl Session {
    /// Creates a persistent znode whose name is `prefix` and the next number, which is returned. If this is
    /// interrupted, it may have been created.
    ///
    /// # Errors
    /// [`OperationError`].
    pub async fn append(&self, prefix: &str, data: Vec<u8>) -> Result<i32, OperationError> {
        let (path, owner) = (prefix.to_owned(), self.ownership());
        let create = |client: Client| async move {
            owner.create(&client, &path, &data, CreateMode::PersistentSequential).await
        };
        let sequence = self.run("create request", create).await?;
        i32::try_from(sequence.into_i64()).map_err(|_| OperationError::Interrupted {
            operation: "create request",
            source: ZkError::UnexpectedError("a number of more than 32 bits".to_owned()),
        })
    }

    /// The data of a znode, or a watch for its creation if it does not exist.
    ///
    /// # Errors
    /// [`OperationError`].
    pub async fn read_or_watch(&self, path: &str) -> Result<Result<Vec<u8>, Watch>, OperationError> {
        loop {
            if let Some((data, _)) = self.read(path).await? {
                return Ok(Ok(data));
            }
            if let Some(watch) = self.watch_creation(path).await? {
                return Ok(Err(watch));
            }
        }
    }

    /// A watch for the creation of a znode; `None` if it exists.
    ///
    /// # Errors
    /// [`OperationError`].
    pub async fn watch_creation(&self, path: &str) -> Result<Option<Watch>, OperationError> {
        let path = path.to_owned();
        let check = |client: Client| async move { client.check_and_watch_stat(&path).await };
        let (stat, watcher) = self.run("watch znode", check).await?;
        Ok(stat.is_none().then(|| self.wait_for(watcher)))
    }

    /// The id of the transaction that has created a znode: later ones have greater ids. `None` if it does not
    /// exist.
    ///
    /// # Errors
    /// [`OperationError`].
    pub async fn created(&self, path: &str) -> Result<Option<i64>, OperationError> {
        let path = path.to_owned();
        let stat = self.run("check znode", |client| async move { client.check_stat(&path).await }).await?;
        Ok(stat.map(|stat| stat.czxid))
    }

    /// Replaces the data of a znode, or creates it with its parents.
    ///
    /// # Errors
    /// [`OperationError`].
    pub async fn write(&self, path: &str, data: &[u8]) -> Result<(), OperationError> {
        let (path, data) = (path.to_owned(), data.to_owned());
        let owner = self.ownership();
        let write = |client: Client| async move {
            match client.set_data(&path, &data, None).await {
                Err(ZkError::NoNode) => {}
                outcome => return outcome.map(|_| ()),
            }
            owner.create_parents(&client, &path).await?;
            match owner.create(&client, &path, &data, CreateMode::Persistent).await {
                // Another server created it first.
                Err(ZkError::NodeExists) => client.set_data(&path, &data, None).await.map(|_| ()),
                outcome => outcome.map(|_| ()),
            }
        };
        self.run("write znode", write).await
    }

    /// Creates a znode that is deleted with this session. Returns false if it exists already.
    ///
    /// # Errors
    /// [`OperationError`].
    pub async fn create_ephemeral(&self, path: &str, data: &[u8]) -> Result<bool, OperationError> {
        let (path, data) = (path.to_owned(), data.to_owned());
        let owner = self.ownership();
        let create =
            |client: Client| async move { owner.create(&client, &path, &data, CreateMode::Ephemeral).await };
        match self.run("create znode", create).await {
            Ok(_) => Ok(true),
            Err(OperationError::Refused { source: ZkError::NodeExists, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Creates persistent znodes, all or none, if `path` has this version.
    ///
    /// # Errors
    /// [`OperationError`].
    pub async fn check_and_create(
        &self,
        path: &str,
        version: i32,
        created: Vec<(String, Vec<u8>)>,
    ) -> Result<Creation, OperationError> {
        let (path, owner) = (path.to_owned(), self.ownership());
        let change = |client: Client| async move {
            let private = owner.private_acl();
            let options = CreateMode::Persistent.with_acls(acls(private.as_deref()));
            let mut writer = client.new_multi_writer();
            writer.add_check_version(&path, version)?;
            for (path, data) in &created {
                writer.add_create(path, data, &options)?;
            }
            commit(writer).await
        };
        match self.run("create znodes", change).await {
            Ok(()) => Ok(Creation::Created),
            Err(OperationError::Refused { source: ZkError::NodeExists, .. }) => Ok(Creation::Exists),
            Err(OperationError::Refused { source: ZkError::NoNode, .. }) => Ok(Creation::NoParent),
            Err(OperationError::Refused { source: ZkError::BadVersion, .. }) => Ok(Creation::BadVersion),
            Err(error) => Err(error),
        }
    }

    /// Deletes znodes in this order, all or none. Returns false if one of them is missing or has children.
    ///
    /// # Errors
    /// [`OperationError`].
    pub async fn delete_all(&self, paths: Vec<String>) -> Result<bool, OperationError> {
        let change = |client: Client| async move {
            let mut writer = client.new_multi_writer();
            for path in &paths {
                writer.add_delete(path, None)?;
            }
            commit(writer).await
        };
        match self.run("delete znodes", change).await {
            Ok(()) => Ok(true),
            Err(OperationError::Refused { source: ZkError::NoNode | ZkError::NotEmpty, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Replaces the data of `path` at this version and deletes other znodes, all of it or nothing. Returns
    /// false if `path` has another version, or one of the others does not exist.
    ///
    /// # Errors
    /// [`OperationError`].
    pub async fn replace_and_delete(
        &self,
        path: &str,
        data: &[u8],
        version: i32,
        deleted: Vec<String>,
    ) -> Result<bool, OperationError> {
        let (path, data) = (path.to_owned(), data.to_owned());
        let change = |client: Client| async move {
            let mut writer = client.new_multi_writer();
            writer.add_set_data(&path, &data, Some(version))?;
            for path in &deleted {
                writer.add_delete(path, None)?;
            }
            commit(writer).await
        };
        match self.run("delete requests", change).await {
            Ok(()) => Ok(true),
            Err(OperationError::Refused { source: ZkError::BadVersion | ZkError::NoNode, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As Apache ZooKeeper's `%010d` has it.
    #[test]
    fn numbers_are_written_as_zookeeper_writes_them() {
        for (number, text) in
            [(0, "0000000000"), (i32::MAX, "2147483647"), (i32::MIN, "-2147483648"), (-5, "-000000005")]
        {
            assert_eq!(number_text(number), text);
        }
    }
}
