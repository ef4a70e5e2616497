//! Logs the notices of the keeper.

use std::time::Instant;

use quorumkv_secure::{Event, Record, Security};
use quorumkv_server::logging::LogLimit;

use crate::core::{AuditOutcome, AuditedRequest, Notice};

/// Logs notices, rate-limiting the frequent ones.
#[derive(Debug, Default)]
pub(super) struct Notices {
    expired: LogLimit,
    refused: LogLimit,
    security: Security,
}

impl Notices {
    pub(super) fn new(security: Security) -> Self {
        Self { security, ..Self::default() }
    }

    pub(super) fn log(&mut self, notice: Notice) {
        let limit = match notice {
            Notice::SessionOpened { session, timeout_ms, address } => {
                tracing::debug!(session = format_args!("{session:#x}"), timeout_ms, %address, "session opened");
                return;
            }
            Notice::ReconfigAborted { missing } if missing.is_empty() => {
                tracing::warn!("reconfiguration aborted: too few of the remaining servers respond");
                return;
            }
            Notice::ReconfigAborted { missing } => {
                tracing::warn!(
                    ?missing,
                    "reconfiguration aborted: these servers were unreachable at their new addresses, or did not catch up in time"
                );
                return;
            }
            Notice::SaslToken { .. } => return,
            Notice::Audited(ref request) => {
                self.audit(request);
                if request.outcome != AuditOutcome::NoLogin {
                    return;
                }
                &mut self.refused
            }
            Notice::SessionExpired { .. } => &mut self.expired,
            Notice::SessionRefused { .. } | Notice::ClientAhead { .. } | Notice::Malformed { .. } => {
                &mut self.refused
            }
        };
        let Some(suppressed) = limit.next(Instant::now()) else { return };
        if suppressed > 0 {
            tracing::info!(suppressed, "suppressed similar messages");
        }
        match notice {
            Notice::SessionOpened { .. } | Notice::ReconfigAborted { .. } | Notice::SaslToken { .. } => {}
            Notice::Audited(AuditedRequest { address, user: Some(user), .. }) => {
                tracing::info!(
                    %address, user,
                    "closing connection: enforce.auth.schemes or sessionRequireClientSASLAuth requires another kind of login"
                );
            }
            Notice::Audited(AuditedRequest { address, .. }) => {
                tracing::info!(%address, "closing connection: --login require needs SASL or a client certificate");
            }
            Notice::SessionExpired { session, timeout_ms } => {
                tracing::info!(session = format_args!("{session:#x}"), timeout_ms, "session expired");
            }
            Notice::SessionRefused { session, address } => {
                tracing::info!(
                    session = format_args!("{session:#x}"), %address,
                    "refused to resume a session: it has expired, or the password is wrong"
                );
            }
            Notice::ClientAhead { address, zxid } => {
                tracing::warn!(
                    %address, zxid = format_args!("{zxid:#x}"),
                    "refused a client that has seen a later state than this server has: it must try another server"
                );
            }
            Notice::Malformed { address, problem } => {
                tracing::warn!(%address, "closing connection: {problem}");
            }
        }
    }

    fn audit(&self, AuditedRequest { address, user, operation, detail, outcome }: &AuditedRequest) {
        let detail = detail.as_deref().unwrap_or_default();
        let (event, remark) = match outcome {
            AuditOutcome::NoLogin => (Event::Refusal, " without a login"),
            AuditOutcome::NotPermitted => (Event::Refusal, ""),
            AuditOutcome::Changed | AuditOutcome::Failed => (Event::Change, ""),
            AuditOutcome::Unknown => (Event::Change, " with unknown outcome"),
        };
        let (action, succeeded) =
            (&format!("{operation}{detail}{remark}"), *outcome == AuditOutcome::Changed);
        self.security.audit(Record {
            event,
            user: user.as_deref(),
            address: Some(*address),
            action,
            succeeded,
        });
    }
}
