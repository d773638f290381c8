//! A store in a shard other than the root.

use portcullis_model::Timestamp;
use serde_json::json;

use super::api::{Api, Store};
use super::text::{sorted, strings};
use super::{NEWEST, Sample, grpc};
use crate::secured::Secured;

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_store_is_served_by_every_node() -> anyhow::Result<()> {
    let mut secured = Secured::start(&[]).await?;
    secured.cluster.add_node_without_root(2, "eu-west").await?;
    secured.set_up("shard create eu --regions eu-west --voters 1 --timeout 25s").await?;
    let [root, host] = [1, 2].map(|node| Api::with_key(&secured.cluster, node, &secured.root));
    // The second node forwards to the root until the move, and the first forwards to the shard afterwards.
    let sample = Sample::create(&host).await?;
    grpc::assert_statuses(&sample.store).await?;
    let (stays, (_, before)) = (root.create_store("stays").await?, sample.store.changes("").await?);
    sample.store.write("doc:c#viewer@user:ann").await?.ok();
    sample.store.delete("doc:c#viewer@user:ann").await?.ok();
    let (_, current) = sample.store.changes(&before).await?;
    let written = times(&sample.store).await?;
    secured.set_up(&format!("tenant move {} --to eu", sample.store.id)).await?;
    assert!(times(&sample.store).await?.iter().min() >= written.iter().max(), "the move has backdated a tuple");

    for api in [&root, &host] {
        let Sample { store, .. } = sample.at(api);
        sample.at(api).assert_intact().await?;
        grpc::assert_statuses(&store).await?;
        assert_eq!(api.stores().await?, sorted([&store.id, &stays.id]));
        assert_eq!(api.get("?name=sample").await?.ok()["stores"][0]["id"], store.id);
        assert_eq!(store.changes(&current).await?.0, [""; 0]);
        // Continuing from here would miss a deletion.
        store
            .get(&format!("/changes?continuation_token={before}"))
            .await?
            .assert_refused(400, "invalid_continuation_token");
    }

    let store = sample.store.at(&root);
    store.get("/changes").await?.assert_refused(400, "the store has moved");
    store.add_model(NEWEST).await?;
    store.write("doc:b#viewer@user:ann").await?.ok();
    store.get("/changes?start_time=2000-01-01T00:00:00Z").await?.assert_refused(400, "was moved from shard `root`");
    let (since, token) = store.changes(&current).await?;
    assert_eq!(since, ["+doc:b#viewer@user:ann"]);
    store.delete("doc:a#viewer@user:ann").await?.ok();
    assert!(!sample.older.allows("doc:a#can_view@user:ann", "").await?);
    let (later, _) = sample.store.changes(&token).await?;
    assert_eq!(later, ["-doc:a#viewer@user:ann"]);

    store.remove().await?;
    for api in [&root, &host] {
        assert_eq!(api.stores().await?, [stays.id.as_str()]);
        store.at(api).get("").await?.assert_refused(404, "store_id_not_found");
        store.at(api).remove().await?;
    }
    secured.set_up("shard delete eu").await?;
    secured.cluster.finish()
}

async fn times(store: &Store) -> anyhow::Result<Vec<Timestamp>> {
    let page = store.post("/read", json!({})).await?.ok();
    Ok(strings(&page["tuples"], "timestamp").into_iter().map(str::parse).collect::<Result<_, _>>()?)
}
