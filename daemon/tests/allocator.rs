//! A program of its own, because it measures the memory of the whole process.

use std::hint::black_box;
use std::time::{Duration, Instant};
use std::{fs, thread};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[test]
fn free_memory_returns_to_the_system_while_a_part_of_it_is_reused() {
    let resident_mib = || {
        let status = fs::read_to_string("/proc/self/status").unwrap();
        let kib = status.split_once("RssAnon:").unwrap().1.split_whitespace().next().unwrap();
        kib.parse::<u64>().unwrap() >> 10
    };
    let buffer = |mib: usize| black_box(vec![1_u8; mib << 20]);
    kvd_program::allocator::tune();
    let before = resident_mib();
    let burst: Vec<_> = (0..24).map(|_| buffer(1)).collect();
    assert!(resident_mib() >= before + 20);
    drop(burst);

    let deadline = Instant::now() + Duration::from_secs(90);
    while resident_mib() > before + 10 {
        assert!(Instant::now() < deadline, "{} MiB are resident, after {before} at first", resident_mib());
        drop(buffer(1));
        thread::sleep(Duration::from_millis(5));
    }
}
