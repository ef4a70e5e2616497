//! Real keeperd processes: bad input, ensembles, and kills. The comparison with Apache ZooKeeper is in
//! `tests/external`.

mod bad_input;
mod ensemble;
mod linearizable;
mod reliability;
mod settings;
mod succession;
