//! Bad input: malformed requests, and starts that cannot succeed. Each gets a clear error, nothing is lost,
//! and no other client is affected. The tests use real processes, a real ZooKeeper, and raw sockets.

mod directory;
mod healthy_client;
mod hello;
mod limits;
mod log_damage;
mod open_file_limit;
mod peers;
mod process;
mod raw;
mod requests;
mod start;
mod stop;
