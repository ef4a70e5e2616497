//! The settings of the core.

use bytes::Bytes;
use quorumkv_protocol::NodeId;

use super::forwarding::SELF;

/// The settings of a keeper.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent switches")]
pub struct Settings {
    /// The slot of this server, which determines the highest byte of its session ids.
    pub server: u8,
    /// ZooKeeper's tick, the unit of session timeouts, in milliseconds.
    pub tick_ms: u32,
    /// The minimum session timeout, in milliseconds; two ticks in ZooKeeper.
    pub min_session_ms: i32,
    /// The maximum session timeout, in milliseconds; twenty ticks in ZooKeeper.
    pub max_session_ms: i32,
    /// `user:digest` of the super user, who bypasses ACLs.
    pub super_digest: Option<String>,
    /// Whether clients can use TLS. If not, ZooKeeper rejects the `x509` scheme.
    pub x509_enabled: bool,
    /// Whether clients can log in with SASL. If not, ZooKeeper rejects the `sasl` scheme.
    pub sasl_enabled: bool,
    /// Whether requests are refused until the client has logged in.
    pub is_login_required: bool,
    /// The only scheme in which a login counts for that; `None` for any.
    pub login_scheme: Option<&'static str>,
    /// Whether refusals, and changes of ACLs and members, are reported as notices.
    pub is_audited: bool,
    /// The interval between checks for empty containers and expired TTL znodes, in milliseconds.
    pub reap_ms: u64,
    /// The maximum number of outstanding requests per connection, at which reading from it pauses.
    pub outstanding: usize,
    /// The server list that applies until a reconfiguration; `None` if this server was started without one.
    pub configuration: Option<Bytes>,
    /// Whether the super user may change the membership.
    pub reconfig_enabled: bool,
    /// Whether read-only clients are served while there is no leader.
    pub read_only_mode: bool,
    /// The identity of this server among the members of its ensemble.
    pub node: NodeId,
    /// Whether this server has yet to see its ensemble serve. If it is elected by fewer voters than a write
    /// needs to reach a majority of the list, it then waits for more.
    pub awaits_formation: bool,
}

impl Settings {
    /// ZooKeeper's settings with this tick.
    ///
    /// # Panics
    /// If twenty ticks do not fit into 31 bits.
    #[must_use]
    pub fn with_tick(tick_ms: u32) -> Self {
        let ticks = |count: u32| i32::try_from(tick_ms * count).expect("a tick is shorter than a day");
        Self {
            server: 0,
            tick_ms,
            min_session_ms: ticks(2),
            max_session_ms: ticks(20),
            super_digest: None,
            x509_enabled: false,
            sasl_enabled: false,
            is_login_required: false,
            login_scheme: None,
            is_audited: false,
            reap_ms: 60_000,
            outstanding: 1000,
            configuration: None,
            reconfig_enabled: false,
            read_only_mode: false,
            node: SELF,
            awaits_formation: false,
        }
    }
}
