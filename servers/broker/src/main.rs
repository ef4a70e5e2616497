//! `brokerd`, a Kafka-compatible message broker.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    quorumkv_server::main::<quorumkv_broker::program::Brokerd>()
}
