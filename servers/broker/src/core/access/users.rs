//! `DescribeUserScramCredentials` and `AlterUserScramCredentials`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use quorumkv_secure::scram::{Hash, Verifier};

use crate::core::admin::refused;
use crate::core::catalog::{Catalog, CatalogChange};
use crate::core::{ApiError, ClientRequest, Core};
use crate::wire::login::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
    CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use crate::wire::{ErrorCode, Response};

/// Maximum number of users in a cluster. It bounds the changes of a request too.
const MAX_USERS: usize = 10_000;

/// The permitted iterations of a verifier, as in Kafka.
const ITERATIONS: RangeInclusive<u32> = 4_096..=16_384;

/// The permitted length of a salt, in bytes.
const SALT_BYTES: RangeInclusive<usize> = 1..=128;

/// Kafka's number of each mechanism, its hash function, and the length of a hash.
const MECHANISMS: [(i8, Hash, usize); 2] = [(1, Hash::Sha256, 32), (2, Hash::Sha512, 64)];

impl Core {
    pub(in crate::core) fn describe_users(
        &self,
        request: &DescribeUserScramCredentialsRequest,
    ) -> DescribeUserScramCredentialsResponse {
        let accounts = self.state.catalog.accounts();
        // Each name, and whether the request repeats it. No names mean all users.
        let mut names: BTreeMap<&String, bool> = BTreeMap::new();
        for user in request.users.iter().flatten() {
            names.entry(&user.name).and_modify(|is_repeated| *is_repeated = true).or_default();
        }
        if names.is_empty() {
            names.extend(accounts.keys().map(|name| (name, false)));
        }
        let results = names.into_iter().map(|(name, is_repeated)| {
            let mut result = DescribeUserScramCredentialsResult { user: name.clone(), ..Default::default() };
            let (code, message) = match accounts.get(name) {
                _ if is_repeated => (ErrorCode::DuplicateResource, "the request names the user twice"),
                None => (ErrorCode::ResourceNotFound, "there is no such user"),
                Some(account) => {
                    let infos = MECHANISMS.into_iter().filter_map(|(mechanism, hash, _)| {
                        let iterations = i32::try_from(account.verifier(hash)?.iterations).ok()?;
                        Some(CredentialInfo { mechanism, iterations })
                    });
                    result.credential_infos = infos.collect();
                    return result;
                }
            };
            (result.error_code, result.error_message) = (code.number(), Some(message.to_owned()));
            result
        });
        DescribeUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
    }

    pub(in crate::core) fn alter_users(
        &mut self,
        incoming: &ClientRequest,
        request: &AlterUserScramCredentialsRequest,
    ) {
        let catalog = self.projected_catalog();
        let mut capacity = MAX_USERS.saturating_sub(catalog.accounts().len());
        let deletions = request.deletions.iter().map(|it| (&it.name, deletion(&catalog, it)));
        let upsertions =
            request.upsertions.iter().map(|it| (&it.name, self.upsertion(&catalog, it, &mut capacity)));
        let mut outcomes = BTreeMap::new();
        for (name, outcome) in deletions.chain(upsertions) {
            let repeated = || refused(ErrorCode::DuplicateResource, "a request may change a user only once");
            outcomes.entry(name).and_modify(|first| *first = repeated()).or_insert(outcome);
        }
        let (mut changes, mut results) = (Vec::new(), Vec::new());
        for (name, outcome) in outcomes {
            let mut result = AlterUserScramCredentialsResult { user: name.clone(), ..Default::default() };
            match outcome {
                Ok(change) => changes.push(change),
                Err((code, message)) => {
                    (result.error_code, result.error_message) = (code.number(), Some(message));
                }
            }
            results.push(result);
        }
        let response = AlterUserScramCredentialsResponse { results, ..Default::default() };
        self.change_catalog(incoming, changes, Response::AlterUserScramCredentials(response));
    }

    fn upsertion(
        &self,
        catalog: &Catalog,
        upsertion: &ScramCredentialUpsertion,
        capacity: &mut usize,
    ) -> Result<CatalogChange, ApiError> {
        let unacceptable = |message: &str| (ErrorCode::UnacceptableCredential, message.to_owned());
        let ScramCredentialUpsertion { name, salt, salted_password, .. } = upsertion;
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte);
        if !(1..=64).contains(&name.len()) || !name.bytes().all(is_allowed) {
            return Err(unacceptable("a name has 1 to 64 characters: ASCII letters, digits, and ._-@"));
        }
        let (hash, length) = mechanism(upsertion.mechanism)?;
        let iterations = u32::try_from(upsertion.iterations).ok().filter(|it| ITERATIONS.contains(it));
        let iterations = iterations.ok_or_else(|| unacceptable("the iterations must be 4096 to 16384"))?;
        if !SALT_BYTES.contains(&salt.len()) || salted_password.0.len() != length {
            return Err(unacceptable(
                "a salt has 1 to 128 bytes, and a salted password the length of its hash",
            ));
        }
        if self.settings.security.admins.contains(name) {
            return Err(unacceptable(
                "the names of --admins log in with a certificate or by the --users file",
            ));
        }
        if !catalog.accounts().contains_key(name) {
            *capacity =
                capacity.checked_sub(1).ok_or_else(|| unacceptable("a cluster has at most 10000 users"))?;
        }
        let verifier = Verifier::from_salted_password(hash, &salted_password.0, salt.to_vec(), iterations);
        Ok(CatalogChange::SetVerifier(name.clone(), verifier))
    }
}

fn deletion(catalog: &Catalog, deletion: &ScramCredentialDeletion) -> Result<CatalogChange, ApiError> {
    if deletion.name.is_empty() {
        return refused(ErrorCode::UnacceptableCredential, "the name of the user is empty");
    }
    let (hash, _) = mechanism(deletion.mechanism)?;
    match catalog.accounts().get(&deletion.name).and_then(|account| account.verifier(hash)) {
        Some(_) => Ok(CatalogChange::RemoveVerifier(deletion.name.clone(), hash)),
        None => refused(ErrorCode::ResourceNotFound, "the user has no credential for this mechanism"),
    }
}

fn mechanism(number: i8) -> Result<(Hash, usize), ApiError> {
    match MECHANISMS.into_iter().find(|(known, ..)| *known == number) {
        Some((_, hash, length)) => Ok((hash, length)),
        None => {
            refused(ErrorCode::UnsupportedSaslMechanism, "the mechanism is SCRAM-SHA-256 or SCRAM-SHA-512")
        }
    }
}
