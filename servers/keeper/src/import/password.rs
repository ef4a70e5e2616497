//! The passwords of ZooKeeper's sessions. It stores none, but derives each from the session's id.

/// ZooKeeper mixes this into the id.
const SALT: u64 = 0xb341_5c00;

/// The linear congruential generator that the specification of `java.util.Random` prescribes.
const MULTIPLIER: u64 = 0x5_deec_e66d;
const INCREMENT: u64 = 11;

/// The password that the client of this session holds.
pub(super) fn of_session(id: i64) -> [u8; 16] {
    let mut state = id.cast_unsigned() ^ SALT ^ MULTIPLIER;
    let mut password = [0; 16];
    for word in password.chunks_mut(4) {
        state = state.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT);
        // The state has 48 bits, of which the upper 32 are the output.
        word.copy_from_slice(&state.to_le_bytes()[2..6]);
    }
    password
}
