//! The clocks of the chaos test, as Python sees them.

use std::process::Command;

use quorumkv_chaos::testbed::{Clock, Shim};

/// Asks a process with this clock for its time of day, and how long it took it to wait.
fn ask(clock: &Clock) -> (i64, f64) {
    let script =
        "import time; a = time.monotonic(); time.sleep(0.5); print(int(time.time()), time.monotonic() - a)";
    let mut python = Command::new("python3");
    python.args(["-c", script]);
    clock.give_to(&mut python);
    let output = python.output().expect("python3 is installed");
    let text = String::from_utf8(output.stdout).expect("numbers");
    let (time, took) = text.trim().split_once(' ').expect("two numbers");
    (time.parse().expect("seconds"), took.parse().expect("seconds"))
}

#[test]
fn a_clock_jumps_and_drifts_only_for_its_own_process() {
    let directory = std::env::temp_dir().join(format!("quorumkv-clock-{}", std::process::id()));
    std::fs::create_dir_all(&directory).expect("made");
    let clock = Clock::new(&Shim::build(&directory).expect("built"), &directory.join("clock")).expect("made");
    let here =
        || i64::try_from(std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs()).expect("small");
    let (time, _) = ask(&clock);
    assert!((time - here()).abs() < 60, "it is {time}");
    clock.jump(-1_000_000).expect("written");
    clock.drift(500_000).expect("written");
    let (time, took) = ask(&clock);
    assert!((time + 1_000_000 - here()).abs() < 60, "it is {time}");
    assert!(took > 0.74, "a clock that goes half as fast again shows {took} s for half a second");
    std::fs::remove_dir_all(&directory).expect("removed");
}
