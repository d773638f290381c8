//! What SpiceDB's tools rely on beyond checks. `cargo xtask interop` runs the tools themselves.

use std::collections::HashMap;

use anyhow::Context as _;
use portcullis_tests::Cluster;
use portcullis_wire::authzed::v1::schema_service_client::SchemaServiceClient;
use portcullis_wire::authzed::v1::watch_service_client::WatchServiceClient;
use portcullis_wire::authzed::{self as wire, v1};
use tonic::{Code, Request, Status};
use tonic_types::StatusExt;
use v1::check_bulk_permissions_pair::Response as Pair;
use v1::check_permission_response::Permissionship::{HasPermission, NoPermission};
use v1::relationship_update::Operation::{Create, Touch};

use crate::authzed::{SCHEMA, filter, question, reading, services, told};

pub(crate) fn item(subject: &str, permission: &str, resource: &str) -> v1::CheckBulkPermissionsRequestItem {
    let v1::CheckPermissionRequest { resource, permission, subject, .. } = question(subject, permission, resource);
    v1::CheckBulkPermissionsRequestItem { resource, permission, subject, context: None }
}

fn metadata(status: &Status) -> HashMap<String, String> {
    status.get_details_error_info().map_or_default(|info| info.metadata)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_has_relationships_and_their_metadata_whichever_kinds_it_requests() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut services = services(&cluster, 1).await?;
    services.write_schema(SCHEMA).await?;
    let optional_update_kinds = vec![v1::WatchKind::IncludeSchemaUpdates.into()];
    let watch = v1::WatchRequest { optional_update_kinds, ..<_>::default() };
    let mut events = WatchServiceClient::new(cluster.client(1).channel()).watch(watch).await?.into_inner();
    let note = Some(wire::struct_of(&r#"{"by":"test"}"#.parse()?));
    let relationship = Some(wire::relationship(&"document:plan#viewer@user:ann".parse()?));
    let updates = vec![v1::RelationshipUpdate { operation: Touch.into(), relationship }];
    let write =
        v1::WriteRelationshipsRequest { updates, optional_transaction_metadata: note.clone(), ..<_>::default() };
    services.permissions.write_relationships(write).await?;
    let delete = v1::DeleteRelationshipsRequest {
        relationship_filter: Some(filter("document")),
        optional_transaction_metadata: note.clone(),
        ..<_>::default()
    };
    services.permissions.delete_relationships(delete).await?;
    for _ in 0..2 {
        let event = events.message().await?.context("the watch ended")?;
        assert_eq!((event.updates.len(), &event.optional_transaction_metadata), (1, &note));
    }
    drop(events);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_relationship_is_never_read_and_bulk_checks_are_traced() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut services = services(&cluster, 1).await?;
    let schema = "use expiration definition user {} definition doc { relation reader: user | user with expiration }";
    services.write_schema(schema).await?;
    services.write(&[(Create, "doc:a#reader@user:ann"), (Create, "doc:b#reader@user:ann")]).await?;
    let [replaced, new] = ["b", "c"].map(|id| format!("doc:{id}#reader@user:ann[expiration:2020-01-01T00:00:00Z]"));
    let written = services.write(&[(Touch, replaced.as_str()), (Create, new.as_str())]).await?;
    let then = v1::Consistency { requirement: Some(v1::consistency::Requirement::AtExactSnapshot(written)) };
    let read =
        services.read(v1::ReadRelationshipsRequest { consistency: Some(then), ..reading(filter("doc")) }).await?;
    assert_eq!(read.len(), 1, "{read:?}");

    let items = ["doc:a", "doc:b", "doc:c", "nosuch:a"].map(|resource| item("user:ann", "reader", resource)).to_vec();
    let bulk = v1::CheckBulkPermissionsRequest { items, with_tracing: true, consistency: None };
    let mut pairs = services.permissions.check_bulk_permissions(bulk).await?.into_inner().pairs;
    let failed = pairs.pop().and_then(|pair| pair.response);
    assert!(matches!(&failed, Some(Pair::Error(error)) if error.details.len() == 1), "{failed:?}");
    assert_eq!(pairs.len(), 3);
    for (pair, expected) in pairs.into_iter().zip([HasPermission, NoPermission, NoPermission]) {
        let Some(Pair::Item(result)) = pair.response else { panic!("no result for {:?}", pair.request) };
        assert_eq!(result.permissionship(), expected);
        let traced = result.debug_trace.and_then(|debug| debug.check?.resource);
        assert_eq!(traced, pair.request.and_then(|request| request.resource));
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn schemas_errors_and_the_version_are_as_zed_expects() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let mut services = services(&cluster, 1).await?;
    let mut schemas = SchemaServiceClient::new(cluster.client(1).channel());
    let kept = "definition user {}  definition doc { relation reader: user; }";
    let reprinted = "definition user {}\n\ndefinition doc {\n\trelation reader: user | user:*\n}\n";
    for (written, read) in
        [(kept, kept), ("definition user {} definition doc { relation reader: user | user:* }", reprinted)]
    {
        services.write_schema(written).await?;
        let mut request = Request::new(v1::ReadSchemaRequest {});
        request.metadata_mut().insert("io.spicedb.requestversion", "1".parse()?);
        let response = schemas.read_schema(request).await?;
        let version = response.metadata().get("io.spicedb.debug.version").context("no version")?;
        assert!(version.to_str()?.ends_with("+portcullis"), "{version:?}");
        assert_eq!(response.into_inner().schema_text, read);
    }

    // tonic merges the trailers of a unary call into its metadata.
    let single = services.permissions.check_permission(question("user:a", "reader", "doc:d")).await?;
    let bulk = v1::CheckBulkPermissionsRequest { items: vec![item("user:a", "reader", "doc:d")], ..Default::default() };
    let bulk = services.permissions.check_bulk_permissions(bulk).await?;
    for metadata in [single.metadata(), bulk.metadata()] {
        assert_eq!(metadata.get("io.spicedb.respmeta.dispatchedoperationscount").context("no count")?, "1");
        assert_eq!(metadata.get("io.spicedb.respmeta.cachedoperationscount").context("no count")?, "0");
    }

    let refused = services.write_schema("definition doc { relation reader: usr; }").await.unwrap_err();
    assert_eq!(told(&refused), (Code::FailedPrecondition, "SCHEMA_TYPE_ERROR".to_owned()));
    assert_eq!(metadata(&refused)["definition_name"], "usr");

    services.write(&[(Create, "doc:a#reader@user:ann"), (Create, "doc:b#reader@user:ann")]).await?;
    let delete = v1::DeleteRelationshipsRequest {
        relationship_filter: Some(filter("doc")),
        optional_limit: 1,
        ..<_>::default()
    };
    let found = metadata(&services.permissions.delete_relationships(delete).await.unwrap_err());
    assert_eq!([found["limit"].as_str(), found["filter_resource_type"].as_str()], ["1", "doc"]);
    cluster.finish()
}
