//! `kvd dev` as a user runs it: its output, the commands that it prints, and that it leaves nothing behind.

mod cleanup_after_kill;
mod demo;
mod etcd;
mod invalid_start;
mod keeper_failure;
mod restart;
mod secure;
mod start_and_stop;
mod started_by_hand;
mod verify_chaos;
