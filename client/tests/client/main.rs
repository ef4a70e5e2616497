//! The client against fake nodes.

mod commands;
mod connections;
mod fake;
mod keepalive;
mod reads;
mod writes;
