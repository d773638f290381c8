//! Calls OpenFGA's HTTP routes.

use portcullis_tests::Cluster;
use serde_json::{Value, json};

use super::text::{self, items, key, keys, sorted};
use crate::curl::{self, JSON, Reply};

/// One caller at one node.
#[derive(Clone)]
pub(super) struct Api {
    origin: String,
    pub(super) grpc_origin: String,
    /// The arguments of `curl` for TLS and the credential.
    pub(super) args: Vec<String>,
}

/// Calls about one store.
#[derive(Clone)]
pub(super) struct Store {
    pub(super) api: Api,
    pub(super) id: String,
    /// The model that the calls pin, if it is not empty.
    pub(super) model: String,
}

impl Api {
    pub(super) fn of(cluster: &Cluster, node: u64) -> Self {
        Self::new("http", cluster, node, Vec::new())
    }

    /// Returns a caller of a secured cluster, which sends no credential if `key` is empty.
    pub(super) fn with_key(cluster: &Cluster, node: u64, key: &str) -> Self {
        let mut args = vec!["--cacert".to_owned(), cluster.authorities(1).display().to_string()];
        if !key.is_empty() {
            args.extend(["-H".to_owned(), format!("Authorization: Bearer {key}")]);
        }
        Self::new("https", cluster, node, args)
    }

    fn new(scheme: &str, cluster: &Cluster, node: u64, args: Vec<String>) -> Self {
        let node = cluster.node(node);
        let [origin, grpc_origin] = [&node.http_address, &node.client_address].map(|it| format!("{scheme}://{it}"));
        Self { origin, grpc_origin, args }
    }

    /// Sends a request to a path below `/stores`. A body of `null` is left out.
    pub(super) async fn send(&self, verb: &str, path: &str, body: &Value) -> anyhow::Result<Reply> {
        let args: Vec<&str> = self.args.iter().map(String::as_str).chain(JSON).chain(["-X", verb]).collect();
        let body = (!body.is_null()).then(|| body.to_string());
        curl::send(&format!("{}/stores{path}", self.origin), &args, body.as_ref().map(String::as_bytes)).await
    }

    pub(super) async fn get(&self, path: &str) -> anyhow::Result<Reply> {
        self.send("GET", path, &Value::Null).await
    }

    pub(super) async fn create_store(&self, name: &str) -> anyhow::Result<Store> {
        let id = created(&self.send("POST", "", &json!({"name": name})).await?, "id");
        Ok(Store { api: self.clone(), id, model: String::new() })
    }

    /// Returns the IDs of all stores.
    pub(super) async fn stores(&self) -> anyhow::Result<Vec<String>> {
        Ok(sorted(text::strings(&self.get("").await?.ok()["stores"], "id")))
    }
}

impl Store {
    pub(super) fn at(&self, api: &Api) -> Self {
        Self { api: api.clone(), ..self.clone() }
    }

    pub(super) async fn send(&self, verb: &str, path: &str, body: &Value) -> anyhow::Result<Reply> {
        self.api.send(verb, &format!("/{}{path}", self.id), body).await
    }

    pub(super) async fn get(&self, path: &str) -> anyhow::Result<Reply> {
        self.send("GET", path, &Value::Null).await
    }

    /// Sends a request that pins the model.
    pub(super) async fn post(&self, path: &str, mut body: Value) -> anyhow::Result<Reply> {
        body["authorization_model_id"] = self.model.as_str().into();
        self.send("POST", path, &body).await
    }

    pub(super) async fn remove(&self) -> anyhow::Result<()> {
        let reply = self.send("DELETE", "", &Value::Null).await?;
        assert_eq!((reply.status, reply.body.as_str()), (204, ""));
        Ok(())
    }

    pub(super) async fn write_model(&self, model: &str) -> anyhow::Result<Reply> {
        self.send("POST", "/authorization-models", &text::model(model)).await
    }

    /// Writes a model, and returns calls that pin it.
    pub(super) async fn add_model(&self, model: &str) -> anyhow::Result<Self> {
        Ok(Self { model: created(&self.write_model(model).await?, "authorization_model_id"), ..self.clone() })
    }

    pub(super) async fn put_assertions(&self, assertions: &Value) -> anyhow::Result<()> {
        let reply =
            self.send("PUT", &format!("/assertions/{}", self.model), &json!({"assertions": assertions})).await?;
        assert_eq!((reply.status, reply.body.as_str()), (204, ""));
        Ok(())
    }

