//! Long lists, and pages.

use std::sync::atomic::{AtomicUsize, Ordering};

use portcullis_tests::Cluster;
use serde_json::{Value, json};

use super::api::{Api, Store, documents_of, users_of_a};
use super::text::{self, items, sorted};
use super::{NEWEST, Sample};
use crate::curl::Reply;

/// More results than the 1,000 at which OpenFGA stops.
const KEPT: usize = 1_200;
const DELETED: usize = 40;
const TUPLES_PER_WRITE: usize = 100;
/// The errors of `curl` for a connection that ends before its response does.
const CUT_OFF: [&str; 3] = ["curl: (18)", "curl: (52)", "curl: (56)"];

async fn write_all(store: &Store, tuples: impl Iterator<Item = String>) -> anyhow::Result<()> {
    for batch in tuples.collect::<Vec<_>>().chunks(TUPLES_PER_WRITE) {
        store.write(&batch.join(" ")).await?.ok();
    }
    Ok(())
}

/// Returns the IDs in a list of objects or users, or in a line of a stream.
fn ids(message: &Value) -> Vec<&str> {
    let names: Vec<&Value> = match (message.get("objects"), message.get("users")) {
        (Some(objects), _) => items(objects).iter().collect(),
        (_, Some(users)) => items(users).iter().map(|user| &user["object"]["id"]).collect(),
        (None, None) => vec![&message["result"]["object"]],
    };
    names
        .into_iter()
        .map(|name| name.as_str().unwrap_or_else(|| panic!("{message}")).trim_start_matches("doc:"))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_list_is_never_partial_even_while_tuples_are_deleted() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let store = Api::of(&cluster, 1).create_store("long").await?;
    store.add_model(NEWEST).await?;
    // The deleted IDs sort among the others, so that they are in every part of a list.
    let kept = sorted((0..KEPT).map(|index| format!("{index:04}")));
    let deleted = sorted((0..DELETED).map(|index| format!("{:04}x", index * KEPT / DELETED)));
    let tuples = |id: &String| [format!("doc:{id}#viewer@user:ann"), format!("doc:a#viewer@user:{id}")];
    write_all(&store, kept.iter().chain(&deleted).flat_map(tuples)).await?;

    let acknowledged = AtomicUsize::new(0);
    let deleting = async {
        for id in &deleted {
            store.delete(&tuples(id).join(" ")).await?.ok();
            acknowledged.fetch_add(1, Ordering::SeqCst);
        }
        anyhow::Ok(())
    };
    let listing = async {
        loop {
            let gone = &deleted[..acknowledged.load(Ordering::SeqCst)];
            let is_quiet = gone.len() == DELETED;
            for (path, request) in [
                ("/streamed-list-objects", documents_of("ann", "")),
                ("/list-objects", documents_of("ann", "")),
                ("/list-users", users_of_a("")),
            ] {
                // A deletion may overtake a response that is being sent. The node then closes the connection, or asks for a retry.
                let reply = match store.post(path, request).await {
                    Err(error) if !is_quiet && CUT_OFF.iter().any(|code| error.to_string().contains(code)) => continue,
                    reply => reply?,
                };
                if !is_quiet && reply.body.contains("retry the request") {
                    assert!(reply.status == 503 || path == "/streamed-list-objects", "{reply:?}");
                    continue;
                }
                assert_eq!(reply.status, 200, "{reply:?}");
                let listed = sorted(reply.lines().iter().flat_map(ids)).into_iter();
                let (doomed, others): (Vec<String>, Vec<String>) = listed.partition(|id| id.ends_with('x'));
                assert_eq!(others, kept);
                assert!(doomed.iter().all(|id| !gone.contains(id)), "{doomed:?} after the deletion of {gone:?}");
            }
            if is_quiet {
                return anyhow::Ok(());
            }
        }
    };
    futures::try_join!(deleting, listing)?;
    cluster.finish()
}

/// Follows the tokens of a list with pages of two, and returns its items. `page` gets the token.
async fn paged(field: &str, page: impl AsyncFn(String) -> anyhow::Result<Reply>) -> anyhow::Result<Value> {
    page("abc".to_owned()).await?.assert_refused(400, "invalid_continuation_token");
    let (mut all, mut token) = (Vec::new(), String::new());
    loop {
        let body = page(token.clone()).await?.ok();
        let (found, next) = (items(&body[field]), body["continuation_token"].as_str().unwrap());
        assert!(found.len() <= 2 && all.len() < 100, "{body}");
        all.extend_from_slice(found);
        // The changes have no last page: their token repeats instead.
        if next.is_empty() || next == token {
            return Ok(all.into());
        }
        next.clone_into(&mut token);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pages_of_each_list_add_up_to_the_whole() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let api = Api::of(&cluster, 1);
    let Sample { store, .. } = Sample::create(&api).await?;
    for name in ["twin", "other", "twin", "other", "twin"] {
        api.create_store(name).await?;
    }
    for _ in 0..3 {
        store.add_model(NEWEST).await?;
    }
    store.write("doc:b#viewer@user:ann doc:c#viewer@user:ann group:ops#member@user:ann").await?.ok();
    store.delete("doc:a#viewer@user:dan").await?.ok();

    let (models, changes) = (format!("/{}/authorization-models?", store.id), format!("/{}/changes?", store.id));
    for (path, field, count) in [
        ("?", "stores", 6),
        ("?name=twin&", "stores", 3),
        (&models, "authorization_models", 5),
        (&changes, "changes", 12),
        (&format!("{changes}type=doc&"), "changes", 10),
    ] {
        let whole = api.get(path).await?.ok();
        assert_eq!(items(&whole[field]).len(), count, "{path}");
        let page = async |token| api.get(&format!("{path}page_size=2&continuation_token={token}")).await;
        assert_eq!(paged(field, page).await?, whole[field], "{path}");
    }
    for (filter, count) in [(Value::Null, 10), (json!({"object": "doc:a"}), 6), (text::key("doc:#viewer@user:ann"), 3)]
    {
        let whole = store.post("/read", json!({"tuple_key": filter})).await?.ok();
        assert_eq!(items(&whole["tuples"]).len(), count, "{filter}");
        let page = async |token| {
            store.post("/read", json!({"tuple_key": filter, "page_size": 2, "continuation_token": token})).await
        };
        assert_eq!(paged("tuples", page).await?, whole["tuples"], "{filter}");
    }
    cluster.finish()
}
