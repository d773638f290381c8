//! Keeps a client with several endpoints on one cluster.
//!
//! The client adopts the identity of the first cluster that responds and sends it with every later call, so that a node
//! of another cluster refuses the call. It adopts a new identity only when all endpoints report it, for example after
//! the cluster was recreated.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use portcullis_wire::v1::StatusRequest;
use portcullis_wire::v1::cluster_client::ClusterClient;
use portcullis_wire::{ANY_CLUSTER, CLUSTER_HEADER};
use tonic::Status;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic_types::StatusExt;

use crate::client::Client;
use crate::error::{Error, Kind};
use crate::node::Node;

const CLUSTER_MISMATCH: &str = "CLUSTER_MISMATCH";
/// How long [`Client::verify_endpoints`] waits for an endpoint.
const VERIFY_TIMEOUT: Duration = Duration::from_millis(500);

type Id = MetadataValue<Ascii>;

/// The cluster identities that a client's endpoints have reported.
#[derive(Default)]
pub(crate) struct Identities(Mutex<Known>);

#[derive(Default)]
struct Known {
    adopted: Option<Id>,
    by_endpoint: BTreeMap<String, Id>,
}

impl Identities {
    /// Returns the value of [`CLUSTER_HEADER`] for the next call.
    pub(crate) fn expected(&self) -> Id {
        self.lock().adopted.clone().unwrap_or_else(|| Id::from_static(ANY_CLUSTER))
    }

    /// Records the identity in a response from `endpoint`, which is one of `all`.
    pub(crate) fn observe(&self, all: &[&str], endpoint: &str, response: &MetadataMap) {
        let Some(id) = response.get(CLUSTER_HEADER) else { return };
        let mut known = self.lock();
        if known.by_endpoint.get(endpoint) == Some(id) {
            return;
        }
        known.by_endpoint.retain(|endpoint, _| all.contains(&endpoint.as_str()));
        known.by_endpoint.insert(endpoint.to_owned(), id.clone());
        if known.adopted.is_none() || all.iter().all(|endpoint| known.by_endpoint.get(*endpoint) == Some(id)) {
            known.adopted = Some(id.clone());
        }
    }

    /// Describes two endpoints that belong to different clusters, if there are any.
    pub(crate) fn conflict(&self) -> Option<String> {
        let known = self.lock();
        let (first, one) = known.by_endpoint.first_key_value()?;
        let (second, other) = known.by_endpoint.iter().find(|(_, id)| *id != one)?;
        let [one, other] = [one, other].map(|id| String::from_utf8_lossy(id.as_bytes()));
        Some(format!(
            "the cluster identities differ: `{first}` belongs to cluster {one}, and `{second}` to cluster {other}: give the \
             endpoints of one cluster only"
        ))
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().expect("INVARIANT: nothing panics while holding the identities")
    }
}

/// Returns whether a node refused a call, without executing it, because the node belongs to another cluster.
pub(crate) fn is_mismatch(status: &Status) -> bool {
    status.get_details_error_info().is_some_and(|info| info.reason == CLUSTER_MISMATCH)
}

impl Client {
    /// Queries all endpoints for their cluster identity, and fails with the reason `CLUSTER_MISMATCH` if two differ.
    ///
    /// Endpoints that do not respond within 500 ms are skipped. With one node, nothing is
    /// sent.
    ///
    /// # Errors
    ///
    /// Only `CLUSTER_MISMATCH`. An unreachable endpoint is not an error.
    pub async fn verify_endpoints(&self) -> Result<(), Error> {
        self.endpoints.resolve(VERIFY_TIMEOUT).await;
        let nodes = self.endpoints.nodes();
        if nodes.len() == 1 {
            return Ok(());
        }
        join_all(nodes.iter().map(|node| self.probe(node, VERIFY_TIMEOUT))).await;
        let Some(message) = self.identities.conflict() else { return Ok(()) };
        Err(Error::Answered { kind: Kind::Refused, reason: CLUSTER_MISMATCH.to_owned(), message, retry_after: None })
    }

    /// Asks for the cluster's identity, and returns the first answer. A restored cluster has a new identity.
    ///
    /// # Errors
    ///
    /// [`Error::Unreachable`], if no endpoint reports an identity within the client's timeout.
    pub async fn cluster_id(&self) -> Result<String, Error> {
        let waited = self.options.timeout;
        self.endpoints.resolve(waited).await;
        let nodes = self.endpoints.nodes();
        let mut probes: FuturesUnordered<_> = nodes.iter().map(|node| self.probe(node, waited)).collect();
        while let Some(answer) = probes.next().await {
            if let Some(id) = answer {
                return Ok(String::from_utf8_lossy(id.as_bytes()).into_owned());
            }
        }
        let endpoints = self.options.endpoints.join(",");
        Err(Error::Unreachable { endpoints, waited, last: "no node reported its cluster".to_owned() })
    }

    /// Returns the endpoints that have reported a cluster identity.
    pub fn verified_endpoints(&self) -> Vec<&str> {
        self.options.endpoints.iter().map(String::as_str).filter(|endpoint| self.is_verified(endpoint)).collect()
    }

    /// Returns the endpoints whose cluster identity is unknown, provided that another endpoint has reported one.
    pub fn unverified_endpoints(&self) -> Vec<&str> {
        let has_identity = self.identities.lock().adopted.is_some();
        let endpoints = self.options.endpoints.iter().map(String::as_str);
        endpoints.filter(|endpoint| has_identity && !self.is_verified(endpoint)).collect()
    }

    /// Records the identity in a response from `node`.
    pub(crate) fn observe(&self, node: &Node, response: &MetadataMap) {
        if response.contains_key(CLUSTER_HEADER) {
            let nodes = self.endpoints.nodes();
            let labels: Vec<&str> = nodes.iter().map(|node| node.label.as_str()).collect();
            self.identities.observe(&labels, &node.label, response);
        }
    }

    async fn probe(&self, node: &Node, timeout: Duration) -> Option<Id> {
        let mut request = self.request(StatusRequest {}, timeout);
        // No cluster has this identity, so the node refuses immediately and returns its own.
        request.metadata_mut().insert(CLUSTER_HEADER, Id::from_static("none"));
        let mut cluster = ClusterClient::new(node.channel.clone());
        let status = tokio::time::timeout(timeout, cluster.status(request)).await.ok()?.err()?;
        self.observe(node, status.metadata());
        status.metadata().get(CLUSTER_HEADER).cloned()
    }

    fn is_verified(&self, endpoint: &str) -> bool {
        let nodes = self.endpoints.nodes();
        let known = self.identities.lock();
        nodes.iter().any(|node| node.endpoint == endpoint && known.by_endpoint.contains_key(&node.label))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_identity_is_kept_until_all_endpoints_report_another() {
        let (identities, all) = (Identities::default(), ["a:1", "b:1"]);
        assert_eq!(identities.expected(), ANY_CLUSTER);
        for (endpoint, id, expected, has_conflict) in
            [("a:1", "old", "old", false), ("b:1", "new", "old", true), ("a:1", "new", "new", false)]
        {
            let mut response = MetadataMap::new();
            response.insert(CLUSTER_HEADER, Id::from_static(id));
            identities.observe(&all, endpoint, &response);
            assert_eq!(identities.expected(), expected);
            assert_eq!(identities.conflict().is_some(), has_conflict);
        }
    }
}
