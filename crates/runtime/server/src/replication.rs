//! Replication progress and alarms, as metrics.

use std::fmt::Write;

use portcullis_consensus::PeerProgress;
use portcullis_node::ReplicationReport;

const ALARM: &str = "portcullis_replication_alarm";

/// The name of a gauge, and its value for a peer if it has one.
type Gauge = (&'static str, fn(&PeerProgress) -> Option<String>);

const GAUGES: [Gauge; 3] = [
    ("portcullis_peer_round_trip_seconds", |peer| Some(peer.round_trip?.as_secs_f64().to_string())),
    ("portcullis_peer_acknowledged_index", |peer| Some(peer.acknowledged.to_string())),
    ("portcullis_peer_behind_bytes", |peer| Some(peer.behind_bytes.to_string())),
];

/// Renders the metrics in Prometheus' text format. They bypass the recorder, which would keep the last values of a former leader
/// or a removed peer.
pub(crate) fn render(group: &str, report: &ReplicationReport) -> String {
    let mut text = String::new();
    let mut line = |arguments: std::fmt::Arguments<'_>| {
        writeln!(text, "{arguments}").expect("INVARIANT: writing to a string never fails");
    };
    for (name, value) in GAUGES {
        line(format_args!("# TYPE {name} gauge"));
        for (id, value) in report.progress.peers.iter().filter_map(|peer| Some((peer.id, value(peer)?))) {
            line(format_args!("{name}{{group=\"{group}\",peer=\"{id}\"}} {value}"));
        }
    }
    line(format_args!("# TYPE {ALARM} gauge"));
    for alarm in &report.alarms {
        let name = &alarm.name;
        let node = alarm.node;
        line(format_args!("{ALARM}{{group=\"{group}\",alarm=\"{name}\",node=\"{node}\"}} 1"));
    }
    text
}
