//! A user who has logged in, and what that user's password is checked against.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorumkv_mutants::mutant;
use quorumkv_protocol::access::{AccessTable, Actor, RowKey, Stamp};
use quorumkv_secure::scram::{Bcrypt, Hash, Verifier};
use quorumkv_secure::{Secret, Security, Users};

use super::Origin;
use super::token::{self, Presented, Token};
use crate::jwt::JwtClaims;
use crate::port::TokenScheme;
use crate::status::Status;
use crate::store::{Accounts, CurrentRights};

const KEYLESS_SERVICES: [&str; 4] =
    ["/etcdserverpb.Auth/", "/etcdserverpb.Cluster/", "/etcdserverpb.Lease/", "/etcdserverpb.Maintenance/"];

/// A name that was proved. The proof of a token lasts only as long as the user's password.
#[derive(Debug)]
pub(crate) struct User {
    name: String,
    /// `None` for a certificate.
    token: Option<(Presented, Proof)>,
    /// When the token was issued, or last accepted by this node, in seconds since 1970.
    last_use: AtomicU64,
    known: Mutex<Option<Known>>,
}

/// What a token says.
#[derive(Debug)]
enum Proof {
    /// Its signature depends on the table, so it is verified with each.
    Simple(Token),
    /// Its signature was verified once. The stamp ties its open streams to the password of that time.
    Jwt(JwtClaims, Stamp),
}

/// Rights, and what they follow from. Comparing the addresses of those is all that most calls cost.
#[derive(Debug)]
struct Known {
    table: Weak<AccessTable>,
    file: Weak<Users>,
    current: CurrentRights,
    /// See [`auth_revision`]. Only a JSON web token needs it, and the version of its user's row.
    revision: u64,
    user_revision: u64,
}

/// The data against which a user's login is checked.
pub(crate) struct Credential {
    pub(crate) verifier: Verifier,
    /// The secret that signs tokens. It is equal on all nodes, and different for each password.
    pub(crate) fingerprint: Secret,
}

impl Credential {
    /// The file of users wins over the state, from which a name of `--admins` never has a password.
    pub(crate) fn of(name: &str, security: &Security, file: &Users, table: &AccessTable) -> Option<Self> {
        if file.contains(name) {
            let verifier =
                file.verifier(name, Hash::Sha256).or_else(|| file.verifier(name, Hash::Sha512))?.clone();
            // Each node may salt a password of the file differently.
            let fingerprint = file.password(name).cloned().unwrap_or_else(|| Secret::new(verifier.to_text()));
            return Some(Self { verifier, fingerprint });
        }
        let text = table.user(name).filter(|_| !security.is_admin(name))?.verifier.as_ref()?.expose();
        // Tokens stay valid when a hash from etcd gets its verifier.
        let hash = Bcrypt::within(text);
        let password = hash.as_ref().map_or(text, Bcrypt::expose);
        // A restore can make a removed user again with the same verifier.
        let fingerprint = Secret::new(format!("{} {password}", table.identity(name).created.get()));
        Some(Self { verifier: Verifier::parse(text)?, fingerprint })
    }
}

/// etcd's revision of the users and roles. An etcd that never had a user is at revision 1.
pub(crate) fn auth_revision(table: &AccessTable) -> u64 {
    table.rows().map(|row| row.version.get()).max().unwrap_or(1)
}

impl User {
    pub(super) fn certified(name: &str) -> Self {
        Self::new(name.to_owned(), None, 0)
    }

    /// The user that a simple token claims to be. [`current_rights`](Self::current_rights) verifies that.
    pub(crate) fn claimed(presented: Presented, token: Token) -> Self {
        let (name, issued) = (token.claims.user.clone(), token.claims.issued());
        Self::new(name, Some((presented, Proof::Simple(token))), issued)
    }

    /// The user of a JSON web token whose signature is right.
    pub(crate) fn of_jwt(presented: Presented, claims: JwtClaims, table: &AccessTable) -> Self {
        let (name, stamp) = (claims.user.clone(), Stamp::of_token(table, &claims.user));
        Self::new(name, Some((presented, Proof::Jwt(claims, stamp))), token::now())
    }

    fn new(name: String, token: Option<(Presented, Proof)>, last_use: u64) -> Self {
        Self { name, token, last_use: AtomicU64::new(last_use), known: Mutex::new(None) }
    }

