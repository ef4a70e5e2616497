//! etcd's configuration file, in YAML or JSON.

use super::given::Given;
use super::syntax::{self, Kind};
use super::table;
use super::yaml::{self, Node};

/// The keys whose values are mappings of further settings.
const SECTIONS: [&str; 4] =
    ["client-transport-security", "peer-transport-security", "socket-options", "discovery-config"];

/// The settings in the text of a file, or what is wrong with it.
pub(super) fn parse(text: &str) -> Result<Given, String> {
    let mut given = Given::default();
    let entries = |node, problem: &str| match node {
        Node::Mapping(entries) => Ok(entries),
        Node::Text(text) if text.is_empty() => Ok([].into()),
        _ => Err(problem.to_owned()),
    };
    for (key, node) in entries(yaml::parse(text)?, "it must be YAML with lines such as `name: a`, or JSON")? {
        let key = key.to_ascii_lowercase();
        if SECTIONS.contains(&&*key) {
            for (inner, node) in entries(node, &format!("{key} must be a mapping"))? {
                add(&mut given, &format!("{key}.{}", inner.to_ascii_lowercase()), node)?;
            }
        } else {
            add(&mut given, &key, node)?;
        }
    }
    Ok(given)
}

fn add(given: &mut Given, key: &str, node: Node) -> Result<(), String> {
    if matches!(&node, Node::Text(text) if text.is_empty()) {
        return Ok(());
    }
    let Some((name, kind)) = table::find(&flag_of(key)) else {
        // Like etcd, kvd could overlook a misplaced restriction, and open the port.
        let restricts =
            ["ca-file", "cert-auth", "allowed-", "crl-file"].iter().any(|part| key.contains(part));
        if restricts && !matches!(&node, Node::Text(text) if text == "false") {
            return Err(format!(
                "{key}: etcd has no such key, so this restriction would be ignored: correct its name"
            ));
        }
        given.unknown.push(key.to_owned());
        return Ok(());
    };
    let text = |node| match node {
        Node::Text(text) => Ok(text),
        Node::List(_) => Err("it has a list inside a list".to_owned()),
        Node::Mapping(_) => Err("this setting has no keys of its own".to_owned()),
    };
    match node {
        Node::List(items) => items
            .into_iter()
            .map(text)
            .collect::<Result<_, _>>()
            .and_then(|items| given.set_list(name, kind, items)),
        // These keys take a list, so a comma in their value is part of one name.
        node if key.contains(".allowed-") => {
            text(node).and_then(|item| given.set_list(name, kind, vec![item]))
        }
        node => text(node).and_then(|value| given.set(name, kind, &as_flag(kind, value))),
    }
    .map_err(|problem| format!("{key}: {problem}"))
}

fn flag_of(key: &str) -> String {
    match key.split_once('.') {
        Some(("client-transport-security", key)) if key.starts_with("allowed-") => {
            format!("client-cert-{key}")
        }
        Some(("client-transport-security", "crl-file")) => "client-crl-file".to_owned(),
        Some(("client-transport-security", key)) => key.to_owned(),
        Some(("peer-transport-security", key)) if key.starts_with("allowed-") => format!("peer-cert-{key}"),
        Some(("peer-transport-security", key)) => format!("peer-{key}"),
        Some(("socket-options", key)) => format!("socket-{key}"),
        Some(("discovery-config", key)) => format!("discovery-{}", key.trim_start_matches("discovery-")),
        _ => key.replace("catch-up", "catchup"),
    }
}

/// etcd reads the booleans of YAML 1.1, numbers with exponents, and durations in nanoseconds.
fn as_flag(kind: Kind, value: String) -> String {
    match (kind, value.to_ascii_lowercase().as_str()) {
        (Kind::Switch, "yes" | "y" | "on") => "true".to_owned(),
        (Kind::Switch, "no" | "n" | "off") => "false".to_owned(),
        (Kind::Time, text) => syntax::integer(text).map_or(value, |nanoseconds| format!("{nanoseconds}ns")),
        (Kind::Count | Kind::Integer, text) if !kind.accepts(text) => {
            text.parse::<f64>().map_or(value, |number| number.to_string())
        }
        _ => value,
    }
}
