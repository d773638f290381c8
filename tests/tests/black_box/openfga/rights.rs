//! The rights that each method needs, and the isolation of stores.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_client::v1;
use portcullis_tests::requests;
use serde_json::{Value, json};

use super::api::{Api, Store, documents_of, users_of_a};
use super::text::{self, key, keys};
use super::{NEWEST, Sample, grpc};
use crate::curl::Reply;
use crate::secured::Secured;

const RIGHTS: [&str; 7] = ["check", "contextualize", "read", "write", "define", "escalate", "administer"];
const CONTEXTUAL: &str = "doc:z#viewer@user:zoe";

/// A valid request, and the rights that it needs.
struct Case {
    method: &'static str,
    verb: &'static str,
    /// The path below `/stores`.
    path: String,
    body: Value,
    rights: &'static [&'static str],
}

impl Case {
    async fn send(&self, api: &Api) -> anyhow::Result<Reply> {
        api.send(self.verb, &self.path, &self.body).await
    }

    fn is_about_all_stores(&self) -> bool {
        ["CreateStore", "ListStores", "DeleteStore"].contains(&self.method)
    }
}

/// Returns requests about a pinned store. They can be repeated, and the last deletes the store.
fn cases(Store { id, model, .. }: &Store) -> Vec<Case> {
    let case =
        |method, verb, path: &str, body, rights| Case { method, verb, path: format!("/{id}{path}"), body, rights };
    let get = |method, path: &str| case(method, "GET", path, Value::Null, &["read"][..]);
    let (ann, assertions) = (key("doc:a#viewer@user:ann"), format!("/assertions/{model}"));
    let write = json!({"writes": {"tuple_keys": keys("doc:b#viewer@user:ann"), "on_duplicate": "ignore"}});
    let delete = json!({"deletes": {"tuple_keys": keys("doc:b#viewer@user:ann"), "on_missing": "ignore"}});
    let mut cases = vec![
        Case { path: String::new(), ..case("CreateStore", "POST", "", json!({"name": "another"}), &["administer"]) },
        Case { path: String::new(), ..get("ListStores", "") },
        get("GetStore", ""),
        case("WriteAuthorizationModel", "POST", "/authorization-models", text::model(NEWEST), &["define", "escalate"]),
        get("ReadAuthorizationModels", "/authorization-models"),
        get("ReadAuthorizationModel", &format!("/authorization-models/{model}")),
        case("WriteAssertions", "PUT", &assertions, json!({"assertions": []}), &["define"]),
        get("ReadAssertions", &assertions),
        case("Write", "POST", "/write", write, &["write"]),
        case("Write", "POST", "/write", delete, &["write"]),
        case("Read", "POST", "/read", json!({}), &["read"]),
        get("ReadChanges", "/changes"),
        case(
            "Expand",
            "POST",
            "/expand",
            json!({"tuple_key": {"object": "doc:a", "relation": "viewer"}}),
            &["check", "read"],
        ),
    ];
    // The SDKs send an empty list if there are no contextual tuples.
    for (contextual, rights) in [("", &["check"][..]), (CONTEXTUAL, &["check", "contextualize"][..])] {
        let tuples = json!({"tuple_keys": keys(contextual)});
        let checks = json!([
            {"tuple_key": ann, "correlation_id": "1"},
            {"tuple_key": ann, "correlation_id": "2", "contextual_tuples": tuples},
        ]);
        cases.extend([
            case("Check", "POST", "/check", json!({"tuple_key": ann, "contextual_tuples": tuples}), rights),
            case("BatchCheck", "POST", "/batch-check", json!({"checks": checks}), rights),
            case("ListObjects", "POST", "/list-objects", documents_of("ann", contextual), rights),
            case("StreamedListObjects", "POST", "/streamed-list-objects", documents_of("ann", contextual), rights),
            case("ListUsers", "POST", "/list-users", users_of_a(contextual), rights),
        ]);
    }
    cases.push(case("DeleteStore", "DELETE", "", Value::Null, &["administer"]));
    cases
}

/// Callers by their rights, and the tenant over which they hold them.
struct Callers<'a> {
    node: &'a Secured,
    known: BTreeMap<(Vec<&'static str>, String), Api>,
}

