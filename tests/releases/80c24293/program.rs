//! A program written against what the `client`, `model` and `wire` crates gained in 80c24293. Do not adapt it to a change: it stands
//! for users' programs.

use anyhow::ensure;
use portcullis_client::{Client, Options, v1};
use portcullis_model::{failure_parameter, failure_reason};

/// Classifies an update, and writes it under a fencing token, at a new cluster.
pub(crate) async fn run(endpoint: &str) -> anyhow::Result<()> {
    let client = Client::new(Options::new([endpoint]))?;
    ensure!(!client.cluster_id().await?.is_empty());
    ensure!(failure_reason(&[failure_parameter("DEPTH_EXCEEDED")]) == Some("DEPTH_EXCEEDED"));

    let schema = "definition user {} definition document { relation viewer: user permission view = viewer }".to_owned();
    client.write_schema(v1::WriteSchemaRequest { schema, ..Default::default() }).await?;
    let updates = vec![v1::RelationshipUpdate {
        operation: v1::relationship_update::Operation::Touch.into(),
        relationship: "document:plan#viewer@user:ann".to_owned(),
    }];
    let request = v1::ClassifyUpdatesRequest { tenant: String::new(), updates: updates.clone() };
    let v1::ClassifyUpdatesResponse { impacts, position: _, updates_max: _ } = client.classify_updates(request).await?;
    ensure!(impacts == [i32::from(v1::Impact::Gives)]);

    let acquire = v1::AcquireFencingTokenRequest { tenant: String::new(), name: "writer".to_owned(), options: None };
    let v1::AcquireFencingTokenResponse { precondition, position: _ } =
        client.acquire_fencing_token(acquire.clone()).await?;
    let options = Some(v1::WriteOptions { preconditions: Vec::from_iter(precondition), ..Default::default() });
    let write = v1::WriteRelationshipsRequest { updates, options, ..Default::default() };
    client.write_relationships(write.clone()).await?;
    client.acquire_fencing_token(acquire).await?;
    ensure!(client.write_relationships(write).await.is_err_and(|error| error.reason() == "PRECONDITION_FAILED"));
    Ok(())
}
