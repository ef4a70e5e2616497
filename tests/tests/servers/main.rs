//! What all four servers have in common: start and stop, limits, the log, variables, data directories and metrics. The tests use real
//! processes.

mod data_dir;
mod lifecycle;
mod logging;
mod metrics;
mod reference;
mod variables;
