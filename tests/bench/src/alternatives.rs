//! Fresh checks against SpiceDB and OpenFGA, which get a copy of the same dataset.

use std::sync::Arc;

use anyhow::{Context, Result};
use portcullis_wire::authzed::v1 as authzed;
use portcullis_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use portcullis_wire::authzed::v1::schema_service_client::SchemaServiceClient;
use portcullis_wire::openfga::v1::open_fga_service_client::OpenFgaServiceClient;
use portcullis_wire::openfga::{self, v1 as fga};
use serde_json::json;

use crate::Args;
use crate::checks::{self, DOCS_SIZE, FOLLOWER, fully_consistent, in_tenant};
use crate::cluster::{Cluster, Dataset};
use crate::compare::compare;
use crate::drive::{CALLERS, Load, channel, connections};
use crate::process;
use crate::report::Row;
use crate::servers::{OPENFGA, SPICEDB, Server, authorized, write_schema};

/// The most updates that each server accepts in one write.
const SPICEDB_WRITE_MAX: usize = 1_000;
const OPENFGA_WRITE_MAX: usize = 100;

pub(crate) async fn run(args: &Args) -> Result<Vec<Row>> {
    let spicedb = args.spicedb.as_deref().context("`alternatives` needs `--spicedb`")?;
    let openfga = args.openfga.as_deref().context("`alternatives` needs `--openfga`")?;
    let cluster = Cluster::start(&args.portcullis, 3, false, &[]).await?;
    let dataset = Arc::new(cluster.load("docs", DOCS_SIZE)?);
    let (schema, relationships) = export(&cluster, &dataset.tenant).await?;
    let ours = checks::single(connections(|| cluster.client(FOLLOWER, &dataset.tenant))?, &dataset);

    let server = Server::spicedb(spicedb).await?;
    let theirs = load_spicedb(&server, &schema, &relationships, &dataset).await?;
    let first = Row::rates("`Check`, plain tenant, against SpiceDB", compare(&ours, &theirs, CALLERS).await?, SPICEDB);
    drop((theirs, server));

    let server = Server::openfga(openfga).await?;
    let theirs = load_openfga(&server.address, &relationships, &dataset).await?;
    server.analyze()?;
    Ok(vec![
        first,
        Row::rates("`Check`, plain tenant, against OpenFGA", compare(&ours, &theirs, CALLERS).await?, OPENFGA),
    ])
}

/// Returns the schema and the relationships of a tenant.
pub(crate) async fn export(cluster: &Cluster, tenant: &str) -> Result<(String, Vec<authzed::Relationship>)> {
    let node = channel(&cluster.endpoint(1))?;
    let request = in_tenant(authzed::ReadSchemaRequest {}, tenant)?;
    let schema = SchemaServiceClient::new(node.clone()).read_schema(request).await?.into_inner().schema_text;
    let request = authzed::ExportBulkRelationshipsRequest { consistency: Some(fully_consistent()), ..<_>::default() };
    let mut client = PermissionsServiceClient::new(node);
    let mut pages = client.export_bulk_relationships(in_tenant(request, tenant)?).await?.into_inner();
    let mut relationships = Vec::new();
    while let Some(page) = pages.message().await? {
        relationships.extend(page.relationships);
    }
    Ok((schema, relationships))
}

async fn load_spicedb(
    server: &Server,
    schema: &str,
    relationships: &[authzed::Relationship],
    dataset: &Arc<Dataset>,
) -> Result<Load> {
    let channels = connections(|| channel(&server.address))?;
    write_schema(&channels[0], schema).await?;
    let touch = |relationship: &authzed::Relationship| authzed::RelationshipUpdate {
        operation: authzed::relationship_update::Operation::Touch.into(),
        relationship: Some(relationship.clone()),
    };
    for chunk in relationships.chunks(SPICEDB_WRITE_MAX) {
        let request =
            authzed::WriteRelationshipsRequest { updates: chunk.iter().map(touch).collect(), ..<_>::default() };
        PermissionsServiceClient::new(channels[0].clone()).write_relationships(authorized(request)).await?;
    }
    server.analyze()?;
    Ok(checks::check_permissions(channels, dataset, |request, _| Ok(authorized(request))))
}