    pub(super) async fn write(&self, tuples: &str) -> anyhow::Result<Reply> {
        self.post("/write", json!({"writes": {"tuple_keys": keys(tuples)}})).await
    }

    pub(super) async fn delete(&self, tuples: &str) -> anyhow::Result<Reply> {
        self.post("/write", json!({"deletes": {"tuple_keys": keys(tuples)}})).await
    }

    /// Returns the first page of tuples, sorted.
    pub(super) async fn tuples(&self) -> anyhow::Result<Vec<String>> {
        let page = self.post("/read", json!({})).await?.ok();
        Ok(sorted(items(&page["tuples"]).iter().map(|tuple| text::tuple(&tuple["key"]))))
    }

    /// Returns a page of changes, and its token.
    pub(super) async fn changes(&self, token: &str) -> anyhow::Result<(Vec<String>, String)> {
        let page = self.get(&format!("/changes?continuation_token={token}")).await?.ok();
        let changes = items(&page["changes"]).iter().map(text::change).collect();
        Ok((changes, page["continuation_token"].as_str().unwrap().to_owned()))
    }

    pub(super) async fn allows(&self, question: &str, contextual: &str) -> anyhow::Result<bool> {
        let body = json!({"tuple_key": key(question), "contextual_tuples": {"tuple_keys": keys(contextual)}});
        Ok(self.post("/check", body).await?.ok()["allowed"].as_bool().unwrap())
    }

    /// Returns the documents that a user can view, sorted.
    pub(super) async fn documents(&self, user: &str, contextual: &str) -> anyhow::Result<Vec<String>> {
        let listed = self.post("/list-objects", documents_of(user, contextual)).await?.ok();
        Ok(sorted(items(&listed["objects"]).iter().map(|object| object.as_str().unwrap())))
    }

    /// Returns the IDs of the users that can view `doc:a`, sorted.
    pub(super) async fn users(&self, contextual: &str) -> anyhow::Result<Vec<String>> {
        let listed = self.post("/list-users", users_of_a(contextual)).await?.ok();
        Ok(sorted(items(&listed["users"]).iter().map(|user| user["object"]["id"].as_str().unwrap())))
    }

    pub(super) async fn viewers(&self, users: &str) -> anyhow::Result<String> {
        self.viewers_with(users, "").await
    }

    /// Returns those of some sorted users that can view `doc:a`. Checks, batches and lists must agree.
    pub(super) async fn viewers_with(&self, users: &str, contextual: &str) -> anyhow::Result<String> {
        let question = |user: &str| format!("doc:a#can_view@user:{user}");
        let contextual_tuples = json!({"tuple_keys": keys(contextual)});
        let item = |user: &str| json!({"tuple_key": key(&question(user)), "correlation_id": user, "contextual_tuples": contextual_tuples});
        let batch =
            self.post("/batch-check", json!({"checks": users.split(' ').map(item).collect::<Value>()})).await?.ok();
        let mut viewers = Vec::new();
        for user in users.split(' ') {
            let allowed = self.allows(&question(user), contextual).await?;
            assert_eq!(batch["result"][user], json!({"allowed": allowed}), "{user}");
            assert_eq!(self.documents(user, contextual).await?.iter().any(|it| it == "doc:a"), allowed, "{user}");
            if allowed {
                viewers.push(user);
            }
        }
        assert_eq!(self.users(contextual).await?, viewers);
        Ok(viewers.join(" "))
    }
}

/// Returns a request of `ListObjects` or `StreamedListObjects`.
pub(super) fn documents_of(user: &str, contextual: &str) -> Value {
    let contextual = json!({"tuple_keys": keys(contextual)});
    json!({"type": "doc", "relation": "can_view", "user": format!("user:{user}"), "contextual_tuples": contextual})
}

/// Returns a request of `ListUsers`.
pub(super) fn users_of_a(contextual: &str) -> Value {
    json!({
        "object": {"type": "doc", "id": "a"},
        "relation": "can_view",
        "user_filters": [{"type": "user"}],
        "contextual_tuples": keys(contextual),
    })
}

#[track_caller]
fn created(reply: &Reply, field: &str) -> String {
    assert_eq!(reply.status, 201, "{reply:?}");
    reply.json()[field].as_str().unwrap().to_owned()
}
