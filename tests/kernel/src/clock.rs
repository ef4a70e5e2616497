//! The clocks of a process. Programs read them twice as often as they make all other calls together, so a read must not
//! stop the thread.
//!
//! The C library finds `clock_gettime` in the vDSO, a small library that Linux maps into each process. This module
//! replaces that by one whose function reads a word, which the scheduler sets before a thread runs.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use anyhow::Result;

use crate::tracee::Tracee;

/// The time of day when the monotonic clock is zero: 2030-01-01.
pub(crate) const START_OF_CLOCKS: Duration = Duration::from_hours(525_960);

/// The offsets of the parts of the library, after its header and its two program headers.
const DYNAMIC: u64 = 176;
const HASH: u64 = 240;
const SYMBOLS: u64 = 264;
const NAMES: u64 = 336;
const CODE: u64 = 376;

/// Stores core 0 through its first argument, unless that is null. rustix requires this function.
const GETCPU: &[u8] = b"\x31\xc0\x48\x85\xff\x74\x02\x89\x07\xc3";

/// The word of a process that has the nanoseconds of its monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    address: u64,
    shows: Duration,
}

impl Clock {
    /// Replaces the vDSO of a new process. `word` is memory that it does not use.
    pub(crate) fn install(tracee: Tracee, vdso: u64, word: u64) -> Result<Self> {
        // Only this file can write to pages of code.
        let memory = File::options().write(true).open(format!("/proc/{}/mem", tracee.0))?;
        memory.write_all_at(&library(word), vdso)?;
        Ok(Self { address: word, shows: Duration::MAX })
    }

    pub(crate) fn set(&mut self, tracee: Tracee, time: Duration) -> Result<()> {
        if std::mem::replace(&mut self.shows, time) == time {
            return Ok(());
        }
        tracee.write(self.address, &nanoseconds(time))
    }
}

fn nanoseconds(time: Duration) -> [u8; 8] {
    u64::try_from(time.as_nanos()).expect("it is before the year 2554").to_le_bytes()
}

/// An ELF library with the symbols `__vdso_clock_gettime` and `__vdso_getcpu`.
fn library(word: u64) -> Vec<u8> {
    let words = |words: &[u64]| Vec::from_iter(words.iter().flat_map(|word| word.to_le_bytes()));
    let halves = |halves: &[u16]| Vec::from_iter(halves.iter().flat_map(|half| half.to_le_bytes()));
    let function = |name: u64, offset: u64| words(&[name | 0x12 << 32 | 1 << 48, offset, 0]);
    let code: [&[u8]; 11] = [
        b"\x48\xa1", // mov rax, [word]
        &word.to_le_bytes(),
        b"\x85\xff\x75\x0d", // test edi, edi; jnz past the addition, unless it is CLOCK_REALTIME
        b"\x48\xba",         // mov rdx, START_OF_CLOCKS
        &nanoseconds(START_OF_CLOCKS),
        b"\x48\x01\xd0",               // add rax, rdx
        b"\x31\xd2\xb9\0\xca\x9a\x3b", // xor edx, edx; mov ecx, 1000000000
        b"\x48\xf7\xf1",               // div rcx
        b"\x48\x89\x06",               // mov [rsi], rax
        b"\x48\x89\x56\x08",           // mov [rsi + 8], rdx
        b"\x31\xc0\xc3",               // xor eax, eax; ret
    ];
    [
        b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0".to_vec(),
        // A shared object for x86-64, with its program headers next, and no sections.
        halves(&[3, 62, 1, 0]),
        words(&[0, 64, 0]),
        halves(&[0, 0, 64, 56, 2, 64, 0, 0]),
        // One page to read and execute, and the dynamic section.
        words(&[1 | 5 << 32, 0, 0, 0, 4096, 4096, 4096]),
        words(&[2 | 4 << 32, DYNAMIC, DYNAMIC, DYNAMIC, 64, 64, 8]),
        words(&[4, HASH, 5, NAMES, 6, SYMBOLS, 0, 0]),
        // A hash table with one bucket, which chains the symbols after the empty first one.
        words(&[1 | 3 << 32, 1, 2]),
        words(&[0, 0, 0]),
        function(1, CODE + GETCPU.len() as u64),
        function(22, CODE),
        b"\0__vdso_clock_gettime\0__vdso_getcpu\0\0\0\0\0".to_vec(),
        GETCPU.to_vec(),
        code.concat(),
    ]
    .concat()
}
