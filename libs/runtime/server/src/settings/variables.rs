//! Environment variables as settings, apart from those that a container gets without its user writing them.
//!
//! Compose passes an unset variable as an empty one. Kubernetes sets *service links* for each service of the
//! namespace: a service named `kvd` yields `KVD_PORT=tcp://10.0.0.1:5000`, `KVD_SERVICE_HOST` and more.

use std::env;
use std::ffi::{OsStr, OsString};

use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, Command};

/// The protocols of service links.
const PROTOCOLS: [&str; 3] = ["tcp", "udp", "sctp"];

/// The variable whose empty value is a setting: a list without words.
const MAY_BE_EMPTY: &str = "KEEPERD_4LW";

/// The variables that turn a protection on, without their prefix. An empty one counts as unset too, but not silently.
const PROTECTIONS: [&str; 7] =
    ["SECURE", "TLS", "TLS_CERT", "TLS_CLIENT_CA", "TLS_NODE_NAMES", "LOGIN", "USERS"];

/// The variables that supply settings to a command. Messages name them in place of flags that nobody gave.
#[derive(Debug)]
pub(crate) struct Variables(Vec<Variable>);

#[derive(Debug)]
struct Variable {
    /// With its dashes.
    flag: String,
    name: String,
    value: OsString,
}

impl Variables {
    /// The variables of this process that are in effect: they are set, and no flag overrides them.
    pub(crate) fn of(command: &Command) -> Self {
        let words: Vec<_> = env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
        let variable = |arg: &Arg| {
            let flag = format!("--{}", arg.get_long()?);
            let name = arg.get_env()?.to_string_lossy().into_owned();
            let value = setting(&name)?;
            let is_overridden = words.iter().any(|word| word.split('=').next() == Some(&flag));
            (!is_overridden).then_some(Variable { flag, name, value })
        };
        Self(command.get_arguments().filter_map(variable).collect())
    }

    /// Replaces each flag in a message by the variable that supplied its value.
    pub(crate) fn attribute(&self, message: &str) -> String {
        let is_word = |c: char| c.is_ascii_alphanumeric() || c == '-';
        let pieces = message.split_inclusive(|c| !is_word(c)).flat_map(|piece| {
            let (word, rest) = piece.split_at(piece.trim_end_matches(|c| !is_word(c)).len());
            [self.name_of(word).unwrap_or(word), rest]
        });
        pieces.collect()
    }

    /// Does the same for the `message` of a parser's error.
    pub(crate) fn attribute_parse_error(&self, error: &clap::Error, message: String) -> String {
        match (error.kind(), error.get(ContextKind::InvalidArg)) {
            (ErrorKind::InvalidValue | ErrorKind::ValueValidation, Some(argument)) => {
                // It is written like `--port <PORT>`.
                let argument = argument.to_string();
                match argument.split([' ', '[', '=']).next().and_then(|flag| self.name_of(flag)) {
                    Some(name) => message.replace(&format!("'{argument}'"), name),
                    None => message,
                }
            }
            (ErrorKind::InvalidUtf8, _) => {
                let invalid = self.0.iter().find(|variable| variable.value.to_str().is_none());
                invalid.map_or(message, |variable| format!("{} is not valid UTF-8", variable.name))
            }
            _ => message,
        }
    }

    fn name_of(&self, flag: &str) -> Option<&str> {
        self.0.iter().find(|variable| variable.flag == flag).map(|variable| variable.name.as_str())
    }
}

/// Warns of variables that begin with this program's prefix (`KEEPERD_`) but are not settings of `command`.
pub fn warn_of_variables(prefix: &str, command: &Command) {
    for name in unknown(prefix, command, env::vars_os()) {
        tracing::warn!("the variable {name} is unknown, and ignored (see --help)");
    }
    for name in PROTECTIONS.map(|ending| format!("{prefix}{ending}")) {
        if env::var_os(&name).is_some_and(|value| is_ignored(&name, &value)) {
            tracing::warn!(
                "the variable {name} is empty, and ignored: it does not make clients authenticate"
            );
        }
    }
}

