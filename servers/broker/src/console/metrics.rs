//! Readiness and metrics, served on the admin port and on the console port.

use std::borrow::Borrow;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use quorumkv_secure::Mode;
use quorumkv_secure::scram::Verifier;
use quorumkv_server::admin::{self, Monitored, Readiness};
use tokio::sync::watch;

use super::access::ConsoleClient;
use crate::console::view::{Group, Topic, View};
use crate::directory::Directory;

const PREFIX: &str = "brokerd";

/// Whether the metrics may name topics and groups.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Names {
    Shown,
    /// For the console port. Its Host check protects the names, and metrics are exempt from that check.
    Hidden,
}

struct Admin {
    view: watch::Receiver<Arc<View>>,
    directory: Directory,
    names: Names,
}

/// The routes for health and metrics.
pub(crate) fn routes(view: watch::Receiver<Arc<View>>, directory: Directory, names: Names) -> Router {
    let security = directory.security.clone();
    admin::routes(PREFIX, Admin { view, directory, names }, &security)
}

impl Monitored for Admin {
    async fn readiness(&self) -> Readiness {
        let view = self.view.borrow();
        Readiness::NotReady(match view.stall {
            Some(stall) => stall.to_string(),
            None if view.pulse.has_stopped() => {
                "this broker is blocked, probably by a stalled disk".to_owned()
            }
            None if !view.is_ready => {
                "this broker has no leader, is receiving a checkpoint, or has yet to get its vote".to_owned()
            }
            None if view.is_disk_full => return Readiness::Degraded("a disk is nearly full".to_owned()),
            None => return Readiness::Ready,
        })
    }

    async fn metrics(&self) -> Option<impl Borrow<Registry>> {
        Some(registry(&self.view.borrow(), self.names))
    }

    async fn metrics_for(&self, user: Option<&str>, address: SocketAddr) -> Option<impl Borrow<Registry>> {
        let (security, view) = (&self.directory.security, Arc::clone(&self.view.borrow()));
        // Without TLS, the metrics ask for no login.
        let is_stranger = security.login() == Mode::Require && security.tls() == Mode::Off;
        let view = ConsoleClient::new(&self.directory, user, address)?.filter(view);
        Some(registry(&view, if is_stranger { Names::Hidden } else { self.names }))
    }

    async fn verifier(&self, user: &str) -> Option<Verifier> {
        self.directory.http_verifier(user)
    }
}

fn registry(view: &View, names: Names) -> Registry {
    let mut registry = Registry::with_prefix(PREFIX);
    for (name, help, value) in gauges(view) {
        registry.register(name, help, ConstGauge::new(value));
    }
    if names == Names::Shown {
        let help = "Records of a topic beyond the committed offsets of a consumer group";
        registry.register("group_lag_records", help, group_lag(view));
    }
    registry
}

fn group_lag(view: &View) -> Family<[(&'static str, String); 2], Gauge> {
    let family = Family::<_, Gauge>::default();
    for group in &view.groups {
        for (topic, lag) in &group.lag {
            family.get_or_create(&[("group", group.name.clone()), ("topic", topic.clone())]).inc_by(*lag);
        }
    }
    family
}

/// The name, help and value of each gauge.
fn gauges(view: &View) -> [(&'static str, &'static str, i64); 10] {
    let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    let registered = view.brokers.iter().filter(|(_, is_registered)| *is_registered).count();
    let partitions = view.topics.iter().map(|topic| topic.partitions.len()).sum();
    let committed = view.groups.iter().filter(|group| !group.lag.is_empty()).count();
    [
        ("leader", "1 if this broker leads", (view.leader == Some(view.me)).into()),
        ("ready", "1 while /health/ready answers 200", (view.is_ready && !view.pulse.has_stopped()).into()),
        (
            "disk_full",
            "1 while this broker's disk is nearly full or, if it leads, no majority has space",
            view.is_disk_full.into(),
        ),
        ("brokers", "Brokers of the cluster", count(view.brokers.len())),
        ("brokers_registered", "Brokers that are registered as running", count(registered)),
        ("topics", "Topics of the cluster", count(view.topics.len())),
        ("partitions", "Partitions of all topics", count(partitions)),
        ("records", "Records that all topics retain", view.topics.iter().map(Topic::records).sum()),
        ("groups", "Consumer groups with committed offsets", count(committed)),
        (
            "max_group_lag_records",
            "Unread records of the consumer group that lags most",
            view.groups.iter().map(Group::total_lag).max().unwrap_or(0),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use quorumkv_secure::Security;

    use super::*;
    use crate::core::log::PartitionId;
    use crate::directory::Published;
    use crate::wire::codec::Uuid;

    #[tokio::test]
    async fn only_the_admin_port_shows_the_lag_of_each_group_and_topic() {
        let group = Group { name: "a\"b".to_owned(), lag: vec![("t".to_owned(), 4)] };
        let (_sender, view) = watch::channel(Arc::new(View { groups: vec![group], ..View::default() }));
        for names in [Names::Shown, Names::Hidden] {
            let directory = Directory {
                security: Security::default(),
                published: watch::channel(Published::default()).1,
            };
            let (admin, mut page) = (Admin { view: view.clone(), directory, names }, String::new());
            prometheus_client::encoding::text::encode(&mut page, admin.metrics().await.unwrap().borrow())
                .unwrap();
            let is_shown = page.contains(r#"brokerd_group_lag_records{group="a\"b",topic="t"} 4"#);
            assert_eq!(is_shown, names == Names::Shown, "{page}");
        }
    }

    #[test]
    fn the_gauges_summarize_the_view() {
        let partition = |index, start, end| (PartitionId { topic: Uuid(1), index }, start, end);
        let group = |lags: &[i64]| Group {
            name: "g".to_owned(),
            lag: lags.iter().map(|lag| ("t".to_owned(), *lag)).collect(),
        };
        let view = View {
            me: 1,
            leader: Some(2),
            is_ready: true,
            is_disk_full: true,
            topics: vec![Topic {
                name: "t".to_owned(),
                partitions: vec![partition(0, 5, 15), partition(1, 0, 3)],
            }],
            groups: vec![group(&[4, 5]), group(&[7])],
            ..View::default()
        };
        let values = gauges(&view).map(|(name, _, value)| format!("{name}={value}")).join(" ");
        let expected = "leader=0 ready=1 disk_full=1 brokers=0 brokers_registered=0 topics=1 partitions=2 \
                        records=13 groups=2 max_group_lag_records=9";
        assert_eq!(values, expected);
    }
}
