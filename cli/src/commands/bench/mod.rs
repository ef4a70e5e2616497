//! A benchmark of kvd, and of other systems with the same load.

pub(crate) mod api;
pub(crate) mod arguments;
mod closed_loop;
pub(crate) mod election;
pub(crate) mod etcd;
mod figures;
mod histogram;
mod kvd;
mod peers;
mod progress;
mod report;
mod system;
mod values;
mod work;

use std::sync::Arc;
use std::time::Duration;

use quorumkv_client::Endpoint;

use crate::commands::bench::arguments::{BenchArguments, Op};
use crate::exit::Failure;
use crate::options::ClientOptions;
use crate::output::Output;

use kvd::Kvd;
use progress::Progress;
use report::Measurement;
use system::{Load, System};
use work::Work;

/// The number of keys in one batch of the initial fill.
const KEYS_PER_BATCH: usize = 10_000;

pub(crate) async fn run(
    options: &ClientOptions,
    arguments: &BenchArguments,
    output: &mut Output,
) -> Result<(), Failure> {
    let load = Load {
        work: Arc::new(Work::new(arguments)),
        clients: arguments.clients,
        connections: arguments.connections,
        time: Duration::from_secs_f64(arguments.seconds),
        timeout: options.timeout,
        filled: arguments.filled,
    };
    let kvd = match arguments.only_compared {
        true => None,
        false => Some(Kvd::connect(options, &load, arguments.spread_writes).await?),
    };
    let mut progress = Progress::new(usize::from(kvd.is_some()) + arguments.compare.len());
    // Report problems with another system before spending time on measurements.
    for peer in &arguments.compare {
        progress.set_step(peer.name(), "checking");
        peer.check(&load).await?;
    }
    let (mut ours, mut results, mut failures) = (None, Vec::new(), Vec::new());
    if let Some(kvd) = kvd {
        progress.next();
        let compared = (!arguments.compare.is_empty()).then_some(options.endpoints.as_slice());
        let (result, failure) = turn(kvd, compared, &load, &progress).await?;
        ours = Some(result.ops_per_s());
        results.push(result);
        failures.extend(failure);
    }
    for peer in &arguments.compare {
        progress.next();
        match peer.measure(&load, &progress).await {
            Ok((result, failure)) => {
                failures.extend(failure);
                results.push(result.beside(ours));
            }
            // The results of the others are shown anyway.
            Err(failure) => failures.push(failure),
        }
    }
    progress.end();
    report::show(&results, output)?;
    output.show_now()?;
    failures.into_iter().next().map_or(Ok(()), Err)
}

/// Measures one system. Also returns why the result is not reliable, if any operation failed. In a
/// comparison, the result has the system's endpoints and its durability settings.
async fn turn<S: System>(
    mut system: S,
    compared: Option<&[Endpoint]>,
    load: &Load,
    progress: &Progress,
) -> Result<(Measurement, Option<Failure>), Failure> {
    let op = load.work.op;
    if compared.is_some() {
        system.begin(load).await;
    }
    if (S::NEEDS_KEYS || op != Op::Put) && !load.filled {
        let mut keys = load.work.keys();
        let all = keys.len();
        while keys.len() > 0 {
            progress.set_step(S::NAME, &format!("writing keys: {} of {all}", all - keys.len()));
            let some: Vec<_> = keys.by_ref().take(KEYS_PER_BATCH).collect();
            system.fill(load, &some).await?;
        }
    }
    let mut measured = closed_loop::measure(&system, load, progress).await;
    let mut result = Measurement::new(&system, load, &measured);
    if let Some(endpoints) = compared {
        progress.set_step(S::NAME, "querying durability settings");
        let facts = system.facts(load).await;
        let endpoints = endpoints.iter().map(ToString::to_string).collect();
        result = result.compared(&facts, system.caveat(op), endpoints);
    }
    system.close().await;
    Ok((result, measured.failure()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use closed_loop::RunResult;

    #[tokio::test]
    async fn the_result_has_the_percentiles_in_milliseconds() {
        let arguments = BenchArguments {
            op: Op::GetLocal,
            clients: 2,
            connections: 1,
            seconds: 2.0,
            value_size: 1,
            keys: 1,
            threads: 1,
            compare: Vec::new(),
            only_compared: false,
            filled: false,
            spread_writes: false,
        };
        let load = Load {
            work: Arc::new(Work::new(&arguments)),
            clients: 2,
            connections: 1,
            time: Duration::from_secs(2),
            timeout: Duration::from_secs(1),
            filled: false,
        };
        let mut measured = RunResult::new();
        (1..=1000).for_each(|us| measured.latencies.record(us).expect("it is within bounds"));
        measured.time = Duration::from_secs(2);
        let kvd = Kvd::of(Vec::new());
        expect_test::expect![[r#"{"system":"kvd","op":"get-local","operation":"local get","clients":2,"connections":1,"value_size":1,"keys":1,"seconds":2.0,"ops_per_s":500.0,"mean_ms":0.501,"p50_ms":0.5,"p99_ms":0.99,"p999_ms":0.999,"max_ms":1.0,"errors":0,"histogram":[[0.001,1],[0.002,1],[0.005,3],[0.01,5],[0.02,10],[0.05,30],[0.1,50],[0.2,100],[0.5,300],[1.0,500]]}"#]]
            .assert_eq(&crate::output::to_json(&Measurement::new(&kvd, &load, &measured)));
    }
}
