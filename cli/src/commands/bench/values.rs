//! The values that benchmarks write. No two have a common part, so a system gains nothing from compression.

use bytes::Bytes;
use fastrand::Rng;

const SEED_BYTES: usize = size_of::<u64>();

/// A new random value. It begins with the seed of the rest, so a reader can check it.
pub(super) fn fresh(length: usize) -> Bytes {
    from_seed(fastrand::u64(..), length).into()
}

/// Whether [`fresh`] can have returned this value.
pub(super) fn is_intact(value: &[u8], length: usize) -> bool {
    value.len() == length
        && value.first_chunk().is_none_or(|seed| from_seed(u64::from_le_bytes(*seed), length) == value)
}

fn from_seed(seed: u64, length: usize) -> Vec<u8> {
    let mut value = vec![0; length.max(SEED_BYTES)];
    value[..SEED_BYTES].copy_from_slice(&seed.to_le_bytes());
    Rng::with_seed(seed).fill(&mut value[SEED_BYTES..]);
    value.truncate(length);
    value
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::DeflateEncoder;

    use super::*;

    #[test]
    fn consecutive_values_do_not_compress() {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::best());
        for _ in 0..200 {
            encoder.write_all(&fresh(256)).expect("it writes to memory");
        }
        assert!(encoder.finish().expect("it writes to memory").len() >= 200 * 256);
    }

    #[test]
    fn a_value_is_intact_only_at_its_length() {
        for length in 0..20 {
            assert!(is_intact(&fresh(length), length));
            assert!(!is_intact(&fresh(length + 1), length));
        }
    }

    #[test]
    fn any_changed_byte_is_noticed() {
        for position in 0..35 {
            let mut value = from_seed(7, 35);
            value[position] ^= 1;
            assert!(!is_intact(&value, 35), "byte {position}");
        }
    }
}
