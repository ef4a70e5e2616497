//! Everyday work with keys. `quorumkv_keys` has the logic, which the console shares.

mod copy;
mod dir;
mod edit;
mod store;
mod usage;
mod versions;

use std::ffi::OsString;

use std::time::Duration;

use clap::{Args, Subcommand};
use quorumkv_client::Client;
use quorumkv_keys::bulk::Action;
use quorumkv_values::text::bidi_escaped;
use serde_json::Value;

use self::store::ClientStore;
pub(super) use self::store::check_write;
use crate::exit::Failure;
use crate::output::{Output, bytes_member, shortened};

/// The maximum number of bytes of a key in a table or a message.
const MAX_NAME_BYTES: usize = 200;

#[derive(Subcommand, Debug)]
pub(crate) enum KeyCommand {
    /// List one level of a prefix: its keys and its folders
    #[command(after_help = "Examples:\n  kvctl dir\n  kvctl dir config/\n  kvctl dir user: --separator :")]
    Dir(LevelArguments),
    /// Copy a key or a prefix atomically
    #[command(
        alias = "copy",
        after_help = "Examples:\n  kvctl cp config config.old\n  kvctl cp --prefix staging/ live/ --overwrite --dry-run\n\n\
            The copy of a leased key gets a lease of its own, with the same TTL. A key that is overwritten loses its own lease."
    )]
    Cp(copy::CopyArguments),
    /// Rename a key or a prefix atomically
    #[command(aliases = ["rename", "move"], after_help = "Examples:\n  kvctl mv draft final\n  kvctl mv --prefix user/ customer/ --dry-run\n\n\
        A renamed key keeps its lease. A key that is overwritten loses its own lease.")]
    Mv(copy::CopyArguments),
    /// Edit a value in $VISUAL or $EDITOR, and save it unless the key has changed meanwhile
    #[command(
        after_help = "Examples:\n  kvctl edit config/web\n  EDITOR='code --wait' kvctl edit config/web"
    )]
    Edit(edit::EditArguments),
    /// Compare two versions of a key; needs history
    #[command(
        after_help = "Examples:\n  kvctl diff config/web          # its last change\n  kvctl diff config/web 42 57"
    )]
    Diff(versions::DiffArguments),
    /// Put an old value of a key back; needs history
    #[command(
        after_help = "Examples:\n  kvctl revert config/web        # undoes its last change\n  kvctl revert config/web 42 --dry-run"
    )]
    Revert(versions::RevertArguments),
    /// Find the largest keys and prefixes
    #[command(after_help = "Examples:\n  kvctl du\n  kvctl du /registry/ --limit 20")]
    Du(usage::RankArguments),
    /// Find the keys and prefixes that change most
    #[command(after_help = "Examples:\n  kvctl top /registry/\n  kvctl top --for 30s")]
    Top(usage::TopArguments),
}

/// One level of the tree of keys.
#[derive(Args, Debug)]
pub(crate) struct LevelArguments {
    /// Key prefix; omit for all keys
    #[arg(default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// The character that ends a folder's name
    #[arg(long, value_name = "CHAR", default_value = "/", value_parser = parse_separator)]
    separator: u8,
}

pub(crate) async fn run(
    client: &Client,
    command: KeyCommand,
    timeout: Duration,
    output: &mut Output,
) -> Result<(), Failure> {
    let store = &ClientStore(client.clone());
    match command {
        KeyCommand::Dir(arguments) => dir::run(store, arguments, output).await,
        KeyCommand::Cp(arguments) => copy::run(store, Action::Copy, arguments, timeout, output).await,
        KeyCommand::Mv(arguments) => copy::run(store, Action::Rename, arguments, timeout, output).await,
        KeyCommand::Edit(arguments) => edit::run(store, arguments, output).await,
        KeyCommand::Diff(arguments) => versions::diff(store, arguments, output).await,
        KeyCommand::Revert(arguments) => versions::revert(store, arguments, output).await,
        KeyCommand::Du(arguments) => usage::sizes(store, arguments, output).await,
        KeyCommand::Top(arguments) => usage::changes(client, arguments, output).await,
    }
}

fn parse_separator(text: &str) -> Result<u8, &'static str> {
    if let &[byte] = text.as_bytes() { Ok(byte) } else { Err("expected one ASCII character") }
}

fn name(key: &[u8]) -> String {
    bidi_escaped(&shortened(key, MAX_NAME_BYTES))
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Adds a member with arbitrary bytes to a JSON object.
fn with_bytes(mut object: Value, member: &str, bytes: &[u8]) -> Value {
    let (member, text) = bytes_member(member, bytes);
    object[member] = text.into();
    object
}
