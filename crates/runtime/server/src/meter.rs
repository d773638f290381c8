//! The metrics of the background workers and of the process.

use std::time::Duration;

use metrics::{counter, gauge, histogram};
use portcullis_model::{AlertRule, GroupId};
use portcullis_node::ROOT_GROUP;
use portcullis_webhook::Settled;

fn group() -> String {
    ROOT_GROUP.to_string()
}

/// Exports how many log lines the process has dropped since it started.
pub fn set_dropped_log_lines(total: u64) {
    counter!("portcullis_log_lines_dropped_total", "group" => group()).absolute(total);
}

pub fn set_reload_successful(is_successful: bool) {
    gauge!("portcullis_config_last_reload_successful").set(f64::from(u8::from(is_successful)));
}

/// Exports a count of zero dead letters, because Prometheus sees no increase in the first sample of a series.
pub(crate) fn webhook_delivery_started() {
    counter!("portcullis_webhook_deliveries_total", "group" => group(), "result" => "given-up").increment(0);
}

pub(crate) fn webhook_delivered(settled: Settled, took: Duration) {
    let result = match settled {
        Settled::Delivered => "told",
        Settled::Later => "failed",
        Settled::GivenUp => "given-up",
    };
    counter!("portcullis_webhook_deliveries_total", "group" => group(), "result" => result).increment(1);
    histogram!("portcullis_webhook_delivery_seconds", "group" => group()).record(took);
}

/// Sets the age of the oldest undelivered webhook event. It is 0 on a node that is not the leader.
pub(crate) fn webhooks_behind(shard: GroupId, ms: u64) {
    gauge!("portcullis_webhook_lag_seconds", "group" => shard.to_string()).set(Duration::from_millis(ms).as_secs_f64());
}

pub(crate) fn alert_raised(rule: AlertRule) {
    counter!("portcullis_alerts_total", "group" => group(), "rule" => rule.name()).increment(1);
}

pub(crate) fn detection_behind(shard: GroupId, lag: Duration) {
    gauge!("portcullis_detection_lag_seconds", "group" => shard.to_string()).set(lag.as_secs_f64());
}

pub(crate) fn detection_dropped(shard: GroupId, reason: &'static str, count: u64) {
    counter!("portcullis_detection_dropped_total", "group" => shard.to_string(), "reason" => reason).increment(count);
}
