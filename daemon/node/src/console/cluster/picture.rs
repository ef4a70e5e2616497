//! Draws the nodes on a ring, with a line from the leader to each member that it should replicate to.

use std::f64::consts::TAU;

use maud::{Markup, html};
use quorumkv_protocol::NodeId;

use crate::console::reports::ClusterReport;

/// The centre and the radius of the ring, in a square of twice the centre.
const CENTRE: f64 = 110.0;
const RING: f64 = 78.0;

pub(super) fn draw(cluster_report: &ClusterReport, leader: Option<NodeId>) -> Markup {
    let count = cluster_report.members.len();
    let ring = if count == 1 { 0.0 } else { RING };
    let place = |number: usize| {
        let (sine, cosine) = (TAU * number as f64 / count as f64).sin_cos();
        ((CENTRE + ring * sine).round(), (CENTRE - ring * cosine).round())
    };
    let radius = (RING * 2.4 / count as f64).min(23.0);
    let leading = cluster_report.members.iter().position(|finding| Some(finding.member.node) == leader);
    let label = leading.map_or_else(|| "No node leads".to_owned(), |number| format!("Node {number} leads"));
    html! {
        svg.ring viewBox="0 0 220 220" role="img" aria-label=(label) {
            circle.orbit cx=(CENTRE) cy=(CENTRE) r=(RING) {}
            g { @if let Some((x1, y1)) = leading.map(place) {
                @for (number, finding) in cluster_report.members.iter().enumerate() {
                    @let (x2, y2) = place(number);
                    @let follows = finding.status.as_ref().is_some_and(|status| status.leader == leader);
                    line.flows[follows] x1=(x1) y1=(y1) x2=(x2) y2=(y2) {}
                }
            } }
            @for (number, finding) in cluster_report.members.iter().enumerate() {
                @let (x, y) = place(number);
                g.node.leads[leading == Some(number)].away[finding.status.is_none()] {
                    circle.halo cx=(x) cy=(y) r=(radius * 1.3) {}
                    circle cx=(x) cy=(y) r=(radius) {}
                    text x=(x) y=(y) font-size=(radius * 0.75) { (number) }
                }
            }
        }
    }
}
