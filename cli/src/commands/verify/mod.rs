//! Checks the guarantees of a cluster. Clients record their requests and responses, and the check tries to
//! find one order that explains all of them.

mod arguments;
mod chaos;
mod cleanup;
mod dev;
mod report;
mod transactional;
mod workload;

use std::fs::File;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::join_all;
use indicatif::{ProgressBar, ProgressStyle};
use quorumkv_checker::{Action, Checked, Operation, Outcome, Stale, Violation, check, check_local, html};
use quorumkv_client::{Client, Consistency, ErrorCode, Version};
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

pub(crate) use arguments::{EXAMPLES, VerifyArguments};
use chaos::Chaos;
use cleanup::Leftovers;
use dev::DevCluster;
use report::{Report, RunMetrics};
use transactional::{Summary, Transactional};
use workload::{Run, Shared};

use crate::commands::transfer;
use crate::exit::{Code, Failure};
use crate::files;
use crate::options::ClientOptions;
use crate::output::{Format, Output, to_json};

/// A request in flight at the end has its own timeout. If it takes this much longer, its client is abandoned.
const ANSWER_GRACE: Duration = Duration::from_secs(2);

/// The same if the user has interrupted the run.
const INTERRUPTED_GRACE: Duration = Duration::from_secs(1);

/// A node that does not respond within this time is reported as not participating.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// After this long, the user is told that the keys are still being deleted.
const SLOW_CLEANUP: Duration = Duration::from_secs(3);

pub(crate) async fn run(
    options: &ClientOptions,
    arguments: &VerifyArguments,
    output: &mut Output,
) -> Result<(), Failure> {
    let client = options.client(1)?;
    // This must be known before anything is written.
    let mut chaos = match arguments.chaos {
        true => Some(Chaos::new(DevCluster::find(&options.endpoints)?, client.clone())),
        false => None,
    };
    check_writable(&arguments.html)?;
    let history_file = arguments.history.as_deref().map(open).transpose()?;
    let transactional_file = arguments.transactional_history.as_deref().map(open).transpose()?;
    client.ready().await?;
    if chaos.is_none() {
        warn_of_unresponsive_nodes(options, &client, output.format).await;
    }
    let consistency = Consistency::from(arguments.consistency);
    let run = Arc::new(Run::new(arguments.keys, arguments.clients, arguments.seconds, consistency));
    check_rights(options, &client, &run.prefix).await?;
    let second = Transactional::start(options, arguments, &client, &run.prefix).await?;
    let recorded = record(options, arguments, &run, &second, chaos.as_mut()).await?;
    let restored = match &mut chaos {
        Some(chaos) => tokio::select! {
            restored = chaos.restore() => restored,
            // Paused nodes have been resumed by now. `kvd dev` restarts killed ones in any case.
            failure = transfer::interrupted() => Err(failure),
        },
        None => Ok(()),
    };
    let has_second = second.is_running();
    let (summary, history) = tokio::select! {
        biased;
        finished = second.finish(recorded.grace) => finished,
        _ = transfer::interrupted() => (Summary::undecided("the final requests were interrupted".to_owned()), None),
    };
    let left = clean_up(&client, &run.prefix, &recorded.operations, has_second, output.format).await;
    let written = match (&arguments.history, history_file) {
        (Some(path), Some(file)) => {
            write_history(&file, &recorded.operations).map_err(|error| (path.display(), error))
        }
        _ => Ok(()),
    };
    let written = written.and(match (&arguments.transactional_history, transactional_file) {
        (Some(path), Some(file)) => overwrite(&file, |writer| writeln!(writer, "{}", to_json(&history)))
            .map_err(|error| (path.display(), error)),
        _ => Ok(()),
    });
    let verdict = judge(arguments, &run, &recorded, summary, chaos.as_ref(), &left, output);
    output.show_now()?;
    // The worst result comes first: a violation is reported even if there were other errors.
    let undecided = verdict.map_err(|violation| match &written {
        Ok(()) => violation,
        Err((path, error)) => violation.context(&format!("{path} is incomplete ({error})")),
    })?;
    recorded.ended?;
    restored?;
    written.map_err(|(path, error)| Failure::io(&format!("write {path}"), &error))?;
    undecided.map_or(Ok(()), Err)?;
    match left {
        Leftovers::Nothing => Ok(()),
        Leftovers::Perhaps(failure) => {
            Err(failure.context(&format!("keys may be left below {}", run.prefix)))
        }
    }
}

