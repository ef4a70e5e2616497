//! kvd and kvctl beside other stores, with real data, and on faulty disks and networks.

mod bench_compare;
mod console;
mod disks;
mod durability;
mod import_real_data;
mod slow_disk;
mod zookeeper_route_lost;
mod zookeeper_tls;
