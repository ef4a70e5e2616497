//! Finds out who a client of the native port is: by SCRAM, by its certificate, or not at all.

use quorumkv_links::greeting::{Denial, Greeting};
use quorumkv_protocol::ErrorCode;
use quorumkv_protocol::client::Failure;
use quorumkv_protocol::hello::Role;
use quorumkv_protocol::login::{Credentials, ScramMessage};
use quorumkv_secure::scram::{ClientFirst, Hash, ScramError, Server};
use quorumkv_secure::{Caller, Login, LoginError, Mode};

use crate::shared::{Node, Principal, users_unknown};

const LOGIN_REQUIRED: &str =
    "this node requires a login: give kvctl --secure DIR, or --user and --secret-file";

const UNBOUND: &str = "a login over TLS has to be bound to its connection by tls-exporter: connect without a proxy that adds TLS";

/// Authenticates a client.
pub(super) async fn authenticate(node: &Node, greeting: &mut Greeting) -> Result<Principal, Denial> {
    if let Some(Credentials::Scram { first }) = greeting.credentials()?
        && node.users.has_logins().await
    {
        return scram(node, greeting, &first).await;
    }
    let mode = node.users.login_mode();
    // On etcd's peer port, a certificate only admits a connection.
    let caller = if node.security.policy().is_some() { &Caller::Anonymous } else { &greeting.caller };
    match (caller, mode) {
        (Caller::Anonymous | Caller::Unlisted(_), Mode::Require)
            if !is_node_without_login(node, greeting.role()) =>
        {
            return Err(Denial::NotPermitted(caller.why_no_user().unwrap_or(LOGIN_REQUIRED).to_owned()));
        }
        (Caller::Node(_) | Caller::Anonymous | Caller::Unlisted(_), _) | (Caller::User(_), Mode::Off) => {}
        (Caller::User(certificate), Mode::Allow | Mode::Require) => {
            if let Some(reason) = caller.why_no_user() {
                return Err(Denial::NotPermitted(reason.to_owned()));
            }
            let login = Login {
                user: certificate.common_name(),
                address: greeting.address,
                mechanism: "certificate",
            };
            node.security.conclude_login(login, true).await.map_err(refused)?;
            // A node that cannot know the users still tells its status, and fails all else as `not_ready`.
            if !node.security.is_admin(certificate.common_name()) {
                let _ = node.users.refresh_access().await;
            }
        }
    }
    Ok(node.users.principal_of(caller))
}

/// Whether a client calls itself a node, on a port where that is all a node can do. Such a port admits anybody as a
/// member anyway. The name keeps kvctl and the client library from what only nodes need.
pub(super) fn is_node_without_login(node: &Node, role: &Role) -> bool {
    node.users.admits_nodes_without_login() && calls_itself_node(role)
}

/// Whether a client has the name under which nodes ask each other, for example to rejoin. It proves nothing.
pub(super) fn calls_itself_node(role: &Role) -> bool {
    matches!(role, Role::Client { name } if name.split([' ', '\'', ',']).next() == Some("kvd"))
}

/// Runs SCRAM-SHA-256. An unknown name gets a challenge too, so that the exchange does not tell who exists.
async fn scram(node: &Node, greeting: &mut Greeting, first: &ScramMessage) -> Result<Principal, Denial> {
    let malformed = |error: ScramError| Denial::Refused(ErrorCode::Malformed, error.to_string());
    let first = ClientFirst::parse(first.as_bytes()).map_err(malformed)?;
    if greeting.is_tls && !first.is_bound() {
        return Err(Denial::NotPermitted(UNBOUND.to_owned()));
    }
    let user = first.user().to_owned();
    let unavailable = |failure: Failure| Denial::Refused(failure.code, failure.message);
    let known = node.users.credential(&user).await.map_err(unavailable)?;
    // The majority may have another password, and a client gives up on one that is called wrong.
    let may_be_stale = node.availability.is_cut_off() && !node.security.is_admin(&user);
    let (verifier, principal) = known.map(|known| (known.verifier, known.principal)).unzip();
    let verifier = verifier.unwrap_or_else(|| node.security.mock_verifier(&user, Hash::Sha256));
    let (server, challenge) = Server::begin(first, verifier, greeting.binding.as_ref())
        .map_err(|error| Denial::NotPermitted(error.to_string()))?;
    // Not every client normalises, so a password of the file counts in both forms.
    let server = server.accepting(node.security.users().normalised_verifier(&user).cloned());
    let signature = server.finish(greeting.challenge(challenge).await?.as_bytes());
    let login = Login { user: &user, address: greeting.address, mechanism: "SCRAM-SHA-256" };
    match node.security.conclude_login(login, signature.is_ok()).await {
        Err(LoginError::Wrong) if may_be_stale => return Err(unavailable(users_unknown())),
        verdict => verdict.map_err(refused)?,
    }
    let principal = principal.ok_or_else(|| refused(LoginError::Wrong))?;
    greeting.sign(signature.map_err(malformed)?).await?;
    Ok(principal)
}

/// The refusal of a login, which was logged and audited when it was concluded.
fn refused(error: LoginError) -> Denial {
    let code = match error {
        LoginError::Wrong => ErrorCode::NotPermitted,
        LoginError::Throttled => ErrorCode::Overloaded,
    };
    Denial::Refused(code, error.to_string())
}
