//! Reads the ranges of a write before the replica does, so that it finds their blocks cached.

use std::ops::ControlFlow;

use quorumkv_protocol::Limit;
use quorumkv_protocol::range::{Order, Projection};
use quorumkv_replica::KeyView;

use super::lookups::Scan;
use crate::state::View;

const fn proceed_if(condition: bool) -> ControlFlow<()> {
    if condition { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

/// Reads each range up to the first key that fails its test, and all of them up to the limits of a transaction.
/// Errors are left to the replica's own read.
pub(super) fn read_ahead(view: &View, scans: &[Scan]) {
    let mut usage = Usage::default();
    for scan in scans {
        drop(match *scan {
            Scan::Test(test) => {
                KeyView::scan(view, &test.span, Order::Ascending, test.projection(), &mut |item| {
                    usage.tested_keys += 1;
                    usage.tested_bytes += item.value.len();
                    proceed_if(usage.is_within_limits() && test.holds_for(Some(&item)))
                })
            }
            Scan::Delete(span) => {
                KeyView::scan(view, span, Order::Ascending, Projection::Keys, &mut |_| usage.delete())
            }
            Scan::Revoke(lease) => view.attached(lease, None, &mut |_| usage.delete()),
        });
        if !usage.is_within_limits() {
            return;
        }
    }
}

/// What the scans have read so far.
#[derive(Default)]
struct Usage {
    tested_keys: usize,
    tested_bytes: usize,
    deleted_keys: usize,
}

impl Usage {
    fn is_within_limits(&self) -> bool {
        Limit::TestedKeys.check(self.tested_keys).is_ok()
            && Limit::TestedBytes.check(self.tested_bytes).is_ok()
            && Limit::ChangedKeys.check(self.deleted_keys).is_ok()
    }

    fn delete(&mut self) -> ControlFlow<()> {
        self.deleted_keys += 1;
        proceed_if(self.is_within_limits())
    }
}
