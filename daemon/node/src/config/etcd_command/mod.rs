//! etcd's flags, variables and configuration file, translated to the settings of a node
//! (docs/reference/etcd-command-line.md).
//!
//! | Module | Job |
//! |---|---|
//! | `table` | every flag, with its type and its class |
//! | `syntax`, `urls`, `given`, `yaml`, `file` | reading values, arguments, variables and the file |
//! | `member`, `clients`, `tls`, `tokens`, `tuning` | what the flags mean here |
//! | `root` | the variables that ask for logins |
//! | `peer_urls` | the member's URLs once it has data |

mod clients;
mod error;
mod file;
#[cfg(test)]
mod fuzz;
mod given;
mod member;
pub(crate) mod peer_urls;
mod root;
mod syntax;
mod table;
#[cfg(test)]
mod tests;
mod tls;
mod tokens;
mod tuning;
mod urls;
mod yaml;

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use quorumkv_secure::{FileError, Mode, PortPolicy, Security, Settings, read_text};
use quorumkv_server::{COMMIT, VERSION};

use self::error::{CommandError, ensure, invalid};
use self::given::{Given, Variables};
use self::member::{Machine, Member, OWN_DIR};
pub(crate) use self::root::ALLOW_OPEN;
use self::table::{Class, GROUPS};
use self::tls::Side;
use super::{Config, Endpoint, EtcdMode, Socket, etcd, peers};

/// The summary of the command.
pub(crate) const ABOUT: &str =
    "Run a node in etcd's place, with etcd's flags, ETCD_ variables and configuration file";

const UNBOUND_SOURCE: &str = "SetMemberLocalAddr has no effect in kvd: the peer certificate has to name the source \
    address that the routes choose, unless all members have --peer-skip-client-san-verification";

/// What a command line asks for.
#[derive(Debug)]
pub(crate) enum Invocation {
    /// The help, or the version.
    Print(String),
    Run(Box<Launch>),
}

/// A node, and what has to happen before it starts.
#[derive(Debug)]
pub(crate) struct Launch {
    pub(crate) config: Config,
    pub(crate) log_outputs: Vec<String>,
    pub(crate) warnings: Vec<String>,
    /// The hosts that self-signed certificates name.
    pub(crate) hosts: Vec<String>,
    pub(crate) self_signed_years: u16,
}

/// Reads the settings with etcd's precedence. It writes no file.
pub(crate) fn parse(arguments: &[String], variables: &Variables) -> Result<Invocation, CommandError> {
    let Some(mut given) = Given::from_arguments(arguments)? else { return Ok(Invocation::Print(help())) };
    let variable = |name: &str| variables.get(name).map(String::as_str).filter(|value| !value.is_empty());
    if given.is_on("version") {
        let api = variable("KVD_ETCD_VERSION").unwrap_or(etcd::VERSION);
        // Scripts search for "Version", so only etcd's line has that word.
        let text = format!("etcd Version: {api}\nGit SHA: {COMMIT}\nServer: kvd {VERSION} (quorumkv)\n");
        return Ok(Invocation::Print(text));
    }
    let mut warnings = Vec::new();
    if let Some(path) = given.text("config-file").or(variable("ETCD_CONFIG_FILE")).map(PathBuf::from) {
        let is_given =
            |flag: &str| given.text(flag).or(variable(&given::variable_of("ETCD", flag))).is_some();
        let unread =
            table::flags().map(|(flag, _)| flag).filter(|flag| *flag != "config-file" && is_given(flag));
        warnings.extend(listing("as in etcd, --config-file replaces these flags and variables", unread));
        let file = file::parse(&read_text(&path)?).map_err(|problem| FileError { path, problem })?;
        check_replaced(&given, variables, &file)?;
        given = file;
    } else {
        given.add_variables(variables)?;
        let is_known =
            given.text("listen-client-urls").is_none() || given.text("advertise-client-urls").is_some();
        ensure(is_known, "advertise-client-urls", "it is required with --listen-client-urls")?;
    }
    let mut launch = translate(
        &given,
        variables,
        Machine { exists: Path::exists, resolve: peers::resolve, recall: peer_urls::recall },
    )?;
    launch.warnings.extend(warnings);
    Ok(Invocation::Run(Box::new(launch)))
}

