//! Arbitrary text into etcd's arguments and its configuration file.

use std::net::Ipv4Addr;

use quorumkv_fuzzing::{Case, fuzz, peak_of, texts};
use quorumkv_secure::Mode;

use super::tests::{EMPTY_MACHINE, FILE, KUBEADM};
use super::{Given, Machine, Variables, file, translate};

/// It has etcd's data, and all names have one address.
const USED_MACHINE: Machine = Machine {
    exists: |_| true,
    resolve: |_| vec![Ipv4Addr::LOCALHOST.into()],
    recall: |_| vec!["http://earlier:2380".parse().expect("a URL")],
};

const JOINING: &str = "--name=b --initial-cluster=a=http://a:1,b=http://b:1,b=http://b:2 \
    --initial-advertise-peer-urls=http://b:1,http://alias:2 --initial-cluster-state=existing \
    --initial-cluster-token=t --wal-dir=w --max-learners=2 --log-level=fatal --log-format=console";

const CLIENT_PORTS: &str = "--listen-client-urls=http://0.0.0.0:1,https://0.0.0.0:1 --auto-tls \
    --listen-client-http-urls=http://[::1]:2 --listen-peer-urls=http://0.0.0.0:3 --cors=* --host-whitelist=h \
    --enable-grpc-gateway=false --max-concurrent-streams=9 --auth-token=simple";

const RESTRICTED: &str = "--listen-client-urls=https://localhost:1 --cert-file=c --key-file=k \
    --trusted-ca-file=a --client-crl-file=r --client-cert-allowed-hostname=h --tls-max-version=TLS1.2 \
    --cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 --auth-token-ttl=60 \
    --auto-compaction-mode=revision --auto-compaction-retention=100";

/// Accepted settings never leave an `https` URL without the rules that they name.
fn check(given: &Given) {
    for machine in [EMPTY_MACHINE, USED_MACHINE] {
        let Ok(launch) = translate(given, &Variables::new(), machine) else { continue };
        let mode = launch.config.etcd_mode.expect("etcd's mode");
        if mode.endpoints.iter().any(|endpoint| endpoint.tls != Mode::Off) {
            let policy = mode.client_security.policy().expect("the rules of the client port");
            assert!(policy.requires_certificate || !given.is_on("client-cert-auth"));
        }
        assert!(launch.config.failover_timeout >= 5 * launch.config.heartbeat);
        assert!(mode.compaction.retention.keep_ms > 0 && mode.compaction.retention.max_bytes > 0);
    }
}

#[test]
fn etcd_arguments() {
    let tuned =
        "-heartbeat-interval 0x10 --auto-compaction-retention=1.5h --quota-backend-bytes=-1 -debug --";
    fuzz!(texts(&[KUBEADM, JOINING, CLIENT_PORTS, RESTRICTED, tuned]), |case: &mut Case| {
        let words: Vec<_> = String::from_utf8_lossy(&case.bytes).split(' ').map(str::to_owned).collect();
        if let Ok(Some(given)) = Given::from_arguments(&words) {
            check(&given);
        }
    });
}

#[test]
fn etcd_configuration_file() {
    fuzz!(texts(&[FILE, r#"{"name": "a", "log-outputs": ["stderr"]}"#]), |case: &mut Case| {
        let text = String::from_utf8_lossy(&case.bytes);
        let (given, taken) = peak_of(|| file::parse(&text));
        assert!(taken <= 512 * text.len() + (8 << 20), "{} bytes took {taken}", text.len());
        if let Ok(given) = given {
            check(&given);
        }
    });
}
