//! Mutual exclusion among the contenders of one client that have the same key.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use tokio::sync::Mutex as AsyncMutex;

use crate::pool::lock;

/// The keys of the locks that a client holds or waits for. A key names its lease, which several sessions may share.
#[derive(Debug, Default)]
pub(crate) struct Claims(Mutex<HashMap<Bytes, Weak<AsyncMutex<()>>>>);

impl Claims {
    /// The mutex for the contenders with this key.
    pub(crate) fn get(&self, key: &Bytes) -> Arc<AsyncMutex<()>> {
        let mut claims = lock(&self.0);
        if claims.len() == claims.capacity() {
            claims.retain(|_, claim| claim.strong_count() > 0);
        }
        claims.get(key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let claim = Arc::default();
            claims.insert(key.clone(), Arc::downgrade(&claim));
            claim
        })
    }
}
