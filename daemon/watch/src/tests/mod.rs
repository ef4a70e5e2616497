//! Tests of the whole hub, on a node whose state is a list of all events.

mod cases;
mod fuzz;
mod model;
pub(crate) mod node;
