//! ZooKeeper's sources of settings: `zoo.cfg`, `myid`, and the variables of its official image. They supply
//! only what keeperd's own settings leave unset.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use quorumkv_server::settings::SettingError;

use super::flags::Flags;
use super::properties::{self, Properties};
use super::takeover::Takeover;
use super::{ConfigError, demands, zoo_cfg};
use crate::core::ensemble::Servers;

/// The image's variables, and the corresponding keys of `zoo.cfg`.
const VARIABLES: [(&str, &str); 5] = [
    ("ZOO_DATA_DIR", "dataDir"),
    ("ZOO_TICK_TIME", "tickTime"),
    ("ZOO_MAX_CLIENT_CNXNS", "maxClientCnxns"),
    ("ZOO_STANDALONE_ENABLED", "standaloneEnabled"),
    ("ZOO_4LW_COMMANDS_WHITELIST", "4lw.commands.whitelist"),
];

/// ZooKeeper's tick if its file names none. Its sample file and its image have keeperd's default.
const DEFAULT_TICK_MS: &str = "3000";

/// The variables with JVM options. Later ones win, as in Java itself, `zkServer.sh` and Kafka's script.
const JVM_VARIABLES: [&str; 6] =
    ["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "KAFKA_OPTS", "SERVER_JVMFLAGS", "JVMFLAGS", "_JAVA_OPTIONS"];

/// The scripts beside `zoo.cfg` that set JVM options: those that `zkEnv.sh` runs, and Debian's.
const JVM_SCRIPTS: [&str; 3] = ["environment", "zookeeper-env.sh", "java.env"];

/// The server list in Confluent's image, whose variables are not supported.
const CONFLUENT_SERVERS: &str = "ZOOKEEPER_SERVERS";
const CONFLUENT_ID: &str = "ZOOKEEPER_SERVER_ID";

/// Environment variables and their values.
pub(super) type Environment = BTreeMap<String, String>;

/// The result of reading ZooKeeper's settings.
pub(super) struct ImportedSettings {
    /// Whether there is a `zoo.cfg`, or equivalent variables.
    pub(super) is_configured: bool,
    /// Whether ZooKeeper would open no plaintext port.
    pub(super) is_tls_only: bool,
    /// Whether ZooKeeper would open its secure port on all interfaces, and no flag names an address.
    pub(super) is_secure_everywhere: bool,
    /// The only scheme in which ZooKeeper would accept a login.
    pub(super) login_scheme: Option<&'static str>,
    pub(super) takeover: Takeover,
    /// A setting that keeperd cannot honour.
    pub(super) unmet: Option<ConfigError>,
    pub(super) warnings: Vec<String>,
}

/// The environment variables that concern ZooKeeper. Empty ones count as unset.
pub(super) fn environment() -> Environment {
    let variables = env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_str()?.trim().to_owned())));
    let concerns = |name: &str| {
        name.starts_with("ZOO_")
            || [CONFLUENT_SERVERS, CONFLUENT_ID].contains(&name)
            || JVM_VARIABLES.contains(&name)
    };
    variables.filter(|(name, value)| concerns(name) && !value.is_empty()).collect()
}

/// Whether a file that is not valid TOML is meant as a `zoo.cfg`. A mistake in a TOML file must stay an
/// error, so both the name and the keys have to be ZooKeeper's.
pub(super) fn is_zoo_cfg(path: &Path) -> bool {
    let is_typical = |key: &String| {
        key.starts_with("server.")
            || ["tickTime", "dataDir", "clientPort", "dynamicConfigFile"].contains(&&**key)
    };
    path.extension().is_some_and(|extension| extension == "cfg" || extension == "properties")
        && read(path).is_ok_and(|properties| properties.keys().any(is_typical))
}

/// The server list in Confluent's variables. Applications use the same name for their connect string, in
/// which each server has only one port.
fn confluent_list(environment: &Environment) -> Option<String> {
    let has_two_ports = |server: &str| {
        let after_ipv6 = server.rsplit_once(']').map_or(server, |(_, rest)| rest);
        after_ipv6.split(':').skip(1).take_while(|port| port.trim().parse::<u16>().is_ok()).count() >= 2
    };
    let list = environment.get(CONFLUENT_SERVERS)?;
    (environment.contains_key(CONFLUENT_ID) || list.split([';', ',', ' ']).any(has_two_ports))
        .then(|| list.clone())
}

