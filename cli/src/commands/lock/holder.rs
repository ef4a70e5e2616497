//! Acquires a lock or a leadership, holds it, and releases it.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use quorumkv_client::{Client, Election, Leadership, Lock, LockError, Session, Version};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::signals::Signals;
use super::{Hold, Mode, supervisor};
use crate::commands::items::MAX_SHOWN_BYTES;
use crate::commands::lease;
use crate::exit::{Code, Failure};
use crate::output::{Format, Output, bytes_member, shortened};

/// A lock or a leadership that is held.
enum Held {
    Lock(Lock),
    Leadership(Leadership),
}

impl Held {
    fn fence(&self) -> (&Bytes, Version) {
        match self {
            Self::Lock(lock) => (lock.key(), lock.fencing_version()),
            Self::Leadership(leadership) => (leadership.key(), leadership.fencing_version()),
        }
    }

    async fn lost(&self) -> LockError {
        match self {
            Self::Lock(lock) => lock.lost().await,
            Self::Leadership(leadership) => leadership.lost().await,
        }
    }
}

pub(super) async fn run(client: &Client, hold: &Hold, output: &mut Output) -> Result<(), Failure> {
    let session = client.session(hold.ttl).await?;
    let mut signals = Signals::listen()?;
    let result = acquire_and_hold(&session, hold, &mut signals, output).await;
    // The revocation releases everything. After the TTL, the lease has expired anyway.
    tokio::select! {
        closed = timeout(hold.ttl, session.close()) => if let Ok(Err(error)) = closed {
            Failure::from(error).context("cannot release").advise("the lease expires within its TTL").print_warning();
        },
        _ = signals.next() => {}
    }
    result
}

async fn acquire_and_hold(
    session: &Session,
    hold: &Hold,
    signals: &mut Signals,
    output: &mut Output,
) -> Result<(), Failure> {
    let name = shortened(&hold.name, MAX_SHOWN_BYTES);
    let taken = |message| Failure::new(Code::PreconditionFailed, message);
    let held = tokio::select! {
        held = acquire(session, hold) => match held {
            Ok(Some(held)) => held,
            Ok(None) => return Err(taken(format!("{name} is held"))),
            Err(LockError::Request(error)) => return Err(error.into()),
            Err(LockError::LeaseLost(reason)) => {
                return Err(lease::lost(session.lease(), reason).context(&format!("cannot acquire {name}")));
            }
            Err(error) => return Err(Failure::new(Code::Other, format!("cannot acquire {name}: {error}"))),
        },
        () = sleep(hold.timeout.unwrap_or_default()), if hold.timeout.is_some() => {
            return Err(taken(format!("{name} was not acquired within the timeout")));
        }
        _ = signals.next() => return Err(Failure::new(Code::Other, "interrupted")),
    };
    let (key, version) = held.fence();
    let lost = |cause: String| {
        Failure::new(Code::Other, format!("lost {name}: {cause}")).detail("reason", "lock_lost")
    };
    let Some(command) = &hold.command else {
        show(key, version, session, output)?;
        output.flush()?;
        return tokio::select! {
            error = held.lost() => Err(lost(error.to_string())),
            _ = signals.next() => Ok(()),
        };
    };
    let variables = [
        ("KVCTL_LOCK_KEY", OsStr::from_bytes(key).to_owned()),
        ("KVCTL_FENCING_VERSION", version.to_string().into()),
        ("KVCTL_LEASE", session.lease().to_string().into()),
    ];
    match supervisor::run(command, variables, session, held.lost(), signals).await? {
        supervisor::End::Exited(0) => Ok(()),
        supervisor::End::Exited(status) => Err(Failure::CommandStatus(status)),
        supervisor::End::Stopped { cause } => Err(lost(cause).advise("the command was stopped")),
    }
}

async fn acquire(session: &Session, hold: &Hold) -> Result<Option<Held>, LockError> {
    let name = hold.name.clone();
    Ok(match &hold.mode {
        Mode::Lock => Some(Held::Lock(Lock::acquire(session, name).await?)),
        Mode::TryLock => Lock::try_acquire(session, name).await?.map(Held::Lock),
        Mode::Campaign { value } => Some(Held::Leadership(
            Election::new(session.client(), name).campaign(session, value.clone()).await?,
        )),
    })
}

fn show(key: &[u8], version: Version, session: &Session, output: &mut Output) -> Result<(), Failure> {
    match output.format {
        Format::Table => output
            .line(&format!("acquired {}, with fencing version {version}", shortened(key, MAX_SHOWN_BYTES))),
        Format::Raw => output.bytes(&[key, format!("\t{version}\n").as_bytes()].concat()),
        Format::Json => {
            let mut object = Value::from_iter([bytes_member("key", key)]);
            object["fencing_version"] = version.to_string().into();
            object["lease"] = session.lease().to_string().into();
            output.json(&object)
        }
    }
}