impl Callers<'_> {
    async fn with(&mut self, rights: &[&'static str], tenant: &str) -> anyhow::Result<Api> {
        let held = (rights.to_vec(), tenant.to_owned());
        if let Some(api) = self.known.get(&held) {
            return Ok(api.clone());
        }
        let (cluster, role) = (&self.node.cluster, format!("role-{}", self.known.len()));
        let permissions = rights.iter().map(|right| format!("tenant#{right}")).collect();
        let request = v1::CreateRoleRequest { tenant: "system".to_owned(), permissions, ..requests::role(&role, []) };
        cluster.client(1).create_role(request).await?;
        let api = Api::with_key(cluster, 1, &self.node.holder(&format!("user:{role}"), &role, tenant).await?);
        self.known.insert(held, api.clone());
        Ok(api)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_method_needs_exactly_its_rights() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let sample = Sample::create(&Api::with_key(&node.cluster, 1, &node.root)).await?;
    let (cases, anonymous) = (cases(&sample.newest), Api::with_key(&node.cluster, 1, ""));
    let covered: BTreeSet<&str> = cases.iter().map(|case| case.method).chain(["UpdateStore"]).collect();
    let methods = grpc::methods();
    assert_eq!(covered, methods.iter().map(prost_reflect::MethodDescriptor::name).collect());

    let mut callers = Callers { node: &node, known: BTreeMap::new() };
    let reader = sample.store.at(&callers.with(&["read"], &sample.store.id).await?);
    let mistyped = sample.store.at(&Api::with_key(&node.cluster, 1, "mistyped"));
    for (caller, expected) in [(&reader, 1600), (&sample.store.at(&anonymous), 1010), (&mistyped, 1500)] {
        assert_eq!(grpc::status(caller, "Check", json!({"tuple_key": key("doc:a#viewer@user:ann")})).await?, expected);
    }
    for case in &cases {
        let over = if case.is_about_all_stores() { "system" } else { &sample.store.id };
        assert_eq!(case.send(&anonymous).await?.status, 401, "{}", case.method);
        for missing in case.rights {
            let others: Vec<&str> = RIGHTS.into_iter().filter(|right| right != missing).collect();
            let reply = case.send(&callers.with(&others, over).await?).await?;
            assert!(
                reply.status == 403 && reply.body.contains(missing),
                "{} without {missing}: {reply:?}",
                case.method
            );
        }
        let reply = case.send(&callers.with(case.rights, over).await?).await?;
        assert!(reply.status < 300, "{}: {reply:?}", case.method);
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_shares_nothing_with_another() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let root = Api::with_key(&node.cluster, 1, &node.root);
    let (other, mine) = (Sample::create(&root).await?, root.create_store("sample").await?);
    let stranger = Api::with_key(&node.cluster, 1, &node.holder("user:stranger", "admin", &mine.id).await?);

    let absent = Store { id: "01J00000000000000000000000".to_owned(), ..other.newest.clone() };
    for (real, unreal) in cases(&other.newest).iter().zip(cases(&absent)) {
        let (one, another) = (real.send(&stranger).await?, unreal.send(&stranger).await?);
        assert_eq!((one.status, another.status), (403, 403), "{}: {one:?}", real.method);
        assert_eq!(one.body.replace(&other.store.id, &absent.id), another.body, "{}", real.method);
    }

    let mine = mine.at(&stranger);
    mine.add_model(NEWEST).await?;
    mine.write("doc:a#viewer@user:zoe").await?.ok();
    assert_eq!(mine.viewers("ann olga zoe").await?, "zoe");
    mine.delete("doc:a#viewer@user:ann").await?.assert_refused(400, "write_failed_due_to_invalid_input");
    assert_eq!(mine.changes("").await?.0, ["+doc:a#viewer@user:zoe"]);
    // The store in the path counts, whatever the body says.
    let read = mine.post("/read", json!({"store_id": other.store.id})).await?.ok();
    assert_eq!(text::items(&read["tuples"]).len(), 1, "{read}");

    let borrowed = Store { model: other.older.model.clone(), ..mine.clone() };
    for reply in [
        borrowed.post("/check", json!({"tuple_key": key("doc:a#viewer@user:zoe")})).await?,
        borrowed.write("doc:a#banned@user:zoe").await?,
        borrowed.get(&format!("/authorization-models/{}", borrowed.model)).await?,
        borrowed.get(&format!("/assertions/{}", borrowed.model)).await?,
    ] {
        reply.assert_refused(400, "authorization_model_not_found");
    }
    let (_, token) = other.store.changes("").await?;
    mine.get(&format!("/changes?continuation_token={token}")).await?.assert_refused(400, "invalid_continuation_token");
    let page = other.store.post("/read", json!({"page_size": 1})).await?.ok();
    let continued = mine.post("/read", json!({"continuation_token": page["continuation_token"]})).await?;
    assert!(!continued.body.contains("user:ann"), "{continued:?}");
    mine.at(&root).remove().await?;
    other.assert_intact().await?;
    node.cluster.finish()
}