/// Fills in the unset flags. As in the image, a `zoo.cfg` supersedes the variables for its keys.
pub(super) fn apply(
    file: Option<PathBuf>,
    mut environment: Environment,
    flags: &mut Flags,
) -> Result<ImportedSettings, ConfigError> {
    let folder = environment.remove("ZOO_CONF_DIR").map(|folder| zoo_cfg::path("ZOO_CONF_DIR", &folder));
    let in_folder = folder.transpose()?.map(|folder| folder.join("zoo.cfg"));
    let missing = in_folder.clone().filter(|in_folder| file.is_none() && !in_folder.exists());
    let (file, my_id) = (file.or(in_folder.filter(|_| missing.is_none())), environment.remove("ZOO_MY_ID"));
    let default_id = environment.contains_key("ZOO_SERVERS").then_some(1).filter(|_| file.is_none());
    let mut properties = match &file {
        Some(file) => read(file)?,
        None => take_variables(&mut environment)?,
    };
    let is_configured = !properties.is_empty();
    if let Some(dynamic) = properties.remove("dynamicConfigFile") {
        let dynamic = zoo_cfg::path("dynamicConfigFile", &dynamic)?;
        properties.extend(read(&dynamic)?.into_iter().filter(|(key, _)| key != "version"));
    }
    properties.extend(take_jvm_options(file.as_deref(), &mut environment)?);
    if file.is_none()
        && let Some(log_dir) = environment.remove("ZOO_DATA_LOG_DIR")
    {
        properties.entry("dataLogDir".to_owned()).or_insert(log_dir);
    }
    let takeover = Takeover::take(&mut properties)?;
    let own = flags.clone();
    let mut security = flags.common.security.clone();
    let has_secure_port = properties.keys().any(|key| key.ends_with("secureClientPort"));
    if flags.secure_port.is_some() || has_secure_port {
        super::keep_other_ports_plain(&mut security);
    }
    let login_scheme = demands::login_scheme(&properties);
    let data_dir = flags.data_dir.as_deref().or(takeover.data_dir.as_deref());
    // Invalid flags are reported later.
    let unmet = demands::check(&mut properties, &security.settings().unwrap_or_default(), data_dir).err();
    if file.is_some() && !properties.contains_key("zookeeper.tickTime") {
        properties.entry("tickTime".to_owned()).or_insert_with(|| DEFAULT_TICK_MS.to_owned());
    }
    let mut warnings = zoo_cfg::apply(&properties, flags)?;
    if let Some(missing) = missing.filter(|_| !is_configured) {
        warnings.push(format!("ZOO_CONF_DIR is ignored: {} does not exist", missing.display()));
    }
    warnings.extend(check_remaining(environment, flags)?);
    if flags.servers.is_some() && flags.id.is_none() {
        warnings.extend(fill_id(my_id.as_deref(), default_id, flags)?);
    }
    let has_plain_port = reconcile_with_list(&own, flags)?;
    let is_tls_only = own.secure_port.is_none() && flags.secure_port.is_some() && !has_plain_port;
    if is_tls_only {
        warnings.push(
            "secureClientPort is set without clientPort: the plaintext port is opened on loopback only"
                .to_owned(),
        );
    }
    let is_secure_everywhere = has_secure_port && own.common.host.is_none() && flags.secure_host.is_none();
    Ok(ImportedSettings {
        is_configured,
        is_tls_only,
        is_secure_everywhere,
        login_scheme,
        takeover,
        unmet,
        warnings,
    })
}

/// Checks the variables that were not read, and returns a warning that names them.
fn check_remaining(environment: Environment, flags: &Flags) -> Result<Option<String>, ConfigError> {
    if let Some(value) = confluent_list(&environment).filter(|_| flags.servers.is_none()) {
        // Otherwise each server of that list would run standalone.
        let expected = "unset: write the list as ZOO_SERVERS or --servers";
        return Err(ConfigError::Value { name: CONFLUENT_SERVERS.to_owned(), value, expected });
    }
    let names: Vec<_> = environment.into_keys().collect();
    Ok((!names.is_empty()).then(|| format!("these ZooKeeper variables are ignored: {}", names.join(", "))))
}

/// Takes the id from the file `myid`, or else from `ZOO_MY_ID`. Returns a warning if the two differ.
fn fill_id(
    my_id: Option<&str>,
    default: Option<u64>,
    flags: &mut Flags,
) -> Result<Option<String>, ConfigError> {
    let given = my_id.map(|text| id("ZOO_MY_ID", text)).transpose()?;
    let stored = flags.data_dir.as_deref().map(stored_id).transpose()?.flatten();
    flags.id = stored.or(given).or(default);
    let is_overridden = given.is_some() && given != flags.id;
    Ok(is_overridden
        .then(|| "ZOO_MY_ID is ignored: the file myid in the data directory overrides it".to_owned()))
}

