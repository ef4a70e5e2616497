//! `kvd` with a deliberate bug, for testing that `kvctl verify` finds it. The variable `QUORUMKV_MUTANT`
//! names the bug. It is an example, so that tests have it and `cargo install` does not.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if let Err(error) = quorumkv_mutants::switch_from_environment() {
        eprintln!("kvd-mutant: {error}");
        return ExitCode::from(2);
    }
    quorumkv_server::main::<kvd_program::program::Kvd>()
}
