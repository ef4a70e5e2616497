//! Finds znodes that the server has to delete: containers that have lost their children, and expired TTL
//! znodes.

use super::Tree;

impl Tree {
    /// The paths of containers that have lost all their children, and of expired TTL znodes without children;
    /// at most `limit` of them. `now_ms` is in milliseconds since the Unix epoch.
    #[must_use]
    pub fn idle(&self, now_ms: i64, limit: usize) -> Vec<String> {
        let late = self
            .deadlines
            .iter()
            .take_while(|(deadline, _)| *deadline < now_ms)
            .map(|(_, path)| path)
            .filter(|path| self.nodes.get(&**path).is_some_and(|node| node.children.len() == 0));
        self.idle_containers.iter().chain(late).take(limit).map(|path| path.to_string()).collect()
    }
}
