//! Requirements that only deliberate bugs state.

use quorumkv_protocol::access::{AccessTable, Actor, Denial, Require, Requirement, Requires, Right, Scope};
use quorumkv_protocol::command::Command;
use quorumkv_protocol::transaction::Step;

/// A request that needs no right on a key with which one of the user's prefixes begins.
pub(crate) struct ReversedPrefixes<'a, R>(pub(crate) &'a R, pub(crate) &'a AccessTable, pub(crate) &'a Actor);

impl<R: Requires> Requires for ReversedPrefixes<'_, R> {
    fn requirements(&self, require: &mut Require) -> Result<(), Denial> {
        let Self(request, table, user) = self;
        let user = user.identity().and_then(|user| table.user(&user.name));
        let roles = user.into_iter().flat_map(|user| &user.roles);
        let grants: Vec<_> =
            roles.filter_map(|role| table.role(role)).flat_map(|role| &role.grants).collect();
        let is_covered = |key: &[u8]| {
            let mut writable = grants.iter().filter(|grant| grant.write);
            writable.any(|grant| matches!(&grant.scope, Scope::Prefix(prefix) if prefix.starts_with(key)))
        };
        request.requirements(&mut |requirement| match requirement {
            Requirement::Key(Right::Write, key) if is_covered(key) => Ok(()),
            _ => require(requirement),
        })
    }
}

/// A command that needs no rights for the branches of nested conditions.
pub(crate) struct WithoutNested<'a>(pub(crate) &'a Command);

impl Requires for WithoutNested<'_> {
    fn requirements(&self, require: &mut Require) -> Result<(), Denial> {
        let Command::Transaction(transaction) = self.0 else { return self.0.requirements(require) };
        // Where the conditions around the current step end.
        let mut ends = Vec::new();
        for (index, step) in transaction.steps.iter().enumerate() {
            ends.retain(|&end| end > index);
            if ends.len() < 2 {
                step.requirements(require)?;
            }
            if let Step::If { then, otherwise, .. } = step {
                ends.push(index + 1 + (then + otherwise) as usize);
            }
        }
        Ok(())
    }
}

/// The actor, as if it had logged in as the present user of its name.
pub(crate) fn recreated(actor: &Actor, table: &AccessTable) -> Actor {
    match actor {
        Actor::User { identity, stamp } => {
            Actor::User { identity: table.identity(&identity.name), stamp: *stamp }
        }
        Actor::Anonymous | Actor::Node => actor.clone(),
    }
}
