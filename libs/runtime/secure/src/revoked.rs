//! The certificates that a server refuses although an authority has signed them.

use std::path::Path;
use std::sync::Arc;

use tokio::sync::watch;
use tokio_rustls::rustls::pki_types::CertificateDer;

use crate::files::{self, FileError, Reloadable};
use crate::pki::Revocations;

/// A list that is reloaded on its own, so that no fault in another file delays a revocation. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Revoked(Option<Arc<Shared>>);

#[derive(Debug)]
struct Shared {
    list: Reloadable<Revocations>,
    reloads: watch::Sender<()>,
}

impl Revoked {
    /// A file that `may_be_missing` revokes nothing until it exists.
    pub(crate) fn open(path: &Path, may_be_missing: bool) -> Result<Self, FileError> {
        let file = path.to_owned();
        let list = Reloadable::new([file.clone()], move |previous: Option<&Revocations>| {
            // A list that is being replaced must not seem empty meanwhile.
            let is_absent = may_be_missing && previous.is_none_or(Revocations::is_empty) && !file.exists();
            if is_absent { Ok(Revocations::default()) } else { files::revocations(&file) }
        })?;
        Ok(Self(Some(Arc::new(Shared { list, reloads: watch::Sender::default() }))))
    }

    pub(crate) fn reload(&self) -> Option<Result<bool, FileError>> {
        let shared = self.0.as_ref()?;
        Some(shared.list.reload().inspect(|has_changed| {
            if *has_changed {
                shared.reloads.send_replace(());
            }
        }))
    }

    pub(crate) fn has_any<'a>(&self, mut chain: impl Iterator<Item = &'a CertificateDer<'a>>) -> bool {
        self.0
            .as_ref()
            .map(|shared| shared.list.get())
            .is_some_and(|list| chain.any(|link| list.contains(link)))
    }

    /// Completes once a certificate of this chain is revoked. `None` if that cannot happen.
    pub(crate) fn awaited(
        &self,
        chain: &[CertificateDer<'static>],
    ) -> Option<impl Future<Output = ()> + use<>> {
        let mut reloads = self.0.as_ref().filter(|_| !chain.is_empty())?.reloads.subscribe();
        let (this, chain) = (self.clone(), chain.to_vec());
        Some(async move { drop(reloads.wait_for(|()| this.has_any(chain.iter())).await) })
    }
}
