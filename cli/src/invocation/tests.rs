use clap::Parser;
use quorumkv_records::error::MAX_VALUE_BYTES;

use super::*;
use crate::exit::Code;
use crate::files::Input;

fn parse(line: &str) -> Invocation {
    let arguments = Arguments::try_parse_from(line.split(' ')).expect("the command line is well formed");
    Invocation::try_from(arguments).expect("the command line makes sense")
}

fn refused(words: &[&str]) -> Option<Code> {
    match Arguments::try_parse_from(words).map(Invocation::try_from) {
        Ok(Err(failure)) => failure.code(),
        Ok(Ok(_)) | Err(_) => None,
    }
}

#[test]
fn values_come_from_the_command_line_a_file_or_stdin() {
    let source = |line| match parse(line).task {
        Task::Put { value, .. } | Task::CompareAndSet { value, .. } => value,
        task => panic!("unexpected {task:?}"),
    };
    assert_eq!(source("kvctl put k v"), Source::Given("v".into()));
    assert_eq!(source("kvctl put k -"), Source::Read(Input::Stdin));
    assert_eq!(source("kvctl put k --file -"), Source::Read(Input::Stdin));
    assert_eq!(source("kvctl cas k --expect-version 0 --file f"), Source::Read(Input::File("f".into())));
    assert_eq!(source("kvctl put k -- -5"), Source::Given("-5".into()));
    for line in ["kvctl put k", "kvctl put k v --file f", "kvctl cas k v"] {
        assert!(Arguments::try_parse_from(line.split(' ')).is_err(), "{line}");
    }
}

#[test]
fn timeouts_suit_the_command_unless_given() {
    assert_eq!(parse("kvctl get k").options.timeout, DEFAULT_TIMEOUT);
    assert_eq!(parse("kvctl status").options.timeout, NODE_TIMEOUT);
    assert_eq!(parse("kvctl import f").options.timeout, TRANSFER_TIMEOUT);
    assert_eq!(parse("kvctl import f --timeout 150ms").options.timeout, Duration::from_millis(150));
    for time in ["0s", "ten", "5000h", "-1s"] {
        assert!(Arguments::try_parse_from(["kvctl", "status", "--timeout", time]).is_err(), "{time}");
    }
}

#[test]
fn endpoints_are_validated_and_deduplicated() {
    let invocation = parse("kvctl -e a:1,b:2,a:1 leader");
    assert_eq!(invocation.options.endpoints.iter().map(Endpoint::as_str).collect::<Vec<_>>(), ["a:1", "b:2"]);
    for endpoints in ["", ",", "a", "a:1,b"] {
        assert_eq!(refused(&["kvctl", "leader", "-e", endpoints]), Some(Code::Usage), "{endpoints:?}");
    }
}

#[test]
fn invalid_arguments_are_refused() {
    assert_eq!(refused(&["kvctl", "get", ""]), Some(Code::Usage));
    assert_eq!(refused(&["kvctl", "get", "k", "--evidence", "--consistency", "local"]), Some(Code::Usage));
    assert_eq!(refused(&["kvctl", "import", "f", "--window", "0"]), Some(Code::Usage));
    assert_eq!(refused(&["kvctl", "bench", "--clients", "0"]), Some(Code::Usage));
    assert_eq!(refused(&["kvctl", "bench", "--keys", "99999999999"]), Some(Code::Usage));
    assert_eq!(MAX_VALUE_BYTES, quorumkv_protocol::hello::Limits::DEFAULT.value as usize);
    let too_long = (MAX_VALUE_BYTES + 1).to_string();
    assert_eq!(refused(&["kvctl", "bench", "--value-size", &too_long]), Some(Code::Limit));
    assert_eq!(refused(&["kvctl", "bench", "--seconds", "nan"]), Some(Code::Usage));
}
