// The parts of unrestorable.rs that still compile, and that no later release pins.

fields!(keeper::config::flags::Flags { host: Option<String>, port: Option<u16>, insecure: Option<bool>,
    admin_port: Option<u16>, max_connections: Option<usize>, log: Option<String>,
    log_format: Option<keeper::process::LogFormat>, config: Option<PathBuf>, tls_cert: Option<PathBuf>,
    tls_key: Option<PathBuf>, tls_client_ca: Option<PathBuf>; .. });
constant!(keeper::core::Input::StoodDown, keeper::core::Input);
constant!(keeper::core::Input::LaneLost, keeper::core::Input);
function!(keeper::core::Input::Welcomed, const fn(a: protocol::Epoch, b: u32) -> keeper::core::Input);
function!(keeper::core::Input::Told, const fn(a: keeper::core::Tell) -> keeper::core::Input);
function!(keeper::core::Input::Asked, const fn(a: u32, b: keeper::core::Ask) -> keeper::core::Input);
function!(keeper::core::Input::Rearranging, const fn(a: bool) -> keeper::core::Input);
