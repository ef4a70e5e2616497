//! Checks, for tests, that the indexes of a tree match its znodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::sums::{MAX_SEGMENT, Sum};
use super::{Tree, path};
use crate::core::txn::ZnodeOwner;
use crate::wire::Acl;

impl Tree {
    /// Checks the whole tree.
    ///
    /// # Panics
    /// It is inconsistent.
    pub(crate) fn check_invariants(&self) {
        self.check_children();
        self.check_sums();
        let mut acls: BTreeMap<Arc<[Acl]>, u64> = BTreeMap::new();
        let (mut ephemerals, mut deadlines, mut idle, mut quotas) = (vec![], vec![], vec![], vec![]);
        let mut data_bytes = 0;
        for (path, node) in &self.nodes {
            *acls.entry(Arc::clone(&node.acl)).or_default() += 1;
            let known = self.acls.get_key_value(&node.acl).expect("the ACL is known").0;
            assert!(Arc::ptr_eq(known, &node.acl), "{path} shares its ACL with all that have an equal one");
            data_bytes += path.len() + node.data().map_or(0, bytes::Bytes::len);
            match node.owner {
                ZnodeOwner::Session(session) => ephemerals.push((session, Arc::clone(path))),
                ZnodeOwner::Ttl(ttl) => deadlines.push((node.mtime.saturating_add(ttl), Arc::clone(path))),
                ZnodeOwner::Container if node.creations != 0 && node.children.len() == 0 => {
                    idle.push(Arc::clone(path));
                }
                ZnodeOwner::Nobody | ZnodeOwner::Container => {}
            }
            if let Some(root) = super::quota::root_of_limits(path) {
                quotas.push(Arc::from(root));
            }
        }
        assert_eq!(self.acls, acls.into(), "ACLs and their reference counts");
        assert_eq!(self.ephemerals, ephemerals.into(), "ephemerals by session");
        assert_eq!(self.deadlines, deadlines.into(), "TTL znodes by deadline");
        assert_eq!(self.idle_containers, idle.into(), "containers without children");
        assert_eq!(self.quotas, quotas.into(), "quotas");
        assert_eq!(self.data_bytes, data_bytes as u64, "bytes of paths and data");
    }

    fn check_sums(&self) {
        let starts: Vec<_> = self.sums.segments().map(|(start, _)| start).collect();
        assert_eq!(
            starts.first().map(|start| &***start),
            Some(""),
            "the first segment begins before all paths"
        );
        for (index, (start, sum)) in self.sums.segments().enumerate() {
            let mut actual = Sum::default();
            let is_within =
                |path: &Arc<str>| path >= start && starts.get(index + 1).is_none_or(|end| path < *end);
            self.nodes
                .iter()
                .filter(|(path, _)| is_within(path))
                .for_each(|(_, node)| actual += Sum::of(node));
            assert_eq!(*sum, actual, "the segment from {start:?}");
            assert!(
                sum.znodes <= MAX_SEGMENT && (index == 0 || sum.znodes > 0),
                "{} in the segment from {start:?}",
                sum.znodes
            );
        }
    }

    fn check_children(&self) {
        let mut children: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for path in self.nodes.keys() {
            if let Some(parent) = path::parent(path) {
                children.entry(parent).or_default().push(path::name(path));
            }
        }
        for (path, node) in &self.nodes {
            let expected = children.remove(&**path).unwrap_or_default();
            assert_eq!(node.children().len(), expected.len(), "the length of the children of {path}");
            assert_eq!(node.children().collect::<Vec<_>>(), expected, "the children of {path}");
            let stat = node.stat();
            assert_eq!(stat.num_children as usize, expected.len(), "numChildren of {path}");
            assert_eq!(
                stat.cversion,
                node.creations.wrapping_mul(2).wrapping_sub(stat.num_children),
                "cversion of {path}"
            );
            let prefix = if &**path == "/" { String::from("/") } else { format!("{path}/") };
            let mut below = Sum::default();
            let is_below = |other: &Arc<str>| other.len() > prefix.len() && other.starts_with(&prefix);
            self.nodes
                .iter()
                .filter(|(other, _)| is_below(other))
                .for_each(|(_, node)| below += Sum::of(node));
            assert_eq!(self.all_children_number(path), below.znodes, "the descendants of {path}");
            if &**path != "/" {
                assert_eq!(self.sum_below(path), below, "the descendants of {path}");
            }
        }
        assert_eq!(children, BTreeMap::new(), "znodes without a parent");
    }
}
