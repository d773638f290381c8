//! A program written against what the `client`, `model` and `wire` crates gained in 7b660416. Do not adapt it to a change: it stands
//! for users' programs.

use std::time::Duration;

use anyhow::{Context, ensure};
use portcullis_client::{Client, Options, v1};
use portcullis_model::Ulid;
use portcullis_wire::openfga::{from_json, v1 as fga};

const STORE: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV";

/// Uses a shard, writes to whole objects and an OpenFGA store at a new cluster with node 1.
pub(crate) async fn run(endpoint: &str) -> anyhow::Result<()> {
    let client = Client::new(Options::new([endpoint]))?.with_removal_timeout(Duration::from_secs(20));
    shards(&client).await?;
    objects(&client).await?;
    store(&client).await
}

async fn shards(client: &Client) -> anyhow::Result<()> {
    client.create_shard(v1::CreateShardRequest { name: "eu".to_owned(), nodes: vec![1], ..Default::default() }).await?;
    let place =
        v1::PlaceTenantRequest { id: "acme".to_owned(), shard: "eu".to_owned(), region: String::new(), options: None };
    ensure!(client.place_tenant(place).await?.shard == "eu");
    let located = client.locate_tenants(v1::LocateTenantsRequest { ids: vec!["acme".to_owned()] }).await?;
    ensure!(located.tenants == [v1::TenantLocation { id: "acme".to_owned(), shard: "eu".to_owned() }]);
    client.for_shard("eu").status(v1::StatusRequest::default()).await?;

    let request = v1::MoveTenantRequest { id: "acme".to_owned(), shard: "root".to_owned(), reason: String::new() };
    let started = client.move_tenant(request).await?.r#move.context("no move has started")?;
    ensure!(started.source == "eu" && started.destination == "root");
    Ok(())
}

async fn objects(client: &Client) -> anyhow::Result<()> {
    let schema = "definition user {} definition document { relation viewer: user }".to_owned();
    client
        .validate_schema(v1::ValidateSchemaRequest { tenant: String::new(), schema: schema.clone(), item: None })
        .await?;
    client.write_schema(v1::WriteSchemaRequest { schema, ..Default::default() }).await?;
    let replace = |subject: &str| v1::ReplaceSubjectsRequest {
        tenant: String::new(),
        resource: "document:plan".to_owned(),
        relation: "viewer".to_owned(),
        subjects: vec![subject.to_owned()],
        options: None,
    };
    client.replace_subjects(replace("user:ann")).await?;
    let replaced = client.replace_subjects(replace("user:bob")).await?;
    ensure!((replaced.created, replaced.deleted) == (1, 1));
    ensure!(client.is_allowed("user:bob", "viewer", "document:plan").await?);

    let delete = v1::DeleteObjectRequest { tenant: String::new(), object: "user:bob".to_owned(), options: None };
    ensure!(client.delete_object(delete).await?.deleted == 1);
    ensure!(!client.is_allowed("user:bob", "viewer", "document:plan").await?);
    Ok(())
}

async fn store(client: &Client) -> anyhow::Result<()> {
    let id: Ulid = STORE.parse()?;
    let created =
        client.openfga().with_id(id).create_store(fga::CreateStoreRequest { name: "docs".to_owned() }).await?;
    ensure!(created.id == STORE);
    let model = from_json(
        r#"{"schema_version": "1.1", "type_definitions": [{"type": "user"}, {"type": "doc", "relations": {"viewer": {"this": {}}},
            "metadata": {"relations": {"viewer": {"directly_related_user_types": [{"type": "user"}]}}}}]}"#,
    )?;
    let model = fga::WriteAuthorizationModelRequest { store_id: created.id, ..model };
    client.openfga().write_authorization_model(model).await?;

    let tuple = r#"{"user": "user:ann", "relation": "viewer", "object": "doc:a"}"#;
    let write = format!(r#"{{"store_id": "{STORE}", "writes": {{"tuple_keys": [{tuple}]}}}}"#);
    client.openfga().write(from_json(&write)?).await?;
    let check = format!(r#"{{"store_id": "{STORE}", "tuple_key": {tuple}}}"#);
    ensure!(client.openfga().check(from_json(&check)?).await?.allowed);
    Ok(())
}
