//! The state that all clones of a client share.

use std::sync::Arc;

use crate::claims::Claims;
use crate::context::Context;
use crate::pool::Pool;
use crate::sequences::Sequences;

/// The parts that all clones of a client share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) context: Arc<Context>,
    pub(crate) pool: Pool,
    pub(crate) sequences: Arc<Sequences>,
    pub(crate) claims: Claims,
}