/// Fails if the user may not write and read the keys of the run. Other failures are left to the run.
async fn check_rights(options: &ClientOptions, client: &Client, prefix: &str) -> Result<(), Failure> {
    if !options.credentials.are_given() {
        return Ok(());
    }
    // It needs both rights, and changes nothing: no key has this version.
    match client.compare_and_set(prefix.to_owned(), Version::new(u64::MAX), "").await {
        Err(error) if error.code() == Some(ErrorCode::NotPermitted) => {
            Err(Failure::from(error).context(&format!("verify reads and writes keys below {prefix}")))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The recorded requests and responses.
struct Recording {
    /// Ordered by the times of their calls.
    operations: Vec<Operation>,
    time: Duration,
    interrupted: bool,
    /// How long to wait for a request after the end.
    grace: Duration,
    /// Why the run ended early, or why it is invalid.
    ended: Result<(), Failure>,
}

/// Runs the clients.
async fn record(
    options: &ClientOptions,
    arguments: &VerifyArguments,
    run: &Arc<Run>,
    second: &Transactional,
    mut chaos: Option<&mut Chaos>,
) -> Result<Recording, Failure> {
    let mut records = Vec::new();
    let mut tasks = JoinSet::new();
    for number in 0..arguments.clients {
        let record = Shared::default();
        records.push(Arc::clone(&record));
        tasks.spawn(workload::client(number, options.client(1)?, Arc::clone(run), record));
    }
    let begun = Instant::now();
    let bar = bar(arguments.seconds);
    let (mut interrupted, mut ended) = (false, Ok(()));
    let trouble = async {
        match &mut chaos {
            Some(chaos) => chaos.run(&bar).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = watch(arguments.seconds, &bar, run) => {}
        failure = trouble => ended = Err(failure),
        failure = transfer::interrupted() => {
            interrupted = true;
            ended = Err(failure);
        }
    }
    run.stop();
    second.stop();
    let time = begun.elapsed();
    bar.finish_and_clear();
    if let Some(chaos) = chaos {
        // Requests in flight may wait for these nodes.
        chaos.resume_all();
    }
    let grace = if interrupted { INTERRUPTED_GRACE } else { options.timeout + ANSWER_GRACE };
    let drained = timeout(grace, async {
        while let Some(ended) = tasks.join_next().await {
            ended.expect("a client does not panic");
        }
    });
    // Operations that have not completed by then are recorded as unknown.
    tokio::select! {
        _ = drained => {}
        failure = transfer::interrupted() => {
            interrupted = true;
            ended = ended.and(Err(failure));
        }
    }
    tasks.shutdown().await;
    let mut operations = Vec::new();
    let mut last_error = None;
    for record in &records {
        let mut record = record.lock();
        operations.append(&mut record.operations);
        last_error = record.last_error.take().or(last_error);
    }
    operations.sort_by_key(|operation| operation.called);
    let is_answer = |operation: &Operation| !matches!(operation.outcome, Outcome::Failed | Outcome::Unknown);
    if ended.is_ok() && !operations.iter().any(is_answer) {
        let nothing = || Failure::new(Code::NoQuorum, "no response before the end of the run");
        ended = Err(last_error
            .unwrap_or_else(nothing)
            .context("no request got a response, so nothing was verified"));
    }
    Ok(Recording { operations, time, interrupted, grace, ended })
}

/// Waits for the end of the run, and shows the progress.
async fn watch(seconds: f64, bar: &ProgressBar, run: &Run) {
    let end = tokio::time::Instant::now() + Duration::from_secs_f64(seconds);
    let mut ticks = interval(Duration::from_millis(100));
    while tokio::time::Instant::now() < end {
        tokio::select! {
            () = tokio::time::sleep_until(end) => {}
            _ = ticks.tick() => bar.inc(1),
        }
        let (done, unknown) = (run.done.load(Ordering::Relaxed), run.unknown.load(Ordering::Relaxed));
        bar.set_prefix(format!("{done} operations, {unknown} unknown"));
    }
}

/// The progress on stderr, if that is a terminal.
fn bar(seconds: f64) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{bar:30} {eta} left  {prefix}  {msg}");
    let steps = u64::try_from(Duration::from_secs_f64(seconds).as_millis() / 100).unwrap_or(u64::MAX);
    ProgressBar::new(steps).with_style(style.expect("the template is well formed"))
}

/// Warns about unresponsive endpoints, because an address may be wrong.
async fn warn_of_unresponsive_nodes(options: &ClientOptions, client: &Client, format: Format) {
    let asking = client.with_timeout(STATUS_TIMEOUT);
    let looks = options.endpoints.iter().map(|endpoint| asking.status(endpoint.as_str()));
    for (endpoint, status) in options.endpoints.iter().zip(join_all(looks).await) {
        if status.is_err() {
            print_notice(format, &format!("{endpoint} does not respond, and takes no part"));
        }
    }
}

/// Prints a notice, except with JSON output, where scripts parse stderr.
fn print_notice(format: Format, text: &str) {
    if format != Format::Json {
        let _ = writeln!(io::stderr(), "kvctl: {text}");
    }
}

/// Deletes the keys of the run, unless the user interrupts that. `has_second` tells whether the transactional
/// workload has run, whose writes may be in flight too.
async fn clean_up(
    client: &Client,
    prefix: &str,
    operations: &[Operation],
    has_second: bool,
    format: Format,
) -> Leftovers {
    let may_have_written =
        |operation: &Operation| operation.action != Action::Get && operation.outcome != Outcome::Failed;
    if !has_second && !operations.iter().any(may_have_written) {
        return Leftovers::Nothing;
    }
    // This includes the operations of abandoned clients.
    let unknown = has_second || operations.iter().any(|operation| operation.outcome == Outcome::Unknown);
    let deleting = cleanup::delete_all(client, prefix, unknown);
    let slow = async {
        tokio::time::sleep(SLOW_CLEANUP).await;
        print_notice(format, &format!("still deleting the keys below {prefix} (Ctrl-C leaves them)"));
        std::future::pending().await
    };
    tokio::select! {
        left = deleting => left,
        failure = transfer::interrupted() => Leftovers::Perhaps(failure),
        left = slow => left,
    }
}

/// Checks the recorded operations, and reports the result. Fails if there is a violation. Returns the reason
/// if the result is undecided.
fn judge(
    arguments: &VerifyArguments,
    run: &Run,
    recorded: &Recording,
    summary: Summary,
    chaos: Option<&Chaos>,
    left: &Leftovers,
    output: &mut Output,
) -> Result<Option<Failure>, Failure> {
    let local = Consistency::from(arguments.consistency) == Consistency::Local;
    let begun = Instant::now();
    let checked = checked(&recorded.operations, local);
    let measured = RunMetrics {
        clients: arguments.clients,
        time: recorded.time,
        check: begun.elapsed(),
        local,
        interrupted: recorded.interrupted,
        undecided_keys: checked.as_ref().map_or(0, |(checked, _)| checked.undecided),
    };
    let mut report = Report::new(run, &recorded.operations, &measured);
    report.chaos = chaos.map(|chaos| chaos.faults);
    report.cleaned_up = matches!(left, Leftovers::Nothing);
    let incomplete = summary.undecided.as_ref().map(|why| {
        Failure::new(
            Code::OutcomeUnknown,
            format!("cannot check the transactions, watches and leases: {why}"),
        )
        .advise("check the cluster with `kvctl status`, and verify again")
    });
    let anomaly = summary.violation.as_ref().map(|anomaly| {
        (Violation { reason: anomaly.reason.clone(), operations: Vec::new() }, anomaly.html())
    });
    report.add(summary);
    let verdict = match checked {
        Ok((checked, stale)) => {
            report.stale = stale;
            anomaly.map_or_else(
                || Ok((checked.undecided > 0).then(|| undecided_error(checked.undecided)).or(incomplete)),
                Err,
            )
        }
        Err(violation) => {
            let page = html(&violation, &recorded.operations);
            Err((*violation, page))
        }
    };
    let verdict =
        verdict.map_err(|(violation, page)| report_violation(&mut report, violation, &page, &arguments.html));
    report.show(output)?;
    verdict
}

/// Writes the page of a violation, adds both to the report, and returns the error.
fn report_violation(report: &mut Report, violation: Violation, page: &str, path: &Path) -> Failure {
    let written = write_page(path, page);
    let reason = violation.reason.trim_end_matches('.');
    let message = format!("the cluster's responses contradict each other: {reason}");
    let advice = match &written {
        Ok(()) => format!("{} shows how", path.display()),
        Err(error) => format!("the page {} cannot be written: {error}", path.display()),
    };
    report.violated(violation, written.is_ok().then(|| path.display().to_string()));
    Failure::new(Code::Unhealthy, message).advise(advice)
}

/// The error if the check can neither find nor rule out a violation.
fn undecided_error(keys: u64) -> Failure {
    let message = format!("cannot decide whether the history is linearizable: {}", report::undecided(keys));
    Failure::new(Code::OutcomeUnknown, message).advise(
        "verify again with fewer clients, or with a longer --timeout, so that fewer writes are unknown",
    )
}

fn checked(operations: &[Operation], local: bool) -> Result<(Checked, Option<Stale>), Box<Violation>> {
    if local {
        return check_local(operations).map(|(checked, stale)| (checked, Some(stale)));
    }
    check(operations).map(|checked| (checked, None))
}

/// Checks that a page could be written to this path.
fn check_writable(path: &Path) -> Result<(), Failure> {
    // A dangling link must not be removed.
    let is_new = path.symlink_metadata().is_err();
    quorumkv_files::private()
        .append(true)
        .create(true)
        .open(path)
        .and_then(|_| if is_new { std::fs::remove_file(path) } else { Ok(()) })
        .map_err(|error| {
            Failure::io(&format!("write {}", path.display()), &error)
                .advise("choose another path with --html")
        })
}

/// Opens a file without changing its content until there is something to write.
fn open(path: &Path) -> Result<File, Failure> {
    let file = quorumkv_files::private().create(true).truncate(false).open(path);
    file.map_err(|error| Failure::io(&format!("write {}", path.display()), &error))
}

fn write_history(file: &File, operations: &[Operation]) -> io::Result<()> {
    overwrite(file, |writer| {
        operations.iter().try_for_each(|operation| writeln!(writer, "{}", to_json(operation)))
    })
}

fn write_page(path: &Path, page: &str) -> io::Result<()> {
    let file = quorumkv_files::private().create(true).truncate(false).open(path)?;
    overwrite(&file, |writer| writer.write_all(page.as_bytes()))
}

/// Replaces the content of a file, or writes to a stream. Concurrent runs with the same file are serialized
/// by a lock.
fn overwrite(file: &File, write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<()> {
    if file.metadata()?.is_file() {
        // A file system without locks can still be written.
        let _ = file.lock();
        file.set_len(0)?;
    }
    let mut writer = BufWriter::new(file);
    write(&mut writer)?;
    writer.flush()?;
    files::sync(file)
}
