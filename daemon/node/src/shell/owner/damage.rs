//! Handles damage to the state, and computes the digests that detect divergence between replicas.

use kvd_state::{State, View};
use quorumkv_protocol::EntryId;
use quorumkv_protocol::client::DamagedPart;
use quorumkv_replica::{Damage, DigestTask, Input, Notice};

use super::Owner;
use super::damage_reports::Report;
use super::lending::Lending;
use super::repair::Repair;
use crate::shared::Done;

impl Owner {
    /// Handles damage that was found in a part of a database.
    pub(super) fn state_damaged(&mut self, database: u64, what: String) {
        self.on_damage_report(Report { database, what, is_broken: false });
    }

    /// Handles damage because of which no more entries can be applied to a database.
    pub(super) fn state_broken(&mut self, database: u64, what: String) {
        self.on_damage_report(Report { database, what, is_broken: true });
    }

    pub(super) fn on_damage_report(&mut self, report: Report) {
        let (is_first, is_broken) = (!self.damage.is_reported, report.is_broken);
        let Some(what) = self.damage.screen(report, self.node.state().database()) else { return };
        if self.node.health.damage_noticed(DamagedPart::State, &what) {
            tracing::error!("the state is damaged: {what}");
        }
        if is_first && (self.replica.status().damaged || !self.node.topology.is_sole_voter()) {
            self.record_damage(State::mark_damaged);
        }
        self.repair.damaged();
        if is_broken || self.node.state().faults().is_inconsistent {
            self.distrust_state();
        }
        self.step_replica(Input::StateDamaged);
    }

    /// Changes the mark that tells the next start of damage.
    pub(super) fn record_damage(&self, record: fn(&State, u64) -> std::io::Result<()>) {
        let (state, database) = (self.node.state().clone(), self.damage.database);
        self.node.tasks.spawn_blocking(move || {
            if let Err(error) = record(&state, database) {
                tracing::warn!("cannot record on the disk whether the state is damaged: {error}");
            }
        });
    }

    /// Forgets all about a database that was replaced. Returns a report that has waited for that.
    pub(super) fn follow_database(&mut self) -> Option<Report> {
        self.repair = Repair::new(false);
        self.damage.installed(self.node.state().database())
    }

    /// A snapshot has replaced the state.
    pub(super) fn installed(&mut self, snapshot: EntryId) {
        // The replica announces a repair only if it has quarantined the state, which it does at the end of a turn.
        if self.damage.is_reported && !self.replica.status().damaged {
            self.repaired();
        }
        let early = self.follow_database();
        self.step_replica(Input::Installed { snapshot });
        if let Some(report) = early {
            self.on_damage_report(report);
        }
    }

    fn repaired(&self) {
        self.node.availability.set_repaired(self.node.state().database());
        self.node.health.damage_repaired(Some(DamagedPart::State));
    }

    /// Handles a notice about damage or its repair.
    pub(super) fn on_damage_notice(&mut self, notice: &Notice) {
        match notice {
            Notice::Damaged(damage) => {
                // A failed read is damage only if a report says so.
                if *damage == Damage::Differs {
                    self.node.health.damage_noticed(DamagedPart::State, describe(*damage));
                    self.distrust_state();
                    self.record_damage(State::mark_differing);
                }
                // Replicas must not continue with copies of the damaged state.
                self.snapshots.close_all();
                self.node.limits.snapshots.close_all();
                self.lending = Lending::default();
            }
            Notice::Repaired { .. } => self.repaired(),
            Notice::Undecided { groups, index } => {
                let name = |node| self.node.topology.address_of(node).unwrap_or_else(|| node.to_string());
                let group =
                    |nodes: &Vec<_>| nodes.iter().map(|&node| name(node)).collect::<Vec<_>>().join(", ");
                let groups: Vec<String> = groups.iter().map(group).collect();
                let what = format!(
                    "the states of {} differ after index {index}, and no majority agrees",
                    groups.join(" and ")
                );
                self.node.health.set_undecided(what);
            }
            _ => {}
        }
    }

    /// The state has reached the version of which a digest was asked for.
    pub(super) fn digest(&mut self, DigestTask { epoch, compare }: DigestTask, view: View) {
        self.lending.offer(&view);
        self.rebuild_from(&view);
        let (done, database) = (self.done.clone(), view.database());
        self.node.tasks.spawn_blocking(move || {
            // A row that cannot be read is reported by the digest that covers it.
            if matches!(view.is_comparable(), Ok(false)) {
                return;
            }
            let _ = done.send(match view.digest(&compare.begin, compare.bytes as usize) {
                Ok((digest, next)) => Done::Digested { database, epoch, round: compare.round, digest, next },
                Err(error) if error.is_damage() => Done::StateDamaged { database, what: error.to_string() },
                Err(error) => return tracing::warn!("cannot compute the state's digest: {error}"),
            });
        });
    }
}

/// Describes damage to the state.
pub(super) const fn describe(damage: Damage) -> &'static str {
    match damage {
        Damage::Unreadable => "a part of the state cannot be read",
        Damage::Differs => "the state differs from that of a majority",
    }
}
