//! How many checks the nodes answered locally and how many with the leader's help, according to their own metrics.

use anyhow::Context;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::Cluster;

/// Each value of the counter's label `by`, and its meaning.
const PATHS: &[(&str, &str)] = &[
    ("lease", "locally, at once"),
    ("waited", "locally, after waiting for a pending write"),
    ("leader", "through the leader, without a lease"),
];

/// The number of checks that took one path.
pub(super) struct ReadPath {
    pub description: &'static str,
    pub count: u64,
}

/// Sums the counters of all running nodes.
pub(super) async fn count(cluster: &Cluster) -> anyhow::Result<Vec<ReadPath>> {
    let mut paths: Vec<ReadPath> = PATHS.iter().map(|(_, description)| ReadPath { description, count: 0 }).collect();
    for node in cluster.running() {
        let metrics =
            scrape(&node.http).await.with_context(|| format!("cannot read the metrics of node {}", node.id))?;
        for (path, (label, _)) in paths.iter_mut().zip(PATHS) {
            let prefix = format!("portcullis_decisions_total{{group=\"1\",by=\"{label}\"}} ");
            path.count += metrics.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok()).unwrap_or(0);
        }
    }
    Ok(paths)
}

async fn scrape(address: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}
