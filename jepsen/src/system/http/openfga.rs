//! One store, called through OpenFGA's API.
//!
//! The store has two models, which differ only in that the older also subtracts `suspended`. Writing such a tuple is therefore a
//! revocation only for callers that pin the older model. All other calls pin a random model, or none.
//!
//! The API has no idempotency keys, so each write is sent once.

use anyhow::ensure;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{Request, StatusCode};
use serde_json::{Value, json};

use super::{Pool, of_write};
use crate::history::{Answer, Outcome};
use crate::system::{Change, NodeClient};
use crate::workload::revocation::{Access, INNERMOST, MINUTES, READER, SHELF, Way};

const STORE: &str = "01J00000000000000000000000";
const OLDER: &str = "01J00000000000000000000001";
const NEWEST: &str = "01J00000000000000000000002";

/// A client of the store at one node.
pub struct Store(pub Pool);

impl NodeClient for Store {
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        async move {
            self.create("/stores", STORE, &json!({"name": "revocation"})).await?;
            let models = format!("/stores/{STORE}/authorization-models");
            self.create(&models, OLDER, &model(&["banned", "suspended"])).await?;
            self.create(&models, NEWEST, &model(&["banned"])).await?;
            let shared = [
                key("group:outermost", "member", "group:middle#member"),
                key("group:middle", "member", &format!("{INNERMOST}#member")),
                key("folder:team", "viewer", "group:outermost#member"),
                key(MINUTES, "parent", "folder:team"),
                key(SHELF, "viewer", READER),
            ];
            let (status, body) = self.post("write", &json!({"writes": {"tuple_keys": shared}})).await?;
            ensure!(status == StatusCode::OK, "cannot write the shared tuples: {body}");
            Ok(())
        }
        .boxed()
    }

    fn prepare(&self, _access: Access) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }

    fn change(&self, access: Access, change: Change) -> BoxFuture<'_, Outcome> {
        let mut body = write(access, change);
        body["authorization_model_id"] = any_model().into();
        async move { of_write(self.post("write", &body).await) }.boxed()
    }

    fn check(&self, access: Access) -> BoxFuture<'_, Outcome> {
        let (user, object) = access.question();
        let model = if access.way() == Way::Filter { OLDER } else { any_model() };
        let body = json!({"tuple_key": key(&object, "view", &user), "authorization_model_id": model});
        async move { of_check(self.post("check", &body).await) }.boxed()
    }

    fn way(&self, access: Access) -> &'static str {
        match access.way() {
            Way::Role => "exclusion",
            Way::Filter => "older exclusion",
            way @ (Way::Direct | Way::Group | Way::Scope) => way.name(),
        }
    }
}

impl Store {
    /// Creates the store or a model with a chosen ID, as an import does.
    async fn create(&self, path: &str, id: &str, body: &Value) -> anyhow::Result<()> {
        let (status, body) = self.0.send(Request::post(path).header("portcullis-id", id), body, self.0.timeout).await?;
        ensure!(status == StatusCode::CREATED, "`POST {path}` failed: {body}");
        Ok(())
    }

    async fn post(&self, route: &str, body: &Value) -> anyhow::Result<(StatusCode, Value)> {
        self.0.post(&format!("/stores/{STORE}/{route}"), body).await
    }
}

/// Returns a model in which the viewers of a document or its folder may `view` it, unless they are in an `excluded` relation.
fn model(excluded: &[&str]) -> Value {
    let this = json!({"this": {}});
    let computed = |relation: &str| json!({"computedUserset": {"relation": relation}});
    let users = json!({"directly_related_user_types": [{"type": "user"}]});
    let members = json!({"directly_related_user_types": [{"type": "user"}, {"type": "group", "relation": "member"}]});
    let folders = json!({"directly_related_user_types": [{"type": "folder"}]});
    let inherited =
        json!({"tupleToUserset": {"tupleset": {"relation": "parent"}, "computedUserset": {"relation": "viewer"}}});
    let view = excluded.iter().fold(
        computed("viewer"),
        |base, relation| json!({"difference": {"base": base, "subtract": computed(relation)}}),
    );
    let document = json!({
        "type": "document",
        "relations": {
            "parent": this,
            "banned": this,
            "suspended": this,
            "viewer": {"union": {"child": [this, inherited]}},
            "view": view,
        },
        "metadata": {"relations": {"parent": folders, "banned": users, "suspended": users, "viewer": users}},
    });
    let types = json!([
        {"type": "user"},
        {"type": "group", "relations": {"member": this}, "metadata": {"relations": {"member": members}}},
        {"type": "folder", "relations": {"viewer": this}, "metadata": {"relations": {"viewer": members}}},
        document,
    ]);
    json!({"schema_version": "1.1", "type_definitions": types})
}

/// Returns the request that grants or revokes an access. A repeated revocation succeeds, and must then hold like the first.
fn write(access: Access, change: Change) -> Value {
    let add = |key: Value| json!({"writes": {"tuple_keys": [key], "on_duplicate": "ignore"}});
    let own = |relation| key(&access.document(), relation, &access.user());
    let granting = match access.way() {
        Way::Direct | Way::Role | Way::Filter => own("viewer"),
        Way::Group => key(INNERMOST, "member", &access.user()),
        Way::Scope => key(&access.document(), "parent", SHELF),
    };
    match (change, access.way()) {
        (Change::Grant, _) => add(granting),
        (Change::Revoke, Way::Role) => add(own("banned")),
        (Change::Revoke, Way::Filter) => add(own("suspended")),
        (Change::Revoke, Way::Direct | Way::Group | Way::Scope) => {
            json!({"deletes": {"tuple_keys": [granting], "on_missing": "ignore"}})
        }
    }
}

fn key(object: &str, relation: &str, user: &str) -> Value {
    json!({"object": object, "relation": relation, "user": user})
}

/// Returns the ID of a random model, or the empty ID of a call that pins none.
fn any_model() -> &'static str {
    ["", OLDER, NEWEST][rand::random_range(0..3)]
}

fn of_check(answered: anyhow::Result<(StatusCode, Value)>) -> Outcome {
    match answered {
        Ok((status, body)) => match body["allowed"].as_bool() {
            Some(allowed) if status == StatusCode::OK => {
                Outcome::Ok { answer: if allowed { Answer::Allow } else { Answer::Deny }, revision: 0 }
            }
            _ => Outcome::Fail { error: body["message"].to_string() },
        },
        Err(error) => Outcome::Fail { error: error.to_string() },
    }
}
