//! Predicts whether a write is permitted, without attempting it. The cluster still decides each request.

use quorumkv_protocol::access::{Denial, Requirement, Right, Rights, Role, Whoami};
use quorumkv_protocol::range::Span;

/// The keys that a user may write.
#[derive(Debug)]
pub struct WriteRights(Rights);

impl From<Whoami> for WriteRights {
    fn from(Whoami { grants, operate, admin, .. }: Whoami) -> Self {
        Self(Rights::of(&[&Role { name: String::new(), grants, operate, admin }]))
    }
}

impl WriteRights {
    /// Fails unless the user may write every key that can be in the span.
    pub fn check(&self, span: &Span) -> Result<(), Denial> {
        self.0.check(&Requirement::Span(Right::Write, span)).map(drop)
    }
}
