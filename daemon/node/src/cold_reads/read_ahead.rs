//! Reads the ranges of a write or an expiry before the replica does, so that it finds their blocks cached.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use kvd_machine::KeyView;
use kvd_state::View;
use quorumkv_protocol::Limit;
use quorumkv_protocol::range::{Order, Projection};

use super::lookups::Scan;
use super::warm_leases::LeaseBatch;

/// No lease of a batch expires before the batch has ended, so it ends after this time.
const LEASE_BATCH_TIME: Duration = Duration::from_millis(20);

const fn proceed_if(condition: bool) -> ControlFlow<()> {
    if condition { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

/// Reads each range up to the first key that fails its test, and all of them up to the limits of a transaction.
/// Errors are left to the replica's own read. Calls `advance` for each key.
pub(super) fn read_ahead(view: &View, scans: &[Scan], advance: &dyn Fn()) {
    let mut usage = Usage::default();
    for scan in scans {
        drop(match *scan {
            Scan::Test(test) => {
                KeyView::scan(view, &test.span, Order::Ascending, test.projection(), &mut |item| {
                    advance();
                    usage.tested_keys += 1;
                    usage.tested_bytes += item.value.len();
                    proceed_if(usage.is_within_limits() && test.holds_for(Some(&item)))
                })
            }
            Scan::Delete(span) => {
                KeyView::scan(view, span, Order::Ascending, Projection::Keys, &mut |_| usage.delete(advance))
            }
            Scan::Revoke(lease) => view.attached(lease, None, &mut |_| usage.delete(advance)),
        });
        if !usage.is_within_limits() {
            return;
        }
    }
}

/// Reads the keys of the first lease up to the limit of one entry, and of further ones while time is left. Ends the
/// batch with those leases.
pub(super) fn read_leases_ahead(view: &View, mut batch: LeaseBatch) {
    let until = Instant::now() + LEASE_BATCH_TIME;
    let last = batch.leases.iter().position(|&lease| {
        read_ahead(view, &[Scan::Revoke(lease)], &|| {});
        until <= Instant::now()
    });
    batch.leases.truncate(last.map_or(usize::MAX, |last| last + 1));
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

    fn delete(&mut self, advance: &dyn Fn()) -> ControlFlow<()> {
        advance();
        self.deleted_keys += 1;
        proceed_if(self.is_within_limits())
    }
}
