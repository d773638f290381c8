//! A program written against what the `client`, `model` and `wire` crates gained in 3bd89b92. Do not adapt it to a change: it stands
//! for users' programs.

use anyhow::ensure;
use portcullis_client::{Client, Filter, Options, non_empty, v1};

/// Applies a configuration, and uses the constructors that refuse empty values, at a new cluster.
pub(crate) async fn run(endpoint: &str) -> anyhow::Result<()> {
    let client = Client::new(Options::new([endpoint]))?.try_for_tenant("default")?;
    ensure!(client.try_for_tenant("").is_err());
    ensure!(non_empty("within", "").is_err_and(|empty| empty.field == "within"));

    let stored = client.get_configuration_digest(v1::GetConfigurationDigestRequest { tenant: String::new() }).await?;
    ensure!(stored.can_apply);
    let change = v1::ApplyConfigurationRequest {
        expected_digest: Some(stored.digest),
        schema: Some(
            "definition user {} definition document { relation viewer: user permission view = viewer }".to_owned(),
        ),
        roles: vec![v1::ConfiguredRole {
            id: "reader".to_owned(),
            permissions: vec!["document#view".to_owned()],
            inherits: Vec::new(),
            elevated_only: false,
        }],
        ..Default::default()
    };
    client.apply_configuration(change.clone()).await?;
    ensure!(client.apply_configuration(change).await.is_err_and(|error| error.reason() == "CONFIGURATION_CHANGED"));

    let contextual = vec!["document:plan#viewer@user:ann".to_owned()];
    ensure!(client.is_allowed_with("user:ann", "view", "document:plan", contextual).await?);
    let coverage = v1::GetCoverageRequest { target: "user:ann".to_owned(), ..Default::default() };
    ensure!(client.get_coverage(coverage).await?.covers_nothing);
    let filter = Some(Filter::default().resource_type("document")?.resource_id("plan")?.into());
    ensure!(
        client.delete_relationships(v1::DeleteRelationshipsRequest { filter, ..Default::default() }).await?.deleted
            == 0
    );
    Ok(())
}