pub(crate) async fn load_openfga(
    address: &str,
    relationships: &[authzed::Relationship],
    dataset: &Arc<Dataset>,
) -> Result<Load> {
    let clients = connections(|| Ok(OpenFgaServiceClient::new(channel(address)?)))?;
    let mut client = clients[0].clone();
    let (store_id, authorization_model_id) = create_store(&mut client).await?;
    for chunk in relationships.chunks(OPENFGA_WRITE_MAX) {
        let writes = fga::WriteRequestWrites { tuple_keys: chunk.iter().map(tuple).collect(), ..<_>::default() };
        client.write(fga::WriteRequest { store_id: store_id.clone(), writes: Some(writes), ..<_>::default() }).await?;
    }
    let consistency = fga::ConsistencyPreference::HigherConsistency.into();
    let common = fga::CheckRequest { store_id, authorization_model_id, consistency, ..<_>::default() };
    let dataset = Arc::clone(dataset);
    Ok(Load::new(clients, move |mut client, nth| {
        let check = dataset.nth(nth);
        let (user, object) = (check.subject.clone(), check.resource.clone());
        let tuple_key = Some(fga::CheckRequestTupleKey { user, relation: "view".to_owned(), object });
        let (request, dataset) = (fga::CheckRequest { tuple_key, ..common.clone() }, Arc::clone(&dataset));
        async move { dataset.nth(nth).verify(client.check(request).await?.get_ref().allowed) }
    }))
}

/// Returns calls that each write one new tuple to a new store.
pub(crate) async fn openfga_writes(server: &Server) -> Result<Load> {
    let mut clients = connections(|| Ok(OpenFgaServiceClient::new(channel(&server.address)?)))?;
    let (store_id, authorization_model_id) = create_store(&mut clients[0]).await?;
    let common = fga::WriteRequest { store_id, authorization_model_id, ..<_>::default() };
    Ok(Load::new(clients, move |mut client, nth| {
        let (user, object) = (format!("user:w{}", nth % 1_000), format!("document:w{nth}"));
        let tuple_keys = vec![fga::TupleKey { user, relation: "viewer".to_owned(), object, condition: None }];
        let writes = Some(fga::WriteRequestWrites { tuple_keys, ..<_>::default() });
        let request = fga::WriteRequest { writes, ..common.clone() };
        async move { Ok(client.write(request).await.map(drop)?) }
    }))
}

/// Returns the ids of a new store and of its model.
async fn create_store(client: &mut OpenFgaServiceClient<tonic::transport::Channel>) -> Result<(String, String)> {
    let create = async || Ok(client.create_store(fga::CreateStoreRequest { name: "bench".to_owned() }).await?);
    let store_id = process::until("OpenFGA", create).await?.into_inner().id;
    let model = fga::WriteAuthorizationModelRequest { store_id: store_id.clone(), ..model()? };
    let authorization_model_id = client.write_authorization_model(model).await?.into_inner().authorization_model_id;
    Ok((store_id, authorization_model_id))
}

/// Returns the equivalent of the dataset's schema. The checks' expected decisions verify that it is.
fn model() -> Result<fga::WriteAuthorizationModelRequest> {
    let this = json!({"this": {}});
    let of = |types| json!({"directly_related_user_types": types});
    let members = of(json!([{"type": "user"}, {"type": "group", "relation": "member"}]));
    let folders = of(json!([{"type": "folder"}]));
    let viewers = json!({"union": {"child": [
        {"computedUserset": {"relation": "viewer"}},
        {"tupleToUserset": {"tupleset": {"relation": "parent"}, "computedUserset": {"relation": "view"}}},
    ]}});
    let unbanned = json!({"difference": {"base": viewers, "subtract": {"computedUserset": {"relation": "banned"}}}});
    let model = json!({"schema_version": "1.1", "type_definitions": [
        {"type": "user"},
        {"type": "group", "relations": {"member": this}, "metadata": {"relations": {"member": members}}},
        {
            "type": "folder",
            "relations": {"parent": this, "viewer": this, "view": viewers},
            "metadata": {"relations": {"parent": folders, "viewer": members}},
        },
        {
            "type": "document",
            "relations": {"parent": this, "viewer": this, "banned": this, "view": unbanned},
            "metadata": {"relations": {"parent": folders, "viewer": members, "banned": of(json!([{"type": "user"}]))}},
        },
    ]});
    Ok(openfga::from_json(&model.to_string())?)
}

pub(crate) fn tuple(relationship: &authzed::Relationship) -> fga::TupleKey {
    let name = |object: Option<authzed::ObjectReference>| {
        object.map_or_default(|object| format!("{}:{}", object.object_type, object.object_id))
    };
    let authzed::Relationship { resource, relation, subject, .. } = relationship.clone();
    let authzed::SubjectReference { object, optional_relation } = subject.unwrap_or_default();
    let user =
        if optional_relation.is_empty() { name(object) } else { format!("{}#{optional_relation}", name(object)) };
    fga::TupleKey { user, relation, object: name(resource), condition: None }
}
