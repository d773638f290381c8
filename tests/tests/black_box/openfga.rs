//! OpenFGA's API together with the features that OpenFGA lacks. Its own suites, in `tests/interop/openfga`, judge the answers.

mod api;
mod governance;
mod grpc;
mod import;
mod lists;
mod methods;
mod native;
mod recovery;
mod restrictions;
mod rights;
mod shards;
mod text;

use portcullis_tests::Cluster;
use serde_json::{Value, json};

use crate::tenant_export::run;
use api::{Api, Store};

const OLDER: &str = "
    group#member: [user]
    doc#banned: [user]
    doc#viewer: [user, user with gate, group#member]
    doc#can_view: viewer but not banned";
/// It ignores groups and bans, and has owners.
const NEWEST: &str = "
    group#member: [user]
    doc#owner: [user]
    doc#viewer: [user, user with gate] or owner
    doc#can_view: viewer";
/// The tuples that are written under [`OLDER`].
const TUPLES: &str = "doc:a#banned@user:eve doc:a#viewer@group:eng#member doc:a#viewer@user:ann \
    doc:a#viewer@user:cat[true] doc:a#viewer@user:dan[false] doc:a#viewer@user:eve group:eng#member@user:bob";
/// The tuple that is written under [`NEWEST`].
const OWNER: &str = "doc:a#owner@user:olga";
const USERS: &str = "ann bob cat dan eve olga";

/// A store with two models, each of which ignores some of its tuples.
struct Sample {
    /// Calls that pin no model.
    store: Store,
    /// Calls that pin [`OLDER`].
    older: Store,
    /// Calls that pin [`NEWEST`].
    newest: Store,
}

impl Sample {
    async fn create(api: &Api) -> anyhow::Result<Self> {
        let store = api.create_store("sample").await?;
        let older = store.add_model(OLDER).await?;
        store.write(TUPLES).await?.ok();
        older.put_assertions(&assertions()).await?;
        let newest = store.add_model(NEWEST).await?;
        store.write(OWNER).await?.ok();
        Ok(Self { store, older, newest })
    }

    /// Returns the same store at another node, or for another caller.
    fn at(&self, api: &Api) -> Self {
        Self { store: self.store.at(api), older: self.older.at(api), newest: self.newest.at(api) }
    }

    /// Asserts that the store has everything that [`Sample::create`] wrote, and decides accordingly.
    async fn assert_intact(&self) -> anyhow::Result<()> {
        let Self { store, older, newest } = self;
        assert_eq!(store.get("").await?.ok()["name"], "sample");
        let models = store.get("/authorization-models").await?.ok();
        assert_eq!(text::strings(&models["authorization_models"], "id"), [newest.model.as_str(), older.model.as_str()]);
        assert_eq!(older.get(&format!("/assertions/{}", older.model)).await?.ok()["assertions"], assertions());
        assert_eq!(store.tuples().await?, text::sorted(TUPLES.split(' ').chain([OWNER])));
        assert_eq!(older.viewers(USERS).await?, "ann bob cat");
        assert_eq!(store.viewers(USERS).await?, "ann cat eve olga");
        assert_eq!(newest.viewers(USERS).await?, "ann cat eve olga");
        Ok(())
    }
}

fn assertions() -> Value {
    let key = text::key("doc:a#can_view@user:bob");
    json!([{"tuple_key": key, "expectation": true, "contextual_tuples": [], "context": null}])
}

/// Runs a command that must succeed, and returns its output. Its arguments are separated by `|`.
async fn must(cluster: &Cluster, line: &str) -> String {
    let ran = run(cluster, line).await;
    assert_eq!(ran.status, Some(0), "{line}: {ran:?}");
    ran.stdout
}
