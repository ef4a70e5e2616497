//! Deliberate bugs, each of which the simulator must find (docs/testing/simulator.md).
//!
//! Where safety or liveness depends on an expression, [`mutant!`] names a bug that replaces it. Without debug
//! assertions, as in the profiles `release` and `dist`, only the correct expression is compiled. A cargo feature would
//! have every crate above this one compiled twice.

mod switch;

pub use switch::{switch_for_this_thread, switch_from_environment};

/// Marks an injection point: `mutant!(Bug => wrong, else right)` is `right`, unless that [`Mutant`] is on.
///
/// There may be a second bug before the `else`. A bug that only does something in addition has none:
/// `mutant!(Bug => wrong);`
///
/// Functions that only bugs call belong in a `wrong.rs`.
#[macro_export]
macro_rules! mutant {
    ($mutant:ident => $wrong:expr) => {
        $crate::mutant!($mutant => { $wrong; }, else ())
    };
    ($one:ident => $wrong:expr, $other:ident => $also_wrong:expr, else $right:expr) => {
        $crate::mutant!($one => $wrong, else $crate::mutant!($other => $also_wrong, else $right))
    };
    ($mutant:ident => $wrong:expr, else $right:expr) => {
        match () {
            // The caller's profile decides, as it does for the caller's `wrong.rs`.
            #[cfg(debug_assertions)]
            () if $crate::Mutant::$mutant.on() => $wrong,
            () => $right,
        }
    };
}

macro_rules! mutants {
    ($($(#[doc = $what:literal])* $mutant:ident,)*) => {
        /// A deliberate bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutant {
            $($(#[doc = $what])* $mutant,)*
        }

        impl Mutant {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$mutant,)*];

            /// Describes the bug in one sentence.
            #[must_use]
            pub const fn what(self) -> &'static str {
                match self {
                    $(Self::$mutant => concat!($($what,)*).trim_ascii(),)*
                }
            }
        }
    };
}

mod list;

pub use list::Mutant;

impl Mutant {
    /// Whether a simulation looks for it. Otherwise a test in its own crate does.
    #[must_use]
    pub const fn is_simulated(self) -> bool {
        (self as usize) < Self::LeaseCheckKept as usize
    }

    /// Whether only clusters of kvd with users show it.
    #[must_use]
    pub const fn concerns_users(self) -> bool {
        self as usize >= Self::RightsBeforeKnownResult as usize
            && self as usize <= Self::RemovedRoleKept as usize
    }

    /// Whether only ensembles of keepers show it.
    #[must_use]
    pub const fn concerns_keepers(self) -> bool {
        self as usize >= Self::LaneAskedAgain as usize
            && (self as usize) < Self::RecordsAcknowledgedEarly as usize
    }

    /// Whether only clusters of brokers show it.
    #[must_use]
    pub const fn concerns_brokers(self) -> bool {
        self as usize >= Self::RecordsAcknowledgedEarly as usize
            && (self as usize) < Self::SequencesNotRestored as usize
    }

    /// Whether only databases that execute one order of requests show it.
    #[must_use]
    pub const fn concerns_databases(self) -> bool {
        self as usize >= Self::SequencesNotRestored as usize && self.is_simulated()
    }

    /// Whether it is in the shell of kvd, which only whole nodes run.
    #[must_use]
    pub const fn concerns_whole_nodes(self) -> bool {
        self as usize >= Self::ForeignEntryAnswersCall as usize && !self.concerns_store()
    }

    /// Whether it is in the store of kvd.
    #[must_use]
    pub const fn concerns_store(self) -> bool {
        self as usize >= Self::TableNotSynced as usize
    }

    /// Its name, as it is given on a command line.
    #[must_use]
    pub fn name(self) -> String {
        let mut name = String::new();
        for letter in format!("{self:?}").chars() {
            if letter.is_uppercase() && !name.is_empty() {
                name.push('-');
            }
            name.push(letter.to_ascii_lowercase());
        }
        name
    }

    /// The one with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|mutant| mutant.name() == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        assert_eq!(Mutant::PromiseNotDurable.name(), "promise-not-durable");
        for &mutant in Mutant::ALL {
            assert_eq!(Mutant::named(&mutant.name()), Some(mutant));
        }
        assert_eq!(Mutant::named("none"), None);
    }
}
