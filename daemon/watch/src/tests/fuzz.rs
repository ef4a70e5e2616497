//! Arbitrary requests on a stream.

use fastrand::Rng;
use quorumkv_fuzzing::{Case, fuzz};
use quorumkv_protocol::watch::{WatchId, WatchRequest};
use quorumkv_protocol::{Version, frame};

use super::model::{Client, random_filter, write};
use super::node::{Node, progress};

/// Whatever decodes as requests is served correctly, or rejected.
#[test]
fn requests() {
    let random = &mut Rng::with_seed(1);
    let samples = [None, Some(Version::new(3))].map(|after| {
        let create = |id, filter| WatchRequest::Create { watch: WatchId(id), filter, after };
        let (first, second) = (create(1, random_filter(random)), create(2, random_filter(random)));
        let mut bytes = bytes::BytesMut::new();
        frame::encode_body(
            &[first, WatchRequest::Progress, second, WatchRequest::Cancel { watch: WatchId(1) }],
            &mut bytes,
        );
        bytes.to_vec()
    });
    fuzz!(samples.to_vec(), |case: &mut Case| {
        let Ok(requests) = frame::decode::<[WatchRequest; 4]>(&case.bytes) else { return };
        let (node, random) = (&mut Node::new(2 << 10), &mut Rng::with_seed(2));
        node.switch_history(case.flavour & 1 == 0);
        let mut client = Client::new(node.open(100));
        for request in requests {
            (0..3).for_each(|_| write(node, random));
            node.feed();
            if case.flavour & 2 == 0 {
                // The stream's cursor advances, so that a new watch can begin behind it.
                node.route();
                let responses = node.step(&mut client.stream);
                client.receive(node, responses);
            }
            match request {
                WatchRequest::Create { watch, filter, after } if !client.watches.contains_key(&watch) => {
                    client.create(node, watch.0, filter, after.map(Version::get));
                }
                WatchRequest::Cancel { watch } => client.cancel(node, watch),
                _ => client.receive(node, progress(&client.stream)),
            }
        }
        client.finish(node);
    });
}