/// Detaches the flags of a command from variables that are empty or service links.
pub(crate) fn without_ignored(command: Command) -> Command {
    let detach = |arg: Arg| {
        let name = arg.get_env().map(OsStr::to_string_lossy);
        let ignore =
            name.is_some_and(|name| env::var_os(&*name).is_some_and(|value| is_ignored(&name, &value)));
        if ignore { arg.env(None) } else { arg }
    };
    command.mut_args(detach).mut_subcommands(without_ignored)
}

fn setting(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !is_ignored(name, value))
}

fn unknown(
    prefix: &str,
    command: &Command,
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> Vec<String> {
    let known: Vec<_> = command.get_arguments().filter_map(Arg::get_env).collect();
    environment
        .filter(|(name, _)| !known.contains(&name.as_os_str()))
        .map(|(name, value)| (name.to_string_lossy().into_owned(), value))
        .filter(|(name, value)| name.starts_with(prefix) && !is_ignored(name, value))
        .map(|(name, _)| name)
        .collect()
}

fn is_ignored(name: &str, value: &OsStr) -> bool {
    value.to_str().is_some_and(|value| {
        (value.trim().is_empty() && name != MAY_BE_EMPTY) || is_service_link(name, value)
    })
}

/// Only `…_PORT` can also be the name of a setting. The value tells the two apart.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_protocol = |word: &str| PROTOCOLS.iter().any(|protocol| protocol.eq_ignore_ascii_case(word));
    let is_url = value.split_once("://").is_some_and(|(scheme, _)| is_protocol(scheme));
    let words: Vec<&str> = name.split('_').collect();
    (name.ends_with("_PORT") && is_url)
        || name.ends_with("_SERVICE_HOST")
        || words.windows(2).any(|words| words == ["SERVICE", "PORT"])
        || words
            .windows(3)
            .any(|words| words[0] == "PORT" && words[1].parse::<u16>().is_ok() && is_protocol(words[2]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_variables_that_a_user_wrote_are_unknown() {
        let command = Command::new("p").arg(Arg::new("port").long("port").env("P_PORT"));
        let environment = [
            ("PATH", "/bin"),
            ("P_PORT", "5000"),
            ("P_PROT", "5000"),
            ("P_PEER_PORT", "5000"),
            ("P_EMPTY", ""),
            ("P_ADMIN_PORT", "tcp://[fd00::1]:6000"),
            ("P_DNS_PORT", "udp://10.0.0.1:53"),
            ("P_SERVICE_HOST", "10.0.0.1"),
            ("P_0_SERVICE_PORT", "5000"),
            ("P_SERVICE_PORT_HTTP_METRICS", "6000"),
            ("P_PORT_5000_TCP", "tcp://10.0.0.1:5000"),
            ("P_PORT_5000_TCP_ADDR", "10.0.0.1"),
            ("P_ADMIN_PORT_6000_SCTP_PORT", "6000"),
        ];
        let environment = environment.into_iter().map(|(name, value)| (name.into(), value.into()));
        assert_eq!(unknown("P_", &command, environment), ["P_PROT", "P_PEER_PORT"]);
    }

    #[test]
    fn a_url_is_a_service_link_only_in_the_variable_of_a_port() {
        assert!(is_service_link("P_ZOOKEEPER_PORT", "tcp://10.0.0.1:2181"));
        assert!(!is_service_link("P_ZOOKEEPER", "tcp://10.0.0.1:2181"));
        assert!(!is_service_link("P_PORT", "http://10.0.0.1:5000"));
    }

    #[test]
    fn whole_flags_are_replaced_by_their_variables() {
        let log = Variable { flag: "--log".to_owned(), name: "P_LOG".to_owned(), value: "x".into() };
        let message = Variables(vec![log]).attribute("--log: not --log-format… but (--log) or --log");
        assert_eq!(message, "P_LOG: not --log-format… but (P_LOG) or P_LOG");
    }
}
