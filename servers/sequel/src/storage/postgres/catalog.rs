//! Caches the catalog for all sessions, and reloads it for the first write after a schema change.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::pipeline::Link;
use super::postmaster::Postmaster;
use crate::sql::Catalog;
use crate::storage::DatabaseError;

const SOURCES: &str = include_str!("sources.sql");

/// The lifetime of a cached catalog. Definitions can also be changed in the database directly.
const MAX_AGE: Duration = Duration::from_secs(60);

/// How long writes wait for a catalog.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the last catalog is reused after a failed reload.
const RETRY_AFTER: Duration = Duration::from_secs(20);

/// Counts the transactions that may have changed definitions. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Redefinitions {
    all: Arc<AtomicU64>,
    by_sessions: Arc<AtomicU64>,
}

/// The newest catalog of a database, and a connection that reads it.
#[derive(Debug)]
pub struct CatalogCache {
    postmaster: Postmaster,
    redefinitions: Redefinitions,
    known: RwLock<Known>,
    link: Mutex<Option<Link>>,
}

#[derive(Debug)]
struct Known {
    catalog: Arc<Catalog>,
    /// Whether the catalog was read at the last attempt.
    is_read: bool,
    redefinitions: u64,
    expires: Instant,
}

impl Redefinitions {
    /// Counts one transaction, which must already be committed.
    pub fn add(&self) {
        self.all.fetch_add(1, Ordering::Release);
    }

    /// The edition of the definitions.
    pub(super) fn edition(&self) -> u64 {
        self.all.load(Ordering::Acquire)
    }

    /// How many of the transactions were those of clients' sessions.
    pub(super) fn by_sessions(&self) -> u64 {
        self.by_sessions.load(Ordering::Acquire)
    }
}

impl CatalogCache {
    /// Creates an empty cache, without connecting.
    #[must_use]
    pub fn new(postmaster: Postmaster, redefinitions: Redefinitions) -> Self {
        let known =
            Known { catalog: Arc::default(), is_read: false, redefinitions: 0, expires: Instant::now() };
        Self { postmaster, redefinitions, known: RwLock::new(known), link: Mutex::default() }
    }

    /// Notes that a client's session has committed a change of definitions.
    pub fn redefined(&self) {
        self.redefinitions.by_sessions.fetch_add(1, Ordering::Release);
        self.redefinitions.add();
    }

    /// The current catalog. If it cannot be read, writes continue with the last one.
    pub async fn current(&self) -> Arc<Catalog> {
        if let Some(catalog) = self.unchanged() {
            return catalog;
        }
        let mut link = self.link.lock().await;
        if let Some(catalog) = self.unchanged() {
            return catalog;
        }
        let redefinitions = self.redefinitions.edition();
        let read = timeout(READ_TIMEOUT, self.read(&mut link)).await;
        let read = read.unwrap_or_else(|_| {
            Err(DatabaseError::Unavailable(format!("no answer within {READ_TIMEOUT:?}")))
        });
        let mut known = self.known.write();
        known.redefinitions = redefinitions;
        match read {
            Ok(catalog) => {
                (known.catalog, known.expires) = (Arc::new(catalog), Instant::now() + MAX_AGE);
                known.is_read = true;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot read the definitions; using the cached ones");
                known.expires = Instant::now() + RETRY_AFTER;
                known.is_read = false;
                known.catalog.outdate();
            }
        }
        known.catalog.set_edition(redefinitions);
        Arc::clone(&known.catalog)
    }

    /// A catalog that knows which functions hide their writes. Unless the database has one already, only a change
    /// of definitions makes reads wait for a new catalog.
    pub async fn for_reads(&self) -> Arc<Catalog> {
        let last = {
            let known = self.known.read();
            let is_current = known.is_read && known.redefinitions == self.redefinitions.edition();
            (is_current && !known.catalog.has_hidden_writes()).then(|| Arc::clone(&known.catalog))
        };
        match last {
            Some(catalog) => catalog,
            None => self.current().await,
        }
    }

    fn unchanged(&self) -> Option<Arc<Catalog>> {
        let known = self.known.read();
        let counts = known.redefinitions == self.redefinitions.edition() && Instant::now() < known.expires;
        counts.then(|| Arc::clone(&known.catalog))
    }

    /// A connection is reused only if it has responded.
    async fn read(&self, capture: &mut Option<Link>) -> Result<Catalog, DatabaseError> {
        let mut old = capture.take();
        // The connection may predate a restart of the database.
        if let Some(link) = &mut old
            && link.query("").await.is_some()
        {
            old = None;
        }
        let mut link = match old {
            Some(link) => link,
            None => self.postmaster.open("sequeld definitions").await?,
        };
        // The text of a default needs a lock on its table, and all writes of this server wait meanwhile.
        link.query_values(&["SET lock_timeout = '500ms'"]).await?;
        let catalog = read(&mut link).await?;
        *capture = Some(link);
        Ok(catalog)
    }
}

async fn read(link: &mut Link) -> Result<Catalog, DatabaseError> {
    let answers = link.query_values(&["SET search_path = pg_catalog", SOURCES]).await?;
    let json: String = answers.into_iter().flatten().flatten().collect();
    Catalog::of(&json).map_err(|error| DatabaseError::Refused(error.to_string()))
}
