//! The login of the console, and the part of the view that a user may see.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use quorumkv_server::admin::{self, HttpPeer};

use crate::console::view::View;
use crate::core::Principal;
use crate::core::authorizer::{Authorizer, Resource};
use crate::core::catalog::{Catalog, Operation};
use crate::directory::Directory;

const CATCHING_UP: &str = "This broker is catching up, and does not know the users yet. Try again shortly.\n";

/// The client of an HTTP request.
#[derive(Clone, Debug)]
pub(super) struct ConsoleClient {
    principal: Principal,
    address: SocketAddr,
    catalog: Arc<Catalog>,
}

impl ConsoleClient {
    /// Checks the certificate or the password of a request. The error is the response.
    pub(super) async fn authenticate(
        directory: &Directory,
        peer: &HttpPeer,
        headers: &HeaderMap,
    ) -> Result<Self, Response> {
        let is_current = directory.published.borrow().is_current;
        let verifier = async |user: &str| directory.http_verifier(user);
        let unavailable = || (StatusCode::SERVICE_UNAVAILABLE, CATCHING_UP).into_response();
        match admin::authenticate(&directory.security, peer, headers, verifier).await {
            Ok(user) => Self::new(directory, user.as_deref(), peer.address).ok_or_else(unavailable),
            Err(refusal) if !is_current && refusal.status() == StatusCode::UNAUTHORIZED => Err(unavailable()),
            Err(refusal) => Err(refusal),
        }
    }

    /// A client that has proved this name, or needs none. `None` if its rights are not known yet.
    pub(super) fn new(directory: &Directory, user: Option<&str>, address: SocketAddr) -> Option<Self> {
        let published = directory.published.borrow().clone();
        let principal =
            user.map_or(Principal::Anonymous, |name| Principal::User(directory.user(name, None, address)));
        let is_known = published.is_current || principal.user().is_none_or(|user| user.is_admin);
        is_known.then_some(Self { principal, address, catalog: published.catalog })
    }

    /// Its name, if it has logged in.
    pub(super) fn name(&self) -> Option<&str> {
        self.principal.user().map(|user| user.name.as_str())
    }

    /// Whether the user may see sizes on disk, as with Kafka's `DescribeLogDirs`.
    pub(super) fn may_see_sizes(&self) -> bool {
        self.permits(Operation::Describe, Resource::Cluster)
    }

    /// Whether the user may see the settings of a topic.
    pub(super) fn may_see_settings(&self, topic: &str) -> bool {
        self.permits(Operation::DescribeConfigs, Resource::Topic(topic))
    }

    /// Whether the user may see the records of a topic.
    pub(super) fn may_read(&self, topic: &str) -> bool {
        self.permits(Operation::Read, Resource::Topic(topic))
    }

    /// The view without the topics and groups that Kafka's requests would not show to this client.
    pub(super) fn filter(&self, mut view: Arc<View>) -> Arc<View> {
        if self.principal.user().is_none_or(|user| user.is_admin) {
            return view;
        }
        let describes = |resource: Resource<'_>| self.permits(Operation::Describe, resource);
        let View { topics, groups, .. } = Arc::make_mut(&mut view);
        topics.retain(|topic| describes(Resource::Topic(&topic.name)));
        groups.retain_mut(|group| {
            group.lag.retain(|(topic, _)| describes(Resource::Topic(topic)));
            describes(Resource::Group(&group.name))
        });
        view
    }

    fn permits(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let Self { principal, address, catalog } = self;
        Authorizer { catalog, principal, host: address.ip() }.permits(operation, resource)
    }
}
