//! A store in watches, the logs and the console.

use portcullis_client::v1;
use portcullis_tests::Cluster;
use serde_json::{Value, json};

use super::api::Api;
use super::text::key;
use super::{OLDER, Sample, must};
use crate::console::assert_shows;
use crate::console::browser::Browser;
use crate::decision_log::exported;
use crate::secured::Secured;

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_watched_and_audited() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let Sample { store, older, .. } = Sample::create(&Api::with_key(&node.cluster, 1, &node.root)).await?;
    let mut watch = node.cluster.client(1).for_tenant(&store.id).watch(v1::WatchRequest::default());
    watch.message().await?;
    let app = Api::with_key(&node.cluster, 1, &node.holder("service:app", "admin", &store.id).await?);
    older.at(&app).write("doc:a#banned@user:ann").await?.ok();
    store.at(&app).delete("doc:a#viewer@user:eve").await?.ok();
    let third = store.at(&app).add_model(OLDER).await?;

    let mut seen = Vec::new();
    while seen.len() < 3 {
        seen.extend(watch.message().await?.changes.into_iter().filter_map(|change| change.change));
    }
    let schema =
        node.cluster.client(1).for_tenant(&store.id).read_schema(v1::ReadSchemaRequest::default()).await?.schema;
    let expected = [
        v1::change::Change::RelationshipTouched("doc:a#banned@user:ann".to_owned()),
        v1::change::Change::RelationshipDeleted("doc:a#viewer@user:eve".to_owned()),
        v1::change::Change::Schema(schema),
    ];
    assert_eq!(seen, expected);

    let audit = async |flags: &str| node.by(&node.root, &format!("audit tail {flags}")).await;
    let entries = audit(&format!("--tenant {} --actor service:app -o json", store.id)).await?;
    let entries: Vec<Value> = entries.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let commands: Vec<&Value> = entries.iter().map(|entry| &entry["command"]).collect();
    assert_eq!(commands, ["WriteTuples", "WriteTuples", "WriteModel"]);
    for (filter, named) in [
        ("--command CreateStore", store.id.as_str()),
        ("--command WriteAssertions", older.model.as_str()),
        ("--command WriteModel --actor service:app", third.model.as_str()),
        ("--subject user:eve --actor service:app", "doc:a#viewer@user:eve"),
    ] {
        let records = audit(&format!("{filter} --records")).await?;
        assert!(records.contains(named), "{filter}: {records}");
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_logged_decision_names_its_pinned_model() -> anyhow::Result<()> {
    let (mut cluster, folder) = (Cluster::start_with(1, &["--decision-log", "*"]).await?, tempfile::tempdir()?);
    let Sample { store, older, .. } = Sample::create(&Api::of(&cluster, 1)).await?;
    assert!(older.allows("doc:a#can_view@user:bob", "").await?);
    assert!(!store.allows("doc:a#can_view@user:bob", "").await?);
    assert!(!store.allows("doc:a#can_view@user:ann", "doc:a#viewer@user:ann[false]").await?);
    assert!(cluster.terminate(1).await?.success());

    let recorded = exported(&cluster.node(1).data_dir, &folder.path().join("decisions.jsonl")).await?;
    let found: Vec<_> =
        recorded.iter().map(|it| ["tenant", "model", "decision"].map(|name| it[name].as_str())).collect();
    let (id, model) = (Some(store.id.as_str()), Some(older.model.as_str()));
    assert_eq!(found, [[id, model, Some("allow")], [id, None, Some("deny")], [id, None, Some("deny")]]);
    assert_eq!(recorded[2]["relationships"][0], r#"doc:a#viewer@user:ann[gate:{"open":false}]"#);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_shows_a_store() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let Sample { store, .. } = Sample::create(&Api::with_key(&node.cluster, 1, &node.root)).await?;
    let browser = Browser::with_key(&node.cluster, &node.root).await?;
    for (page, texts) in [
        ("access?q=doc:a", &["user:ann", "user:olga", "banned"][..]),
        ("access?q=user:bob", &["group:eng"]),
        ("access?q=user:ann", &["doc:a#viewer<"]),
        ("explain?subject=user:olga&permission=can_view&resource=doc:a", &["owner"]),
        ("explain/who?permission=can_view&resource=doc:a", &["user:ann", "user:olga"]),
        ("schema?", &["can_view"]),
        ("audit?", &["WriteTuples"]),
    ] {
        let reply = browser.get(&format!("/ui/{page}&tenant={}", store.id)).await?;
        assert_eq!(reply.status, 200, "{page}: {reply:?}");
        assert_shows(&reply, texts);
        assert!(page == "schema?" || !reply.body.contains("__direct"), "{page}: {reply:?}");
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_name_leaves_the_assertions_and_the_changes() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let Sample { store, older, .. } = Sample::create(&Api::of(&cluster, 1)).await?;
    older.put_assertions(&json!([{"tuple_key": key("doc:a#can_view@user:olga")}])).await?;
    store.delete("doc:a#owner@user:olga").await?.ok();
    must(&cluster, &format!("--tenant|{}|audit|erase|user:olga", store.id)).await;
    for path in [format!("/assertions/{}", older.model), "/changes".to_owned()] {
        let text = store.get(&path).await?.ok().to_string();
        assert!(text.contains("doc:a") && !text.contains("olga"), "{text}");
    }
    cluster.finish()
}
