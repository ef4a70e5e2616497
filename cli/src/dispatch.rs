//! Runs the command of an [`Invocation`].

use clap::CommandFactory;
use tokio::runtime::{Builder, Runtime};

use crate::args::Arguments;
use crate::commands::backup::BackupArguments;
use crate::commands::{
    access, backup, bench, certs, cluster, count, delete, export, get, history, import, keys, lease, lock,
    member, recover, scan, status, txn, values, verify, watch,
};
use crate::exit::{Code, Failure};
use crate::invocation::{Invocation, Task};
use crate::output::Output;

/// Executes a command.
pub(crate) fn run(invocation: Invocation) -> Result<(), Failure> {
    let mut output = Output::new(invocation.format);
    let result = dispatch(invocation, &mut output);
    // Buffered output is flushed even if the command fails, and a closed stdout does not mask a failure.
    result.and(output.flush())
}

fn dispatch(invocation: Invocation, output: &mut Output) -> Result<(), Failure> {
    if let Task::Manual(command) = &invocation.task {
        let text = command.run(Arguments::command());
        return output.bytes(text.map_err(|error| Failure::new(Code::Other, error.to_string()))?.as_bytes());
    }
    if let Task::Bench(arguments) = &invocation.task {
        return run_on(arguments.threads, bench::run(&invocation.options, arguments, output));
    }
    if let Task::BenchElection(arguments) = &invocation.task {
        return run_on(1, bench::election::run(&invocation.options, arguments, output));
    }
    if let Task::BenchApi(arguments) = &invocation.task {
        return run_on(1, bench::api::run(&invocation.options, arguments, output));
    }
    if let Task::BenchEtcd(arguments) = &invocation.task {
        return run_on(1, bench::etcd::run(&invocation.options, arguments, output));
    }
    if let Task::Verify(arguments) = &invocation.task {
        return run_on(1, verify::run(&invocation.options, arguments, output));
    }
    if let Task::Backup(BackupArguments { file, check: true, .. }) = invocation.task {
        return backup::check(file, output);
    }
    if let Task::Certs(command) = &invocation.task {
        return certs::run(command, output);
    }
    if let Task::Recover(recovery) = &invocation.task {
        return recover::run(recovery, output);
    }
    // A listing keeps its snapshot alive while it waits for its reader.
    let threads = if matches!(invocation.task, Task::Scan(_) | Task::Export(_)) { 2 } else { 1 };
    run_on(threads, online(invocation, output))
}

/// The commands that need the cluster.
async fn online(invocation: Invocation, output: &mut Output) -> Result<(), Failure> {
    let client = &invocation.options.client(1)?;
    match invocation.task {
        Task::Put { key, value, attach } => values::put(client, key, value, attach, output).await,
        Task::Get(get) => get::run(client, get, output).await,
        Task::Delete { key } => values::delete(client, key, output).await,
        Task::DeleteAll { selection, dry_run, atomic } => {
            delete::run(client, selection, dry_run, atomic, invocation.options.timeout, output).await
        }
        Task::CompareAndSet { key, expected, value } => {
            values::compare_and_set(client, key, expected, value, output).await
        }
        Task::Scan(scan) => scan::run(client, scan, invocation.options.timeout, output).await,
        Task::Count(count) => count::run(client, count, output).await,
        Task::Keys(command) => keys::run(client, command, invocation.options.timeout, output).await,
        Task::Txn(transaction) => txn::run(client, transaction, output).await,
        Task::Watch(watch) => watch::run(client, watch, output).await,
        Task::History(task) => history::run(client, task, output).await,
        Task::Lease(command) => lease::run(client, command, output).await,
        Task::Lock(task) => lock::run(client, task, output).await,
        Task::Backup(arguments) => backup::run(client, arguments, invocation.options.timeout, output).await,
        Task::Restore(arguments) => {
            backup::restore(client, arguments, invocation.options.timeout, output).await
        }
        Task::Status => status::run(client, output).await,
        Task::Leader => cluster::leader(client, output).await,
        Task::KillLeader { at_once } => cluster::kill_leader(client, at_once, output).await,
        Task::Kill { node, at_once } => cluster::kill(client, &node, at_once, output).await,
        Task::Drain { node, undo } => cluster::drain(client, &node, undo, output).await,
        Task::Member(task) => member::run(client, task, output).await,
        Task::User(task) => access::user(client, &invocation.options, task, output).await,
        Task::Role(task) => access::role(client, task, output).await,
        Task::Whoami => access::whoami(client, output).await,
        Task::Import(import) => import::run(client, import, invocation.options.timeout, output).await,
        Task::Export(export) => export::run(client, export, invocation.options.timeout, output).await,
        Task::Bench(_)
        | Task::BenchElection(_)
        | Task::BenchApi(_)
        | Task::BenchEtcd(_)
        | Task::Verify(_)
        | Task::Manual(_)
        | Task::Certs(_)
        | Task::Recover(_) => {
            unreachable!("these commands are dispatched earlier")
        }
    }
}

/// Runs a command to completion. Background work is not awaited: resolving an unknown name blocks a thread
/// for half a minute.
fn run_on(threads: usize, command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let runtime = runtime(threads)?;
    let result = runtime.block_on(command);
    runtime.shutdown_background();
    result
}

/// For one request at a time, a single thread is fastest.
fn runtime(threads: usize) -> Result<Runtime, Failure> {
    let mut builder = if threads == 1 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    if threads > 1 {
        builder.worker_threads(threads);
    }
    builder.enable_all().build().map_err(|error| Failure::io("start the runtime", &error))
}
