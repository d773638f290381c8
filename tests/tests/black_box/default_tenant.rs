//! API keys that carry a default tenant.

use portcullis_client::v1;
use portcullis_tests::Cluster;
use portcullis_wire::authzed::v1 as authzed;

use crate::credentials::write;
use crate::methods::Method;
use crate::shell::run_by;

/// Returns the text that a command prints.
async fn run(cluster: &Cluster, key: &str, line: &str) -> anyhow::Result<String> {
    let args: Vec<&str> = line.split(' ').collect();
    Ok(run_by(cluster, key, &args).await?.done().trim().to_owned())
}

/// Returns the administrator's key and a key whose default tenant is `acme`, in which alone it has rights.
async fn keys(cluster: &Cluster) -> anyhow::Result<(String, String)> {
    let root = crate::callers::key_of(cluster.client(1), "user:root").await?.key;
    run(cluster, &root, "tenant create acme").await?;
    run(cluster, &root, "--tenant system grant service:web admin tenant:acme").await?;
    let key = run(cluster, &root, "key create service:web --default-tenant acme").await?;
    Ok((root, key))
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_name_no_tenant_go_to_the_keys() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let (root, key) = keys(&cluster).await?;
    let folder = tempfile::tempdir()?;
    let schema = write(folder.path(), "a.zed", "definition user {}\ndefinition doc {\n relation reader: user\n}")?;
    run(&cluster, &key, &format!("schema write {schema}")).await?;
    let tuples = write(folder.path(), "tuples.txt", "doc:a#reader@user:ann\n")?;
    assert_eq!(run_by(&cluster, &key, &["relationship", "import", &tuples]).await?.status, Some(0));
    run(&cluster, &key, "role create viewer --permission doc#reader").await?;
    run(&cluster, &key, "grant user:bob viewer doc:b").await?;
    assert!(!run(&cluster, &key, "grants list --tag other").await?.contains("user:bob"));
    assert!(!run(&cluster, &key, "grants list --session other").await?.contains("user:bob"));
    assert!(run_by(&cluster, &key, &["revoke", "--role", "veiwer"]).await?.stderr.contains("no live grant matches"));
    assert!(run(&cluster, &key, "report standing").await?.contains("user:bob"));
    assert!(run(&cluster, &key, "whoami").await?.contains("permissions: check"));
    assert!(run(&cluster, &root, "--tenant acme relationship read doc").await?.contains("user:ann"));
    assert!(!run(&cluster, &root, "grants list").await?.contains("user:bob"));
    run_by(&cluster, &key, &["--tenant", "default", "role", "list"]).await?.assert_refused(&["in tenant `default`"]);

    // The second call on a connection uses the cached tenant.
    let client = cluster.node(1).client_of(&key)?;
    for _ in 0..2 {
        assert_eq!(client.list_grants(v1::ListGrantsRequest::default()).await?.grants.len(), 1);
    }
    let mut request = tonic::Request::new(v1::ListGrantsRequest::default());
    request.metadata_mut().insert("authorization", format!("Bearer {}", root.trim()).parse()?);
    request.metadata_mut().insert("portcullis-tenant", "acme".parse()?);
    let listed = v1::grants_client::GrantsClient::new(client.channel()).list_grants(request).await?;
    assert_eq!(listed.into_inner().grants.len(), 1);
    let mut schemas = authzed::schema_service_client::SchemaServiceClient::new(client.channel());
    for (tenant, is_read) in [(None, true), (Some("default"), false)] {
        let mut request = tonic::Request::new(authzed::ReadSchemaRequest {});
        request.metadata_mut().insert("authorization", format!("bearer {key}").parse()?);
        if let Some(tenant) = tenant {
            request.metadata_mut().insert("portcullis-tenant", tenant.parse()?);
        }
        assert_eq!(schemas.read_schema(request).await.is_ok(), is_read, "{tenant:?}");
    }
    cluster.finish()
}

/// A request type in a `needs!` list that does not expose its `tenant` would silently go to `default`.
#[test]
fn every_tenant_field_takes_the_default() {
    const FILLED_BY_HANDLER: [&str; 6] = [
        "ListDecisionsRequest",
        "StreamCheckRequest",
        "ImportRelationshipsRequest",
        "LoadRelationshipsRequest",
        "ReadRecordsRequest",
        "ListRefusedCallsRequest",
    ];
    let table = include_str!("../../../crates/api/service/src/auth/required_permissions.rs");
    let lists: Vec<&str> =
        table.split("\nneeds! {").filter(|list| list.contains("Some(&mut message.tenant)")).collect();
    for input in Method::native().into_iter().filter_map(|method| method.input) {
        let name = input.name();
        let is_listed = lists.iter().any(|list| list.contains(&format!(" v1::{name}:")));
        let is_filled = is_listed || FILLED_BY_HANDLER.contains(&name);
        assert_eq!(is_filled, input.get_field_by_name("tenant").is_some(), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_tenant_is_listed_and_survives_rotation() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let (root, key) = keys(&cluster).await?;
    let id = key.split('_').nth(1).unwrap_or_default();
    run_by(&cluster, &key, &["key", "revoke", id, "--secret", "2"]).await?.assert_refused(&["has no secret 2"]);
    let next = run(&cluster, &key, &format!("key rotate {id}")).await?;
    run(&cluster, &next, &format!("key revoke {id} --secret 1")).await?;
    run(&cluster, &next, "role list").await?;
    run_by(&cluster, &key, &["role", "list"]).await?.assert_refused(&["was revoked"]);
    assert!(run(&cluster, &root, "key list --subject service:web -o csv").await?.ends_with(",acme"));
    let misspelt = run_by(&cluster, &root, &["key", "create", "service:web", "--default-tenant", "acne"]).await?;
    misspelt.assert_refused(&["`acne`"]);
    cluster.finish()
}