/// Refuses a restriction among the flags or variables that a configuration file would drop.
fn check_replaced(flags: &Given, variables: &Variables, file: &Given) -> Result<(), CommandError> {
    let mut environment = Given::default();
    for (flag, kind) in table::flags() {
        // As in etcd, a malformed variable is no error beside a file.
        let _ =
            variables.get(&given::variable_of("ETCD", flag)).map(|value| environment.set(flag, kind, value));
    }
    for side in [Side::Client, Side::Peer] {
        let required = side.flag("client-cert-auth");
        for given in [flags, &environment] {
            let problem =
                "--config-file replaces all flags and variables: move this restriction into the file";
            let authority = side.flag("trusted-ca-file");
            let flag = if given.is_on(&required) { &required } else { &authority };
            ensure(!side.requires_certificate(given) || side.requires_certificate(file), flag, problem)?;
            for flag in side.demands(given).filter(|flag| *flag != required) {
                let kept = file.items(&flag);
                ensure(
                    !kept.is_empty() && kept.iter().all(|it| given.items(&flag).contains(it)),
                    &flag,
                    problem,
                )?;
            }
        }
    }
    Ok(())
}

fn translate(given: &Given, variables: &Variables, machine: Machine) -> Result<Launch, CommandError> {
    let endpoints = clients::endpoints(given)?;
    let client_urls = clients::advertised(given, &endpoints[0])?;
    let mut member = Member::new(given, machine, &client_urls)?;
    let mut warnings = classify(given, member.has_data)?;
    warnings.extend(plain_ports(given, &member, &endpoints)?);
    let binds_source =
        |gate: &String| gate.strip_prefix("SetMemberLocalAddr=").and_then(syntax::switch) == Some(true);
    warnings.extend(given.list("feature-gates").iter().any(binds_source).then(|| UNBOUND_SOURCE.to_owned()));
    if given.path("data-dir").is_none() {
        // In a container, the default is outside of every volume.
        warnings.push(format!("no --data-dir is given: using {}", member.dir.display()));
    }
    tls::ciphers(given)?;
    let is_shared = member
        .port
        .sockets
        .iter()
        .any(|(socket, _)| endpoints.iter().any(|it| it.address.collides_with(socket)));
    ensure(!is_shared, "listen-peer-urls", "it needs a port that no client or metrics URL has")?;
    let self_signed_years = given.number("self-signed-cert-validity", u16::MAX).unwrap_or(1).max(1);
    let advertised = client_urls.iter().chain([&member.url]).map(|url| url.address.host().to_owned());
    let hosts = advertised
        .chain(endpoints.iter().filter_map(|it| Some(it.address.tcp()?.ip().to_string())))
        .collect();

    let mut flags = tuning::flags(given, variables)?;
    let root_password = root::password(variables)?;
    let is_open = is_open(&member, &endpoints) && root_password.is_none();
    if !is_open && flags.console_port != Some(0) {
        let problem = "the console would evade the restrictions of the client port".to_owned();
        return Err(CommandError::Variable { variable: "KVD_CONSOLE_PORT".to_owned(), problem });
    }
    // The listeners come from `EtcdMode`, which also has what kvd's flags cannot express.
    flags.common.host = member.port.sockets[0].0.tcp().map(|address| address.ip().to_string());
    (flags.common.port, flags.etcd_listen) = (Some(2380), Some("2379".to_owned().into()));
    flags.advertise = Some(member.url.address.to_string());
    flags.data_dir = Some(member.dir.join(OWN_DIR));
    flags.cluster_size = Some(member.peers.addresses.len());
    let mut config = Config::from_flags(flags)?;
    if let Some(etcd) = &mut config.etcd {
        etcd.advertise = client_urls[0].to_string();
        etcd.max_learners = given.number("max-learners", 0).unwrap_or(etcd.max_learners);
        etcd.settings = tuning::settings(given);
    }

    warnings.extend(secure_peers(given, &mut member, &mut config.common.security, is_open)?);
    let has_tls = endpoints.iter().any(|endpoint| endpoint.tls != Mode::Off);
    let security = has_tls.then(|| Side::Client.security(given, &member.dir, Settings::default()));
    config.etcd_mode = Some(EtcdMode {
        client_security: security.transpose()?.unwrap_or_default(),
        has_certificate_logins: given.is_on("client-cert-auth"),
        root_password,
        endpoints,
        peer_port: member.port,
        compaction: tuning::compaction(given)?,
    });
    config.peers = Some(member.peers);
    let log_outputs =
        given.list(if given.text("log-outputs").is_some() { "log-outputs" } else { "log-output" });
    Ok(Launch { config, log_outputs, warnings, hosts, self_signed_years })
}

/// Sets the security of the peer port, and that with which the member dials. Returns a warning if it cannot
/// dial `https`.
fn secure_peers(
    given: &Given,
    member: &mut Member,
    security: &mut Security,
    is_open: bool,
) -> Result<Option<String>, CommandError> {
    let base = security.settings().clone();
    if member.port.has_tls() {
        *security = Side::Peer.security(given, &member.dir, base)?;
        member.port.dialing = security.clone();
        return Ok(None);
    }
    let policy = PortPolicy { is_for_nodes: true, ..PortPolicy::default() };
    if !is_open {
        *security = Security::with_policy(base, policy);
    }
    let (dialing, warning) = match Side::dialing(given, &member.dir) {
        Ok(dialing) => (dialing, None),
        // Without any authority, every attempt at TLS fails.
        Err(error) => (
            Security::new(Settings { tls: Mode::Require, ..Settings::default() }),
            Some(format!("this member cannot connect to https peers: {error}")),
        ),
    };
    member.port.dialing = dialing;
    Ok(warning)
}

