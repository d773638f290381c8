//! Check requests and assertions shared by several tests.

use std::time::Duration;

use portcullis_client::{Client, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use tonic::{Code, Request, Status};
use v1::Decision::{Allow, Deny};

/// A role that allows viewing documents.
pub(crate) const VIEWER: &str = "viewer";

/// Creates the role [`VIEWER`].
pub(crate) async fn make_viewer(client: &Client) -> anyhow::Result<()> {
    client.create_role(requests::role(VIEWER, ["document#view"])).await?;
    Ok(())
}

/// Builds a request that grants a user `view` on a document. The grant id is the document's name.
pub(crate) fn may_view(user: &str, document: &str) -> v1::CreateGrantRequest {
    requests::grant(document, &format!("user:{user}"), VIEWER, &format!("document:{document}"))
}

/// Builds a check of whether the user can view the document.
pub(crate) fn views(user: &str, document: &str) -> v1::CheckRequest {
    requests::question(&format!("user:{user}"), "view", &format!("document:{document}"))
}

/// Checks on all nodes concurrently and asserts that each allows.
pub(crate) async fn assert_allowed(cluster: &Cluster, question: &v1::CheckRequest) {
    assert_all(cluster, question, Allow).await;
}

/// Checks on all nodes concurrently and asserts that each denies.
pub(crate) async fn assert_denied(cluster: &Cluster, question: &v1::CheckRequest) {
    assert_all(cluster, question, Deny).await;
}

async fn assert_all(cluster: &Cluster, question: &v1::CheckRequest, expected: v1::Decision) {
    for (node, answer) in cluster.ask(question).await {
        assert_eq!(answer, Ok(expected), "node {node} on {question:?}");
    }
}

/// Returns the status with which a node refuses a call just before its deadline. On a busy machine the client may give up
/// first, and the call is repeated.
pub(crate) async fn refusal_within<M: Clone, T: std::fmt::Debug>(
    timeout: Duration,
    message: M,
    call: impl AsyncFn(Request<M>) -> Result<T, Status>,
) -> anyhow::Result<Status> {
    wait::until("a refusal before the deadline", WAIT_TIMEOUT, async || {
        let mut request = Request::new(message.clone());
        request.set_timeout(timeout);
        let status = call(request).await.expect_err("the node cannot serve the call");
        Ok(Some(status).filter(|status| status.code() != Code::Cancelled))
    })
    .await
}

/// Returns the ids of all matching grants, as listed by one node.
pub(crate) async fn grant_ids(client: &Client, filter: v1::GrantFilter) -> anyhow::Result<Vec<String>> {
    let mut request = v1::ListGrantsRequest { filter: Some(filter), ..v1::ListGrantsRequest::default() };
    let mut ids = Vec::new();
    loop {
        let page = client.list_grants(request.clone()).await?;
        ids.extend(page.grants.into_iter().map(|grant| grant.id));
        if page.next_page_token.is_empty() {
            return Ok(ids);
        }
        request.page_token = page.next_page_token;
    }
}
