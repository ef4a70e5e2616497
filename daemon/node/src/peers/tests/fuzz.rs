//! Arbitrary messages into a node of the mesh.

use bytes::BytesMut;
use quorumkv_fuzzing::{Case, fuzz};
use quorumkv_protocol::frame;
use quorumkv_protocol::hello::VERSIONS;

use super::simulation::World;
use crate::peers::announcement::Message;
use crate::peers::participant::{Input, LinkId};

#[test]
fn mesh_message() {
    let (mut world, mut samples) = (World::new(0, &[1, 2]), Vec::new());
    for _ in 0..12 {
        world.run(1);
        for message in world.wire.values().flatten().flatten() {
            let mut bytes = BytesMut::new();
            frame::encode_body(message, &mut bytes);
            samples.push(bytes.to_vec());
        }
    }
    fuzz!(samples, |case: &mut Case| {
        let Ok(message) = frame::decode::<Message>(&case.bytes) else { return };
        let mut world = World::new(0, &[1, 2]);
        for participant in world.running.values_mut().take(1) {
            participant.handle(world.now, 0, Input::Connected(LinkId(0), VERSIONS.highest));
        }
        world.wire.entry((1, LinkId(0))).or_default().push_back(Some(message));
        world.run(4);
        assert!(world.running.values().all(|participant| participant.own.is_sound()));
    });
}
