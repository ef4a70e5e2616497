//! The URLs at which nodes serve etcd's API and their consoles.
//!
//! A URL is part of its znode's name, so that one listing reads all, and one watch reports every change.

use std::fmt;
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use quorumkv_zookeeper::Session;
use tokio::time::timeout;

use crate::Coordinator;
use crate::registry::{RegistryError, parse_id};

/// The characters of a URL that are escaped in the name of a znode.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b':').remove(b'-');

/// The URL that a node has registered. It is displayed as the name of its znode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientUrl {
    /// The node's id.
    pub node: u64,
    /// The URL.
    pub url: String,
}

impl ClientUrl {
    /// Parses the name of a znode. Only the canonical spelling counts, since znodes are deleted by it.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (node, url) = name.split_once('_')?;
        let url = percent_decode_str(url).decode_utf8().ok()?.into_owned();
        Some(Self { node: parse_id(node)?, url }).filter(|parsed| parsed.to_string() == name)
    }

    fn parse_all(names: &[String]) -> Vec<Self> {
        names.iter().filter_map(|name| Self::parse(name)).collect()
    }
}

impl fmt::Display for ClientUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}_{}", self.node, utf8_percent_encode(&self.url, ESCAPED))
    }
}

impl Coordinator {
    /// A handle whose URLs are those of the consoles, and not those of etcd's API.
    #[must_use]
    pub fn of_consoles(&self) -> Self {
        Self { url_folder: "consoles", ..self.clone() }
    }

    /// The registered URLs.
    ///
    /// # Errors
    /// They could not be listed.
    pub async fn client_urls(&self, within: Duration) -> Result<Vec<ClientUrl>, RegistryError> {
        let folder = &self.client_urls_folder();
        let attempt = |session: Session| async move {
            session.sync(folder).await?;
            Ok(ClientUrl::parse_all(&session.children(folder).await?.unwrap_or_default()))
        };
        self.registry.call("list client URLs", self.stretch(within), attempt).await
    }

    /// The registered URLs, and a future that completes when they may have changed.
    ///
    /// # Errors
    /// They could not be listed.
    pub async fn watch_client_urls(
        &self,
        within: Duration,
    ) -> Result<(Vec<ClientUrl>, impl Future<Output = ()> + use<>), RegistryError> {
        let folder = &self.client_urls_folder();
        let attempt = |session: Session| async move { session.watch_children(folder).await };
        let (names, watch) = self.registry.call("watch client URLs", self.stretch(within), attempt).await?;
        let audit_interval = self.registry.audit_interval;
        // A periodic listing compensates for a lost watch.
        let changed = async move {
            let _ = timeout(audit_interval, watch.changed()).await;
        };
        Ok((ClientUrl::parse_all(&names), changed))
    }

    /// Registers a URL. Idempotent.
    ///
    /// # Errors
    /// It may not have been registered.
    pub async fn add_client_url(&self, url: &ClientUrl, within: Duration) -> Result<(), RegistryError> {
        let path = &format!("{}/{url}", self.client_urls_folder());
        let attempt = |session: Session| async move { session.create(path, &[]).await.map(|_| ()) };
        self.registry.call("register client URL", self.stretch(within), attempt).await
    }

    /// Removes a URL. Idempotent.
    ///
    /// # Errors
    /// It may not have been removed.
    pub async fn remove_client_url(&self, url: &ClientUrl, within: Duration) -> Result<(), RegistryError> {
        let path = &format!("{}/{url}", self.client_urls_folder());
        let attempt = |session: Session| async move { session.delete(path).await };
        self.registry.call("remove client URL", self.stretch(within), attempt).await
    }

    fn client_urls_folder(&self) -> String {
        format!("{}/{}", self.registry.root, self.url_folder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_survives_as_the_name_of_a_znode() {
        let plain = ClientUrl { node: 255, url: "http://10.0.0.1:2379".to_owned() };
        assert_eq!(plain.to_string(), "00000000000000ff_http:%2F%2F10.0.0.1:2379");
        for url in ["http://[::1]:2379", "https://a_b.example:1/%41", "http://ü:1"] {
            let registered = ClientUrl { node: u64::MAX, url: url.to_owned() };
            assert_eq!(ClientUrl::parse(&registered.to_string()), Some(registered));
        }
        for foreign in ["", "ff_a", "00000000000000ff", "00000000000000ff_%ff", "00000000000000ff_%41"] {
            assert_eq!(ClientUrl::parse(foreign), None, "{foreign:?}");
        }
    }
}
