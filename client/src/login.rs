//! The client's side of a SCRAM login.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quorumkv_protocol::login::{Credentials, LoginProof, ScramMessage};
use quorumkv_secure::scram::{self, Binding, Hash, ServerProof};
use quorumkv_secure::{Secret, Stream};
use tokio::task::spawn_blocking;

use crate::error::{ConnectionFailure, UnprovenNode};

/// A user, and the secret that proves it.
#[derive(Clone, Debug)]
pub(crate) struct Login {
    user: String,
    secret: Secret,
    /// Whether the cluster has accepted the secret as it is given, and not normalised.
    is_verbatim: Arc<AtomicBool>,
}

impl Login {
    pub(crate) fn new(user: String, secret: Secret) -> Self {
        Self { user, secret, is_verbatim: Arc::default() }
    }

    /// The form of the secret to try first, and the other if SASLprep changes it. A stored verifier may
    /// have been made without SASLprep, and a challenge does not tell which kind it is for.
    pub(crate) fn forms(&self) -> (Secret, Option<Secret>) {
        let (given, normalised) = (self.secret.clone(), self.secret.normalised());
        let (first, other) =
            if self.is_verbatim.load(Relaxed) { (given, normalised) } else { (normalised, given) };
        let other = (other != first).then_some(other);
        (first, other)
    }

    /// Makes later connections begin with this form.
    pub(crate) fn prefer(&self, form: &Secret) {
        self.is_verbatim.store(*form == self.secret, Relaxed);
    }

    /// Begins a login that is valid on this stream only, if it has TLS. Also returns the credentials of the Hello.
    pub(crate) fn begin(&self, form: &Secret, stream: &Stream) -> (LoginAttempt, Credentials) {
        let (client, first) = scram::Client::begin(Hash::Sha256, &self.user, form, Binding::exporter(stream));
        (LoginAttempt(client), Credentials::Scram { first: ScramMessage(first) })
    }
}

/// A login that waits for the node's challenge.
pub(crate) struct LoginAttempt(scram::Client);

impl LoginAttempt {
    /// Computes the proof, and the signature to expect from the node. The key derivation takes tens of
    /// milliseconds for a chosen password, so it must not delay the other tasks of the runtime.
    pub(crate) async fn respond(
        self,
        challenge: ScramMessage,
    ) -> Result<(ServerProof, LoginProof), ConnectionFailure> {
        let computed = spawn_blocking(move || self.0.respond(challenge.as_bytes())).await;
        // The task fails only if the runtime is shutting down.
        let computed = computed.map_err(|_| ConnectionFailure::Closed)?;
        let (expected, proof) = computed.map_err(|error| UnprovenNode(error.to_string()))?;
        Ok((expected, LoginProof(ScramMessage(proof))))
    }
}
