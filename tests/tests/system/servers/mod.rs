//! Behaviour common to all four servers: start and stop, limits, logs, settings, data directories and
//! metrics. The tests use real processes.

mod data_dir;
mod lifecycle;
mod logging;
mod metrics;
mod pods;
mod reference;
mod variables;