/// Whether the peer port may serve kvd's own clients. Its addresses must have a plain client URL too, and be on
/// loopback: beyond that, a firewall may treat the two ports differently.
fn is_open(member: &Member, endpoints: &[Endpoint]) -> bool {
    let has_plain_url = |peer: IpAddr| {
        let plain = endpoints.iter().filter(|it| !it.is_for_probes && it.tls != Mode::Require);
        plain.filter_map(|it| it.address.tcp()).any(|it| it.ip() == peer || it.ip().is_unspecified())
    };
    member.port.sockets.iter().all(|(socket, is_tls)| {
        !is_tls && socket.tcp().is_some_and(|peer| peer.ip().is_loopback() && has_plain_url(peer.ip()))
    })
}

/// Refuses what kvd cannot do, and names what has no effect.
fn classify(given: &Given, has_data: bool) -> Result<Vec<String>, CommandError> {
    let mut without_effect = Vec::new();
    for group in GROUPS {
        for (flag, value) in group.flags.iter().filter_map(|(flag, _)| Some((*flag, given.text(flag)?))) {
            match group.class {
                Class::Honoured => {}
                Class::Refused if value == "off" || syntax::switch(value) == Some(false) => {}
                Class::WithoutEffect => without_effect.push(flag),
                Class::RefusedWithoutData if has_data => without_effect.push(flag),
                Class::Refused | Class::RefusedWithoutData => return Err(invalid(flag, group.note)),
            }
        }
    }
    let unknown =
        listing("ignoring settings that etcd does not have", given.unknown.iter().map(String::as_str));
    Ok(listing("these settings of etcd have no effect in kvd", without_effect)
        .into_iter()
        .chain(unknown)
        .collect())
}

/// As in etcd, the rules for certificates apply only to `https`. One that would apply nowhere is refused.
fn plain_ports(given: &Given, member: &Member, endpoints: &[Endpoint]) -> Result<Vec<String>, CommandError> {
    let clients = || endpoints.iter().filter(|it| !it.is_for_probes);
    // On the way to https or back, a member has the flags for it while it listens on http.
    let is_changing = Side::Peer.has_identity(given)
        && (member.has_data || member.port.first_members.iter().flatten().any(|url| url.is_tls));
    for (side, has_tls) in [
        (Side::Client, clients().any(|it| it.tls != Mode::Off)),
        (Side::Peer, member.port.has_tls() || is_changing),
    ] {
        if let Some(flag) = side.demands(given).next().filter(|_| !has_tls) {
            let urls = format!("--listen-{}-urls", side.name());
            return Err(invalid(&flag, format!("it keeps nobody out: use https in {urls}, or leave it out")));
        }
    }
    let of_clients = clients().filter(|it| it.tls != Mode::Require).map(|it| (Side::Client, &it.address));
    let of_peers =
        member.port.sockets.iter().filter(|(_, is_tls)| !is_tls).map(|(socket, _)| (Side::Peer, socket));
    let warning = |(side, address): (Side, &Socket)| {
        let scheme = if address.tcp().is_some() { "http" } else { "unix" };
        format!("{scheme}://{address} admits any {} without a certificate: use {scheme}s", side.name())
    };
    Ok(of_peers.chain(of_clients).filter(|(side, _)| side.requires_certificate(given)).map(warning).collect())
}

fn listing<'a>(heading: &str, names: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let names = Vec::from_iter(names);
    (!names.is_empty()).then(|| format!("{heading}: {}", names.join(", ")))
}

fn help() -> String {
    let mut text = format!(
        "{ABOUT}\n\nUsage: kvd etcd [FLAGS], or this program under the name etcd\n\n\
         The flags have etcd's meanings and defaults. ETCD_DATA_DIR is the variable for --data-dir.\n"
    );
    for group in GROUPS {
        text += &format!("\n[{}] {}\n", group.class.label(), group.note);
        text.extend(group.flags.iter().map(|(flag, kind)| format!("  --{flag}=<{}>\n", kind.expected())));
    }
    text += "\nThese variables of kvd apply too (see `kvd --help`):\n";
    text.extend(tuning::OWN_FLAGS.map(|flag| format!("  {}\n", given::variable_of("KVD", flag))));
    text
}
