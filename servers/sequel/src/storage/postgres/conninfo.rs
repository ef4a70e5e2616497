//! Parses a connection string together with libpq's variables, and rejects requirements that cannot be met.

use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, Host, SslMode};

const DEFAULT_PORT: u16 = 5_432;

const SCHEMES: &[&str] = &["postgres://", "postgresql://"];

const NO_TLS: &str = "and sequeld cannot encrypt its connections to PostgreSQL: connect by a Unix socket or \
    through a local TLS tunnel, and remove the setting";

/// A connection string, with what the variables add to it.
pub(super) struct Conninfo {
    pub(super) config: Config,
    /// `None` for the default host.
    pub(super) host: Option<Host>,
    pub(super) port: u16,
}

impl Conninfo {
    /// `variable` looks up the environment. No error contains a part of the text, which may be a password.
    pub(super) fn parse(text: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let text = &with_encoded_query(text);
        let mut config: Config = text.parse().map_err(|error| unreadable(text, &error))?;
        if let (None, Some(name)) = (config.get_dbname(), variable("PGDATABASE")) {
            config.dbname(name);
        }
        if let (None, Some(options)) = (config.get_options(), variable("PGOPTIONS")) {
            config.options(options);
        }
        let host = host(&config, &variable)?;
        // As in libpq, a Unix socket needs no encryption.
        let is_socket = matches!(host, Some(Host::Unix(_)));
        if let Some(demand) = demand(text, &config, is_socket, &variable) {
            return Err(format!("{demand} demands encryption, {NO_TLS}"));
        }
        if variable("PGREQUIREAUTH").is_some() {
            return Err("sequeld cannot enforce PGREQUIREAUTH: unset it".to_owned());
        }
        if variable("PGSERVICE").is_some() {
            return Err(
                "sequeld does not read the service of PGSERVICE, which may demand encryption: unset it"
                    .to_owned(),
            );
        }
        // The parser gives the default port to the host of a URL that has none.
        let port = match (
            config.get_ports().iter().skip(usize::from(lacks_port(text))).last(),
            variable("PGPORT"),
        ) {
            (Some(port), _) => *port,
            (None, Some(port)) => port.parse().map_err(|_| format!("PGPORT={port} is not a port"))?,
            (None, None) => DEFAULT_PORT,
        };
        Ok(Self { config, host, port })
    }
}

/// The parser treats any `@` in a URL as the end of the credentials, libpq only one before the path.
fn with_encoded_query(text: &str) -> String {
    let authority = SCHEMES.iter().find(|scheme| text.starts_with(**scheme)).map(|scheme| scheme.len());
    let query = authority.and_then(|start| {
        let path = start + text[start..].find(['/', '?'])?;
        // A `?` before the login's end is part of the password, unless a parameter follows it.
        let query = path + text[path..].find('?')?;
        text[query..].split('@').next()?.contains('=').then_some(query)
    });
    query.map_or_else(|| text.to_owned(), |at| format!("{}{}", &text[..at], text[at..].replace('@', "%40")))
}

/// Whether the text has this parameter, and not only a value that contains its name.
fn has_parameter(text: &str, name: &str) -> bool {
    text.match_indices(name).any(|(at, _)| {
        let is_first = text[..at].chars().next_back().is_none_or(|before| matches!(before, '?' | '&' | ' '));
        is_first && text[at + name.len()..].trim_start().starts_with('=')
    })
}

fn unreadable(text: &str, error: &tokio_postgres::Error) -> String {
    let reason = std::error::Error::source(error).map(ToString::to_string).unwrap_or_default();
    if ["verify-ca", "verify-full", "sslrootcert", "sslcert"].iter().any(|word| text.contains(word)) {
        format!("the address demands encryption, {NO_TLS}")
    } else if reason.starts_with("invalid value for option") {
        reason
    } else {
        "the address is malformed or has an unsupported parameter: write postgres://USER:PASSWORD@HOST:PORT/NAME, \
         with special characters percent-encoded"
            .to_owned()
    }
}

fn host(config: &Config, variable: &impl Fn(&str) -> Option<String>) -> Result<Option<Host>, String> {
    let named = |name: String| if name.starts_with('/') { Host::Unix(name.into()) } else { Host::Tcp(name) };
    let host = match (config.get_hostaddrs(), config.get_hosts()) {
        ([address], [] | [_]) => Some(Host::Tcp(address.to_string())),
        ([], [host]) => Some(host.clone()),
        ([], []) => variable("PGHOSTADDR").or_else(|| variable("PGHOST")).map(named),
        _ => return Err("the address names several hosts; give one".to_owned()),
    };
    let name = if let Some(Host::Tcp(name)) = &host { name.as_str() } else { "" };
    if name.contains(',') {
        return Err("PGHOST or PGHOSTADDR names several hosts; give one".to_owned());
    }
    // The rest of the password would be logged as the name of the host or of the database.
    if name.contains('@') || config.get_dbname().is_some_and(|name| name.contains('@') && name.contains('/'))
    {
        return Err("the user or the password contains @: write it as %40".to_owned());
    }
    Ok(host)
}

