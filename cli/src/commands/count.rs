//! Counts the keys with a prefix, or in a range.

use clap::Args;
use quorumkv_client::{Client, SnapshotError};
use serde::Serialize;

use crate::commands::selection::{SpanArguments, StateArguments};
use crate::exit::{Code, Failure};
use crate::output::{Format, Output};

/// The keys to count.
#[derive(Args, Debug)]
pub(crate) struct CountArguments {
    #[command(flatten)]
    keys: SpanArguments,
    #[command(flatten)]
    state: StateArguments,
}

/// The number of keys.
#[derive(Serialize)]
struct CountJson {
    count: String,
    /// The version of the count, if it comes from a single snapshot.
    version: String,
}

pub(crate) async fn run(
    client: &Client,
    arguments: CountArguments,
    output: &mut Output,
) -> Result<(), Failure> {
    let CountArguments { keys, state } = arguments;
    let count = if keys.has_bounds() || state.has_version() {
        client.range(keys.span()).at(state.read_point()).count().await?
    } else {
        client.count(keys.prefix(), state.consistency.into()).await.map_err(|error| match error {
            SnapshotError::Read(error) => Failure::from(error),
            SnapshotError::Gone(_) => Failure::new(Code::Other, format!("the count did not finish: {error}"))
                .advise("check `kvctl status`, and retry"),
        })?
    };
    match output.format {
        Format::Table | Format::Raw => output.line(&count.keys.to_string()),
        Format::Json => {
            output.json(&CountJson { count: count.keys.to_string(), version: count.at.to_string() })
        }
    }
}
