//! The tokens that this node has verified, so that each use extends a token on any connection.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::token::Presented;
use super::user::User;

/// Beyond this number, the less recently used half is forgotten. Their clients log in again when the lifetime since
/// their login has passed.
const MAX_TOKENS: usize = 100_000;

/// The logins of valid tokens.
#[derive(Debug, Default)]
pub(crate) struct RecentTokens(Mutex<HashMap<Presented, Arc<User>>>);

impl RecentTokens {
    pub(crate) fn get(&self, token: &Presented) -> Option<Arc<User>> {
        self.0.lock().get(token).cloned()
    }

    /// Adds a login. Returns the one that counts, since another connection may have shown its token first.
    pub(crate) fn add(&self, token: &Presented, user: User) -> Arc<User> {
        let mut users = self.0.lock();
        if users.len() >= MAX_TOKENS {
            let mut uses: Vec<u64> = users.values().map(|user| user.last_use()).collect();
            let median = *uses.select_nth_unstable(MAX_TOKENS / 2).1;
            users.retain(|_, user| user.last_use() > median);
        }
        Arc::clone(users.entry(token.clone()).or_insert_with(|| Arc::new(user)))
    }
}
