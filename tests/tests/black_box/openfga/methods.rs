//! Each method over HTTP, and the choice of a model.

use portcullis_tests::Cluster;
use serde_json::{Value, json};

use super::api::{Api, Store, documents_of};
use super::text::{self, key};
use super::{NEWEST, OLDER, OWNER, Sample, TUPLES, USERS};
use crate::tenant_export::{assert_fails, run};

#[tokio::test(flavor = "multi_thread")]
async fn every_method_is_served_over_http() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let api = Api::of(&cluster, 1);
    let sample = Sample::create(&api).await?;
    sample.assert_intact().await?;
    let Sample { store, older, newest } = &sample;
    assert_eq!(api.stores().await?, [store.id.as_str()]);
    assert!(run(&cluster, "tenant|list").await.done().contains(&store.id));
    store.send("PATCH", "", &json!({"name": "other"})).await?.assert_refused(404, "unimplemented");
    store.get("/nothing").await?.assert_refused(404, "undefined_endpoint");

    let model = store.get(&format!("/authorization-models/{}", older.model)).await?.ok();
    assert_eq!(text::strings(&model["authorization_model"]["type_definitions"], "type"), ["doc", "group", "user"]);
    assert_eq!(model["authorization_model"]["conditions"]["gate"]["expression"], "open");

    let expand = json!({"tuple_key": {"object": "doc:a", "relation": "can_view"}});
    let tree = older.post("/expand", expand).await?.ok();
    assert_eq!(tree["tree"]["root"]["difference"]["subtract"]["leaf"]["computed"]["userset"], "doc:a#banned", "{tree}");
    let streamed = older.post("/streamed-list-objects", documents_of("bob", "")).await?;
    assert_eq!(streamed.lines(), [json!({"result": {"object": "doc:a"}})]);
    for (caller, used) in [(store, newest), (older, older)] {
        let reply = caller.post("/check", json!({"tuple_key": key("doc:a#viewer@user:ann")})).await?;
        let header = format!("openfga-authorization-model-id: {}", used.model.to_lowercase());
        assert!(reply.head.contains(&header), "{reply:?}");
    }
    let (changes, _) = store.changes("").await?;
    assert_eq!(text::sorted(changes), text::sorted(TUPLES.split(' ').chain([OWNER]).map(|tuple| format!("+{tuple}"))));

    for _ in 0..2 {
        store.remove().await?;
    }
    store.get("").await?.assert_refused(404, "store_id_not_found");
    let check = json!({"tuple_key": key("doc:a#viewer@user:ann")});
    store.post("/check", check.clone()).await?.assert_refused(400, "\"latest_authorization_model_not_found");
    older.post("/check", check).await?.assert_refused(400, "\"authorization_model_not_found");
    assert!(
        api.stores().await?.is_empty() && store.tuples().await?.is_empty() && store.changes("").await?.0.is_empty()
    );
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_ignores_the_tuples_that_the_chosen_model_disallows() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_spilling_node(2).await?;
    let sample = Sample::create(&Api::of(&cluster, 1)).await?;
    let Sample { store, older, .. } = &sample;
    let assert_viewers = async |caller: &Store, expected: &str| {
        for node in [2, 1] {
            assert_eq!(caller.at(&Api::of(&cluster, node)).viewers(USERS).await?, expected, "node {node}");
        }
        anyhow::Ok(())
    };
    sample.at(&Api::of(&cluster, 2)).assert_intact().await?;
    assert_eq!(cluster.node(2).gauge(r#"portcullis_alarm{group="1",alarm="MEMORY_BUDGET"}"#).await?, 1);

    for caller in [store, older] {
        assert!(!caller.allows("doc:unknown#can_view@user:ann", "").await?);
        caller.post("/expand", json!({"tuple_key": {"object": "doc:unknown", "relation": "viewer"}})).await?.ok();
    }
    store.write("doc:a#banned@user:ann").await?.assert_refused(400, "validation_error");
    older.write("doc:a#owner@user:bob").await?.assert_refused(400, "validation_error");
    older.write("doc:a#banned@user:ann").await?.ok();
    store.delete("doc:a#banned@user:eve doc:a#viewer@group:eng#member").await?.ok();
    assert_viewers(older, "cat eve").await?;

    let conditional = "doc#viewer: [user with gate]\n doc#can_view: viewer";
    store.add_model(conditional).await?;
    assert_viewers(store, "cat").await?;
    store.add_model(NEWEST).await?;
    assert_viewers(store, "ann cat eve olga").await?;
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_is_no_store_even_if_its_id_could_be_one() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let api = Api::of(&cluster, 1);
    let store = Store { api, id: "01J00000000000000000000000".to_owned(), model: String::new() };
    run(&cluster, &format!("tenant|create|{}", store.id)).await.done();
    assert_ne!(store.write_model(OLDER).await?.status, 201);
    store.get("").await?.assert_refused(404, "store_id_not_found");
    assert_eq!(store.send("DELETE", "", &Value::Null).await?.status, 204);
    assert_fails(&cluster, &format!("tenant|create|{}", store.id), "exists").await;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn input_is_neither_dropped_nor_refused_for_its_form() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let store = Api::of(&cluster, 1).create_store("input").await?;
    let model = "group#member: [user]\ndoc#banned: [group#member with gate]\ndoc#can_view: [user] but not banned";
    let store = store.add_model(model).await?;
    store.write("group:g#member@user:ann doc:a#can_view@user:ann").await?.ok();

    let ban = |open: bool| key(&format!("doc:a#banned@group:g#member[{open}]"));
    let check = |bans: [Value; 2]| json!({"tuple_key": key("doc:a#can_view@user:ann"), "contextual_tuples": {"tuple_keys": bans}});
    assert_eq!(store.post("/check", check([ban(true), ban(true)])).await?.ok()["allowed"], false);
    store.post("/check", check([ban(false), ban(true)])).await?.assert_refused(400, "invalid_tuple");

    let missing = store.delete("doc:a#can_view@user:b%40x").await?;
    assert!(missing.body.contains("user:b%40x`"), "{}", missing.body);

    let poll = async |token: &str| store.get(&format!("/changes?type=group&continuation_token={token}")).await;
    let token = |page: &Value| page["continuation_token"].as_str().unwrap().to_owned();
    let first = store.get("/changes?type=group&start_time=0001-01-01T00:00:00Z").await?.ok();
    assert_eq!(first["changes"].as_array().unwrap().len(), 1);
    store.write("doc:b#can_view@user:ann").await?.ok();
    let second = poll(&token(&first)).await?.ok();
    assert!(second["changes"] == json!([]) && token(&second) != token(&first), "{second}");
    assert_eq!(poll(&token(&second)).await?.ok(), second);

    for (levels, status) in [(30, 201), (31, 400), (200, 400)] {
        let mut nested = text::model("doc#owner: [user]");
        let owner = json!({"computedUserset": {"relation": "owner"}});
        let wrap =
            |inner: Value, level: usize| json!({(["union", "intersection"][level % 2]): {"child": [inner, owner]}});
        nested["type_definitions"][0]["relations"]["viewer"] = (1..levels).fold(owner.clone(), wrap);
        let reply = store.send("POST", "/authorization-models", &nested).await?;
        assert_eq!(reply.status, status, "{levels} levels: {}", reply.body);
    }
    cluster.finish()
}
