//! A server as a pod of a Kubernetes StatefulSet (docs/guides/helm.md).
//!
//! The StatefulSet's `replicas` is the only statement of the cluster's size. Servers read it from the API
//! server, so no setting of a pod can be out of date. The leader adds the pods below that number and removes the
//! others, by ordinary membership changes. So safety never depends on the API server.
//!
//! | Type | Does |
//! |---|---|
//! | [`PodName`] | derives the StatefulSet, the ordinal and the other pods from a DNS name |
//! | [`Pod`] | follows `replicas`, delays a stop, and clears the data of a removed member |
//! | [`MemberStatus`] | decides whether a server may stop |

mod api;
#[cfg(test)]
mod fuzz;
mod member_status;
mod name;
mod pod;
mod volume;

pub use api::{ApiError, parse_replicas};
pub use member_status::{Delay, MemberStatus};
pub use name::{PodName, PodNameError};
pub use pod::Pod;
