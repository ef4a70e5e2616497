//! Arbitrary bytes as what Kubernetes tells a pod.

use quorumkv_fuzzing::{Case, fuzz, texts};

use crate::{PodName, parse_replicas};

#[test]
fn name_and_scale() {
    fuzz!(texts(&["kv-a-2.kv.shop.svc", r#"{"kind":"Scale","spec":{"replicas":3}}"#]), |case: &mut Case| {
        let text = String::from_utf8_lossy(&case.bytes);
        if let Ok(name) = text.parse::<PodName>() {
            assert_eq!(name.sibling(name.ordinal()), text);
        }
        if let Ok(replicas @ 1..) = parse_replicas(200, &case.bytes) {
            assert!(format!("kv-{}.kv.shop", replicas - 1).parse::<PodName>().is_ok(), "each pod has a name");
        }
    });
}