/// The setting that forbids a connection without encryption, if any. The text overrides a variable.
fn demand(
    text: &str,
    config: &Config,
    is_socket: bool,
    variable: &impl Fn(&str) -> Option<String>,
) -> Option<&'static str> {
    let permits = |name, values: &[&str]| variable(name).is_none_or(|value| values.contains(&value.as_str()));
    if config.get_channel_binding() == ChannelBinding::Require {
        return Some("channel_binding=require");
    }
    if !has_parameter(text, "channel_binding") && !permits("PGCHANNELBINDING", &["disable", "prefer"]) {
        return Some("PGCHANNELBINDING");
    }
    if !permits("PGGSSENCMODE", &["disable", "prefer"]) {
        return Some("PGGSSENCMODE");
    }
    if is_socket {
        return None;
    }
    if config.get_ssl_mode() == SslMode::Require {
        return Some("sslmode=require");
    }
    if has_parameter(text, "sslmode") {
        return None;
    }
    if variable("PGSSLMODE").is_some() {
        return (!permits("PGSSLMODE", &["disable", "allow", "prefer"])).then_some("PGSSLMODE");
    }
    if variable("PGSSLROOTCERT").is_some_and(|value| value == "system") {
        return Some("PGSSLROOTCERT=system");
    }
    (!permits("PGREQUIRESSL", &["0"])).then_some("PGREQUIRESSL")
}

/// Whether the text is a URL with a host that no port follows.
fn lacks_port(text: &str) -> bool {
    let Some(rest) = SCHEMES.iter().find_map(|scheme| text.strip_prefix(scheme)) else {
        return false;
    };
    let rest = rest.split_once('@').map_or(rest, |(_, rest)| rest);
    let host = rest.split(['/', '?']).next().unwrap_or_default();
    !host.is_empty() && (host.ends_with(']') || !host.contains(':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `variables` is a list such as `PGHOST=db PGPORT=1`.
    fn parse(text: &str, variables: &str) -> Result<String, String> {
        let variable = |name: &str| {
            variables.split(' ').find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
        };
        Conninfo::parse(text, variable).map(|found| format!("{:?} {}", found.host, found.port))
    }

    #[test]
    fn an_address_that_demands_encryption_is_refused() {
        for (text, variables) in [
            ("postgres://db/shop?sslmode=require", ""),
            ("postgres://db/shop?sslmode=verify-full", ""),
            ("host=db sslmode = require", "PGSSLMODE=disable"),
            ("postgres://db/shop?channel_binding=require", ""),
            ("postgres://db/shop", "PGSSLMODE=verify-ca"),
            ("postgres://db/shop", "PGCHANNELBINDING=require"),
            ("postgres://db/shop", "PGGSSENCMODE=require"),
            ("postgres://db/shop", "PGREQUIRESSL=1"),
            ("postgres://db/sslmode", "PGSSLMODE=require"),
            ("postgres://db/shop?%73slmode=require", ""),
        ] {
            let error = parse(text, variables).expect_err(text);
            assert!(error.contains("demands encryption"), "{text} {variables}: {error}");
        }
        for (text, variables) in [
            ("postgres://db/shop?sslmode=prefer", "PGSSLMODE=require"),
            ("postgres://db/shop", "PGSSLMODE=allow"),
            ("host=/run/postgresql sslmode=require", ""),
        ] {
            parse(text, variables).expect(text);
        }
    }

    #[test]
    fn variables_supply_what_the_text_leaves_out() {
        for (text, variables, expected) in [
            ("postgres:///shop", "", "None 5432"),
            ("postgres:///shop", "PGHOST=db PGPORT=7", "Some(Tcp(\"db\")) 7"),
            ("dbname=shop", "PGHOST=/run", "Some(Unix(\"/run\")) 5432"),
            ("postgres://ann:pw@own/shop", "PGHOST=db PGPORT=7", "Some(Tcp(\"own\")) 7"),
            ("postgres://own:5432/shop", "PGPORT=7", "Some(Tcp(\"own\")) 5432"),
            ("postgres://[::1]/shop?port=8", "PGPORT=7", "Some(Tcp(\"::1\")) 8"),
            ("postgres://db/shop?user=ann@corp&password=a@b", "", "Some(Tcp(\"db\")) 5432"),
            ("postgres://ann@db?password=a@b", "", "Some(Tcp(\"db\")) 5432"),
            ("host=db hostaddr=192.0.2.1", "", "Some(Tcp(\"192.0.2.1\")) 5432"),
        ] {
            assert_eq!(parse(text, variables).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn the_text_overrides_the_database_and_the_options_of_variables() {
        let variable = |name: &str| ["PGDATABASE", "PGOPTIONS"].contains(&name).then(|| name.to_owned());
        for (text, database, options) in
            [("postgres://db", "PGDATABASE", "PGOPTIONS"), ("postgres://db/shop?options=-e", "shop", "-e")]
        {
            let config = Conninfo::parse(text, variable).expect(text).config;
            assert_eq!((config.get_dbname(), config.get_options()), (Some(database), Some(options)));
        }
    }

    #[test]
    fn no_error_shows_a_part_of_the_password() {
        for text in
            ["postgres://ann:a@secret@db/shop", "host=db password=a secret=b", "host=db password=a secret"]
        {
            let error = parse(text, "").expect_err(text);
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
