//! A program written against what the `client`, `model` and `wire` crates gained in 1439a51e. Do not adapt it to a change: it stands
//! for users' programs.

use std::time::Duration;

use anyhow::ensure;
use portcullis_client::{Client, Options, escape_id, v1};

/// Grants, checks with contextual relationships and revokes at a new cluster.
pub(crate) async fn run(endpoint: &str) -> anyhow::Result<()> {
    let client = Client::new(Options::new([endpoint]))?;
    client.verify_endpoints().await?;
    let permissions = vec!["document#view".to_owned()];
    client.create_role(v1::CreateRoleRequest { id: "viewer".to_owned(), permissions, ..Default::default() }).await?;
    let zoe = format!("user:{}", escape_id("Zoë"));
    let grant = client.grant(&zoe, "viewer", "document:plan", Some(Duration::from_hours(1))).await?;
    ensure!(client.is_allowed(&zoe, "view", "document:plan").await?);

    let item = v1::CheckItem {
        subject: zoe.clone(),
        permission: "view".to_owned(),
        resource: "document:part".to_owned(),
        context: String::new(),
    };
    let relationships = vec!["document:part#parent@document:plan".to_owned()];
    let check = v1::CheckContextualRequest { item: Some(item), relationships, ..Default::default() };
    ensure!(client.check_contextual(check).await?.decision() == v1::Decision::Allow);

    client.revoke(&grant).await?;
    ensure!(!client.is_allowed(&zoe, "view", "document:plan").await?);
    Ok(())
}