    pub(super) fn last_use(&self) -> u64 {
        self.last_use.load(Relaxed)
    }

    /// Checks that the login counts for a new request, which extends a simple token. `is_kept` if the connection has
    /// used it before.
    pub(crate) fn accept(
        &self,
        accounts: &dyn Accounts,
        origin: &Origin,
        is_kept: bool,
    ) -> Result<(), Status> {
        let (address, scheme) = (origin.peer.address(), &origin.peer.rules.tokens);
        let Some((_, proof)) = &self.token else { return Ok(()) };
        let (now, last_use) = (token::now(), self.last_use());
        let idle = now.saturating_sub(last_use);
        let is_live = match (proof, scheme) {
            (Proof::Simple(_), TokenScheme::Lasting) => is_kept || idle < token::LIFETIME.as_secs(),
            (Proof::Simple(_), TokenScheme::Simple(lifetime)) => idle <= lifetime.as_secs(),
            (Proof::Simple(_), TokenScheme::Jwt(keys)) => {
                !accounts.has_jwt_everywhere() && idle <= keys.lifetime_seconds()
            }
            (Proof::Jwt(claims, _), _) => now < claims.expiry,
        };
        if !is_live {
            return Err(Status::INVALID_AUTH_TOKEN);
        }
        // As in etcd, only a call for keys needs the latest revision, so one token can make many changes of users.
        let is_for_keys = !KEYLESS_SERVICES.iter().any(|service| origin.path.starts_with(service));
        let revision = self.with_known(accounts, address, |known| {
            if is_for_keys { known.revision } else { known.user_revision }
        })?;
        if matches!(proof, Proof::Jwt(claims, _) if claims.revision < revision) {
            return Err(Status::AUTH_OLD_REVISION);
        }
        if now > last_use {
            self.last_use.store(now, Relaxed);
        }
        Ok(())
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn has_presented(&self, token: &Presented) -> bool {
        self.token.as_ref().is_some_and(|(presented, _)| presented.is(token))
    }

    /// The user's rights at this node now.
    pub(crate) fn current_rights(
        &self,
        accounts: &dyn Accounts,
        address: SocketAddr,
    ) -> Result<CurrentRights, Status> {
        self.with_known(accounts, address, |known| known.current.clone())
    }

    fn with_known<T>(
        &self,
        accounts: &dyn Accounts,
        address: SocketAddr,
        read: impl FnOnce(&Known) -> T,
    ) -> Result<T, Status> {
        let (table, file) = (accounts.table()?, accounts.security().users());
        let mut known = self.known.lock();
        if let Some(known) = &*known
            && mutant!(EtcdLoginOutlivesChange => true, else known.table.as_ptr() == Arc::as_ptr(&table))
            // Only a node without the file has no users there, and its empty value has no fixed address.
            && (file.is_empty() || known.file.as_ptr() == Arc::as_ptr(&file))
        {
            return Ok(read(known));
        }
        let (mut revision, mut user_revision) = (0, 0);
        if let Some((_, Proof::Jwt(_, stamp))) = &self.token {
            if !stamp.is_current(&table, &self.name) {
                return Err(Status::AUTH_OLD_REVISION);
            }
            revision = auth_revision(&table);
            user_revision = table.version(&RowKey::User(self.name.clone())).get();
        }
        if let Some((_, Proof::Simple(token))) = &self.token {
            let key = table.settings().and_then(|settings| settings.token_key.as_ref());
            let credential = Credential::of(&self.name, accounts.security(), &file, &table);
            let is_signed =
                key.zip(credential).is_some_and(|(key, with)| token.is_signed(key, &with.fingerprint));
            // A line of the file that comes back has its old fingerprint.
            if !is_signed || token.claims.issued() < file.since(&self.name) {
                return Err(Status::INVALID_AUTH_TOKEN);
            }
        }
        let mut current = accounts.current_rights(table.identity(&self.name), address)?;
        if let (Actor::User { stamp, .. }, Some(_)) = (&mut current.actor, &self.token) {
            *stamp = Some(Stamp::of_token(&table, &self.name));
        }
        let (table, file) = (Arc::downgrade(&table), Arc::downgrade(&file));
        Ok(read(known.insert(Known { table, file, current, revision, user_revision })))
    }
}
