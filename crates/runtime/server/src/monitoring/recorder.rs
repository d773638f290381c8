//! The recorder of the process's metrics.
//!
//! The Prometheus exporter cannot remove a series, so each shard has an exporter of its own, which is dropped with its replica.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, SharedString, Unit};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle, PrometheusRecorder};
use portcullis_model::GroupId;
use portcullis_node::ROOT_GROUP;

/// An exporter keeps every histogram sample until a scrape or its upkeep.
const UPKEEP_EVERY: Duration = Duration::from_secs(5);

/// The series of each hosted shard other than the root, by their label `group`.
static SHARDS: Mutex<BTreeMap<GroupId, PrometheusRecorder>> = Mutex::new(BTreeMap::new());

/// Holds the series of the root and of the process, and passes the others to [`SHARDS`].
struct Recorder(PrometheusRecorder);

/// Installs the global recorder and starts its upkeep. Fails if the process already has one.
pub fn install_recorder() -> std::io::Result<PrometheusHandle> {
    let root = PrometheusBuilder::new().build_recorder();
    let handle = root.handle();
    metrics::set_global_recorder(Recorder(root)).map_err(std::io::Error::other)?;
    let root = handle.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(UPKEEP_EVERY).await;
            handles(&root).iter().for_each(PrometheusHandle::run_upkeep);
        }
    });
    Ok(handle)
}

/// Drops the series of the shards that this node has left.
pub(crate) fn retain(is_hosted: impl Fn(GroupId) -> bool) {
    shards().retain(|group, _| is_hosted(*group));
}

/// Renders one shard after the other, so a metric may have several `# TYPE` lines.
pub(crate) fn render(root: &PrometheusHandle) -> String {
    handles(root).iter().map(PrometheusHandle::render).collect()
}

fn handles(root: &PrometheusHandle) -> Vec<PrometheusHandle> {
    std::iter::once(root.clone()).chain(shards().values().map(PrometheusRecorder::handle)).collect()
}

fn shards() -> MutexGuard<'static, BTreeMap<GroupId, PrometheusRecorder>> {
    SHARDS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Recorder {
    fn register<T>(&self, key: &Key, register: impl FnOnce(&PrometheusRecorder) -> T) -> T {
        let label = key.labels().find(|label| label.key() == "group");
        match label.and_then(|label| label.value().parse().ok()).map(GroupId) {
            None | Some(ROOT_GROUP) => register(&self.0),
            Some(group) => register(shards().entry(group).or_insert_with(|| PrometheusBuilder::new().build_recorder())),
        }
    }
}

/// Descriptions are ignored, because they come from `metric_help.txt`.
impl metrics::Recorder for Recorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.register(key, |exporter| exporter.register_counter(key, metadata))
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.register(key, |exporter| exporter.register_gauge(key, metadata))
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        self.register(key, |exporter| exporter.register_histogram(key, metadata))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_takes_its_series_with_it() {
        let recorder = Recorder(PrometheusBuilder::new().build_recorder());
        metrics::with_local_recorder(&recorder, || {
            metrics::gauge!("plain").set(1);
            for group in [ROOT_GROUP, GroupId(7), GroupId(8)] {
                metrics::counter!("calls", "group" => group.to_string()).increment(1);
            }
        });
        retain(|group| group == GroupId(8));
        let text = render(&recorder.0.handle());
        assert!(text.matches(" 1\n").count() == 3 && !text.contains('7'), "{text}");
    }
}
