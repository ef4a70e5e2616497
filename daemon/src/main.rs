//! `kvd`, the quorumkv daemon.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    kvd_program::allocator::tune();
    quorumkv_server::main::<kvd_program::program::Kvd>()
}