/// Compares `clientPort` and `clientPortAddress` with this server's entry in the list, as ZooKeeper does.
/// keeperd's `own` settings override both. Returns whether any of them names a plaintext port.
fn reconcile_with_list(own: &Flags, flags: &mut Flags) -> Result<bool, ConfigError> {
    let servers = flags.servers.as_deref().map(str::parse::<Servers>).transpose()?;
    let Some(entry) = servers.as_ref().zip(flags.id).and_then(|(servers, id)| servers.get(id)) else {
        return Ok(flags.common.port.is_some());
    };
    if let (None, Some(port), Some(listed)) = (own.common.port, flags.common.port, entry.client_port)
        && port != listed
        && own.servers.is_none()
    {
        let expected = "the port after the ; of this server's entry, or unset";
        return Err(ConfigError::Value { name: "clientPort".to_owned(), value: port.to_string(), expected });
    }
    let is_wildcard = |host: &String| host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    if own.common.host.is_none()
        && entry.client_host.is_some()
        && flags.common.host.as_ref().is_some_and(is_wildcard)
    {
        flags.common.host = None;
    }
    Ok(flags.common.port.or(entry.client_port).is_some())
}

fn read(path: &Path) -> Result<Properties, SettingError> {
    let bytes = fs::read(path).map_err(|source| SettingError::Read { path: path.to_owned(), source })?;
    // Java reads these files as Latin-1, so comments need not be UTF-8.
    Ok(properties::parse(&String::from_utf8_lossy(&bytes)))
}

/// Removes the [`JVM_VARIABLES`], and returns the system properties that they and the scripts give to
/// ZooKeeper.
fn take_jvm_options(file: Option<&Path>, environment: &mut Environment) -> Result<Properties, SettingError> {
    let (scripts, mut properties) =
        (file.map(read_scripts).transpose()?.unwrap_or_default(), Properties::new());
    for options in JVM_VARIABLES.iter().filter_map(|name| environment.remove(*name)).chain(scripts) {
        let words = options.split(|it: char| it.is_whitespace() || it == '"' || it == '\'');
        let defined = words.filter_map(|word| word.split_once("-D")?.1.split_once('='));
        let own = defined.filter(|(key, _)| {
            key.starts_with("zookeeper.")
                || key.starts_with("znode.container.")
                || ["jute.maxbuffer", "readonlymode.enabled", "java.security.auth.login.config"].contains(key)
        });
        properties.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }
    Ok(properties)
}

/// The lines of the [`JVM_SCRIPTS`] beside a `zoo.cfg`, without comments and the options of zkCli.
fn read_scripts(zoo_cfg: &Path) -> Result<Vec<String>, SettingError> {
    let mut lines = Vec::new();
    for path in JVM_SCRIPTS.map(|name| zoo_cfg.with_file_name(name)).into_iter().filter(|it| it.is_file()) {
        let bytes = fs::read(&path).map_err(|source| SettingError::Read { path, source })?;
        let text = String::from_utf8_lossy(&bytes);
        let concerns_server = |line: &&str| {
            let line = line.trim_start().trim_start_matches("export ");
            !line.starts_with('#') && !line.starts_with("CLIENT_JVMFLAGS=")
        };
        lines.extend(text.lines().filter(concerns_server).map(str::to_owned));
    }
    Ok(lines)
}

/// Removes the supported variables, and returns the `zoo.cfg` that the image would generate.
fn take_variables(environment: &mut Environment) -> Result<Properties, ConfigError> {
    let take = |(name, key): &(&str, &str)| Some(((*key).to_owned(), environment.remove(*name)?));
    let mut properties: Properties = VARIABLES.iter().filter_map(take).collect();
    for name in ["ZOO_SERVERS", "ZOO_CFG_EXTRA"] {
        let lines = environment.remove(name).unwrap_or_default();
        let has_server = lines.split_whitespace().any(|line| line.starts_with("server."));
        for line in lines.split_whitespace() {
            if name == "ZOO_SERVERS" && !(has_server && line.contains('=')) {
                let expected = "a list such as server.1=host:2888:3888;2181";
                return Err(ConfigError::Value { name: name.to_owned(), value: line.to_owned(), expected });
            }
            properties.extend(properties::parse(line));
        }
    }
    Ok(properties)
}

/// The id in the file `myid`, if the data directory has one.
fn stored_id(data_dir: &Path) -> Result<Option<u64>, ConfigError> {
    let path = data_dir.join("myid");
    match fs::read_to_string(&path) {
        Ok(text) => id(&path.display().to_string(), text.lines().next().unwrap_or_default()).map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(ConfigError::MyId { path, source }),
    }
}

fn id(name: &str, text: &str) -> Result<u64, ConfigError> {
    let expected = "a server id";
    text.trim_start_matches('\u{feff}').trim().parse().map_err(|_| ConfigError::Value {
        name: name.to_owned(),
        value: text.to_owned(),
        expected,
    })
}
