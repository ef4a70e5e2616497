//! Evaluates a client's write into effects, once, on the leader.

use quorumkv_mutants::mutant;
use quorumkv_protocol::Version;
use quorumkv_protocol::client::Write;
use quorumkv_protocol::entry::{Effect, Effects, Outcome};
use smallvec::smallvec;

use super::{Keyed, StateView};
use crate::log::Log;
use crate::machine::Unreadable;

impl<S: StateView> Keyed<S> {
    /// The effects and the outcome of the write, against the newest state including entries that are not
    /// committed yet.
    pub(super) fn outcome(&self, write: Write, log: &Log) -> Result<(Effects, Outcome), Unreadable> {
        Ok(match write {
            Write::Put { key, value } => (smallvec![Effect::Put { key, value }], Outcome::Applied),
            Write::Delete { key } => {
                if self.newest_version(&key, log)? == Version::ZERO {
                    (Effects::new(), Outcome::NotFound)
                } else {
                    (smallvec![Effect::Delete { key }], Outcome::Applied)
                }
            }
            Write::CompareAndSet { key, expected, value } => {
                let actual = self.newest_version(&key, log)?;
                if mutant!(SetsWithoutComparing => true, else actual == expected) {
                    (smallvec![Effect::Put { key, value }], Outcome::Applied)
                } else {
                    (Effects::new(), Outcome::Mismatch { actual })
                }
            }
        })
    }

    /// The version of the key in the newest state; zero if it is absent.
    fn newest_version(&self, key: &[u8], log: &Log) -> Result<Version, Unreadable> {
        let touched = mutant!(EvaluatesAppliedOnly => None, else self.overlay.touched(key, log.last(), log));
        Ok(match touched {
            Some((id, effect)) if effect.value().is_some() => id.version,
            Some(_) => Version::ZERO,
            None => self.state.get(key)?.map_or(Version::ZERO, |record| record.id.version),
        })
    }
}
