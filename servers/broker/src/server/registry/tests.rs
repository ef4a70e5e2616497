use super::*;

struct UnusedHost;

impl Host for UnusedHost {
    fn starts(&self) -> u64 {
        1
    }

    fn write_starts(&self, _: u64) -> impl Future<Output = io::Result<()>> {
        std::future::ready(Ok(()))
    }

    fn now(&self) -> Timestamp {
        Timestamp::ZERO
    }

    fn has_outlived_sessions(&self) -> bool {
        true
    }

    fn new_cluster(&self) -> ClusterId {
        ClusterId::new(1)
    }
}

#[test]
fn a_copy_keeps_its_mark_until_it_has_applied_an_entry_of_the_leader() {
    let broker = Broker { id: 1, host: "h".to_owned(), port: 9092, rack: None };
    let (to_report, report) = watch::channel(Report { is_led: true, ..Report::default() });
    let registry = Registry {
        host: UnusedHost,
        size: 3,
        me: Registration::new(&broker, NodeId::new(1), "h:9093".to_owned(), None),
        node: NodeId::new(1),
        known: None,
        replaces: None,
        counted: None,
        findings: Findings {
            brokers: watch::Sender::default(),
            first: watch::Sender::default(),
            voters: watch::Sender::default(),
            standing: watch::Sender::new(Standing::OnlyCopies),
        },
        report,
    };
    assert!(!registry.may_count());
    to_report.send_modify(|report| report.has_committed = true);
    assert!(registry.may_count());
}

#[test]
fn the_capabilities_that_0_3_0_reads_are_written_and_never_read() {
    let broker = Broker { id: 1, host: "h".to_owned(), port: 9092, rack: None };
    let registration = Registration::new(&broker, NodeId::new(1), "h:9093".to_owned(), None);
    let mut znode = serde_json::to_value(&registration).unwrap();
    for field in ["compacts", "has_acls"] {
        assert_eq!(znode.as_object_mut().unwrap().remove(field), Some(true.into()), "{field}");
    }
    assert_eq!(serde_json::from_value::<Registration>(znode).unwrap(), registration);
}
