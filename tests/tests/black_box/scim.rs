//! SCIM on a secured cluster, with requests in the forms that Entra and Okta document.

use futures::future::try_join_all;
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use serde_json::{Value, json};

use crate::callers::{assert_on_no_disk, key_of, right};
use crate::checks::{VIEWER, assert_allowed, assert_denied, make_viewer, may_view, views};
use crate::curl::{Reply, send};
use crate::large_writes::revision;
use crate::offboarding::{deactivate, reactivate};
use crate::shell::run_by;

const ENTERPRISE: &str = "urn:ietf:params:scim:schemas:extension:enterprise:2.0:User";
const SUBJECT: &str = "urn:portcullis:scim:schemas:extension:2.0:Subject";

/// An identity provider's client for one tenant.
pub(crate) struct Provider<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) key: &'a str,
    pub(crate) tenant: &'a str,
}

/// Returns the key of a caller that has only this right, over one tenant.
pub(crate) async fn key_with(cluster: &Cluster, only: &str, tenant: &str) -> anyhow::Result<String> {
    let (root, name) = (cluster.client(1), format!("{only}-{tenant}"));
    root.for_tenant("system").create_role(requests::role(&name, [format!("tenant#{only}").as_str()])).await?;
    root.create_grant(right(&format!("service:{name}"), &name, tenant)).await?;
    Ok(key_of(root, &format!("service:{name}")).await?.key)
}

impl Provider<'_> {
    /// Sends a request such as `GET /Users` to a node.
    pub(crate) async fn at(&self, node: u64, line: &str, body: &Value) -> anyhow::Result<Reply> {
        let (method, path) = line.split_once(' ').unwrap_or_default();
        let path = path.replace(' ', "+").replace('"', "%22");
        let url = format!("https://{}/t/{}/scim/v2{path}", self.cluster.node(node).http_address, self.tenant);
        let (ca, bearer) =
            (self.cluster.authorities(1).display().to_string(), format!("Authorization: Bearer {}", self.key));
        let json = "Content-Type: application/scim+json; charset=utf-8";
        let body = (!body.is_null()).then(|| body.to_string());
        let args = ["--globoff", "--cacert", &ca, "-X", method, "-H", &bearer, "-H", json];
        send(&url, &args, body.as_deref().map(str::as_bytes)).await
    }

    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(self.at(1, &format!("GET {path}"), &Value::Null).await?.ok())
    }

    /// Creates a resource, and returns its path.
    pub(crate) async fn create(&self, collection: &str, body: Value) -> anyhow::Result<String> {
        let reply = self.at(1, &format!("POST {collection}"), &body).await?;
        assert!(reply.status == 201 && reply.head.contains("content-type: application/scim+json"), "{reply:?}");
        let path = format!("{collection}/{}", reply.json()["id"].as_str().unwrap_or_default());
        assert!(reply.head.contains(&format!("/scim/v2{}", path.to_lowercase())), "{reply:?}");
        Ok(path)
    }

    async fn patch_at(&self, node: u64, path: &str, operations: Value) -> anyhow::Result<Reply> {
        let body = json!({"schemas": ["urn:ietf:params:scim:api:messages:2.0:PatchOp"], "Operations": operations});
        self.at(node, &format!("PATCH {path}"), &body).await
    }

    pub(crate) async fn patch(&self, path: &str, operations: Value) -> anyhow::Result<()> {
        let reply = self.patch_at(1, path, operations).await?;
        assert_eq!(reply.status, if path.starts_with("/Groups") { 204 } else { 200 }, "{reply:?}");
        Ok(())
    }

    pub(crate) async fn set_active(&self, path: &str, is_active: bool) -> anyhow::Result<()> {
        self.patch(path, json!([{"op": "replace", "value": {"active": is_active}}])).await
    }

    pub(crate) async fn rename(&self, path: &str, name: &str) -> anyhow::Result<()> {
        self.patch(path, json!([{"op": "replace", "path": "userName", "value": name}])).await
    }

    pub(crate) async fn delete(&self, path: &str) -> anyhow::Result<()> {
        assert_eq!(self.at(1, &format!("DELETE {path}"), &Value::Null).await?.status, 204);
        Ok(())
    }

    async fn count(&self, path: &str) -> anyhow::Result<Value> {
        Ok(self.get(path).await?["totalResults"].take())
    }
}

fn id(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

async fn entra(idp: &Provider<'_>) -> anyhow::Result<()> {
    let (cluster, reads) = (idp.cluster, views("Ann@x.org", "plan"));
    assert_eq!(idp.get(r#"/Users?aadOptscim062020&filter=userName eq "none""#).await?["Resources"], json!([]));
    let user = json!({
        "externalId": "e1", "userName": "Ann@x.org", "active": true, "meta": {"resourceType": "User"}, "roles": [],
        "emails": [{"primary": true, "type": "work", "value": "A@x.org"}], "name": {"givenName": "Ann"}, "department": null,
    });
    let (ann, bob) = (idp.create("/Users", user).await?, idp.create("/Users", json!({"userName": "bob"})).await?);
    let group =
        idp.create("/Groups", json!({"externalId": "g1", "displayName": "Domain Users", "members": []})).await?;
    idp.at(2, "POST /Groups", &json!({"displayName": "domain users"})).await?.assert_refused(409, "uniqueness");
    let members = |who: &[&String]| who.iter().map(|one| json!({"$ref": null, "value": id(one)})).collect::<Value>();
    idp.patch(&group, json!([{"op": "Add", "path": "members", "value": members(&[&ann, &bob])}])).await?;
    cluster
        .client(1)
        .create_grant(requests::grant("g", "group:Domain%20Users#member", VIEWER, "document:plan"))
        .await?;
    idp.patch(&group, json!([{"op": "Remove", "path": "members", "value": members(&[&bob])}])).await?;
    assert_denied(cluster, &views("bob", "plan")).await;
    let filter = |who| {
        format!(r#"/Groups?excludedAttributes=members&filter=id eq "{}" and members[value eq "{who}"]"#, id(&group))
    };
    assert_eq!((idp.count(&filter(id(&ann))).await?, idp.count(&filter(id(&bob))).await?), (json!(1), json!(0)));
    assert_eq!(idp.get(&format!("{group}?excludedAttributes=members")).await?["members"], Value::Null);

    let changes = json!([
        {"op": "Replace", "path": "userName", "value": "anna@x.org"},
        {"op": "Replace", "path": r#"emails[type eq "work"].value"#, "value": "B@x.org"},
        {"op": "replace", "value": {"name.familyName": "Lee", format!("{ENTERPRISE}:employeeNumber"): "7"}},
    ]);
    idp.patch(&ann, changes).await?;
    assert_allowed(cluster, &reads).await;
    let namesake = idp.create("/Users", json!({"userName": "Ann@x.org"})).await?;
    let named = idp.get(&format!("{namesake}?attributes=subject")).await?;
    assert_eq!(named[SUBJECT]["subject"], format!("user:Ann@x.org+{}", id(&namesake)));

    idp.patch_at(3, &ann, json!([{"op": "Replace", "path": "active", "value": "False"}])).await?.ok();
    assert_denied(cluster, &reads).await;
    let found = &idp.get(r#"/Users?filter=emails[type eq "work"].value eq "b@x.org""#).await?["Resources"][0];
    let shown = json!([found["active"], found["emails"][0]["value"], found[ENTERPRISE], found["groups"][0]["display"]]);
    assert_eq!(shown, json!([false, "B@x.org", {"employeeNumber": "7"}, "Domain Users"]));
    idp.patch(&ann, json!([{"op": "Replace", "path": "active", "value": "True"}])).await?;
    assert_allowed(cluster, &reads).await;

    cluster.client(1).create_grant(right("user:Ann@x.org", "reader", "default")).await?;
    let hers = cluster.node(1).client_of(&key_of(cluster.client(1), "user:Ann@x.org").await?.key)?;
    assert_eq!(idp.at(2, &format!("DELETE {ann}"), &Value::Null).await?.status, 204);
    idp.at(1, &format!("GET {ann}"), &Value::Null).await?.assert_refused(404, r#""status":"404""#);
    idp.patch(&namesake, json!([{"op": "replace", "path": "userName", "value": "other"}])).await?;
    // A later user with the name must not revive her key. Once admitted, it is active, and inherits neither memberships nor rights.
    idp.at(3, "POST /Users", &json!({"userName": "Ann@x.org"})).await?.assert_refused(400, "its API keys");
    cluster.client(1).reactivate_subject(reactivate("user:Ann@x.org")).await?;
    let rehired = idp.create("/Users", json!({"userName": "Ann@x.org"})).await?;
    assert_denied(cluster, &reads).await;
    idp.patch(&group, json!([{"op": "add", "path": "members", "value": members(&[&rehired])}])).await?;
    assert_allowed(cluster, &reads).await;
    assert_eq!(hers.list_roles(<_>::default()).await.unwrap_err().reason(), "PERMISSION_DENIED");
    assert_eq!(idp.at(1, &format!("DELETE {group}"), &Value::Null).await?.status, 204);
    assert_denied(cluster, &reads).await;
    Ok(())
}

async fn okta(idp: &Provider<'_>) -> anyhow::Result<()> {
    let (cluster, root, reads) = (idp.cluster, idp.cluster.client(1), views("cy", "memo"));
    let user =
        json!({"userName": "cy", "locale": "en-US", "groups": [], "password": "qzj8-plain-secret", "active": true});
    let cy = idp.create("/Users", user.clone()).await?;
    idp.at(1, "POST /Users", &user).await?.assert_refused(409, "uniqueness");
    assert_on_no_disk(cluster, b"qzj8-plain-secret")?;
    let group =
        idp.create("/Groups", json!({"displayName": "ops", "members": [{"value": id(&cy), "display": "cy"}]})).await?;
    root.create_grant(requests::grant("o", "group:ops#member", VIEWER, "document:memo")).await?;
    idp.patch(&group, json!([{"op": "replace", "value": {"id": id(&group), "displayName": "operations"}}])).await?;
    assert_allowed(cluster, &reads).await;

    let mut whole = idp.get(&cy).await?;
    whole["active"] = false.into();
    assert_eq!(idp.at(2, &format!("PUT {cy}"), &whole).await?.ok()["active"], false);
    assert_denied(cluster, &reads).await;
    assert_eq!(idp.at(1, &format!("PUT {cy}"), &json!({"userName": "cy"})).await?.ok()["active"], false);
    assert_eq!(root.reactivate_subject(reactivate("user:cy")).await.unwrap_err().reason(), "SCIM_USER_INACTIVE");
    root.deactivate_subject(deactivate("user:cy")).await?;
    idp.set_active(&cy, true).await?;
    assert_denied(cluster, &reads).await;
    root.reactivate_subject(reactivate("user:cy")).await?;
    assert_allowed(cluster, &reads).await;

    // A member that SCIM did not provision outlasts a replacement.
    root.write_relationships(crate::revocation::touch(&["group:ops#member@user:robot"])).await?;
    idp.patch(&group, json!([{"op": "replace", "path": "members", "value": []}])).await?;
    assert_denied(cluster, &reads).await;
    assert_allowed(cluster, &views("robot", "memo")).await;

    // A deleted user without keys leaves nothing in the way of its name.
    assert_eq!(idp.at(1, &format!("DELETE {cy}"), &Value::Null).await?.status, 204);
    let cy = idp.create("/Users", user).await?;
    idp.patch(&group, json!([{"op": "add", "path": "members", "value": [{"value": id(&cy)}]}])).await?;
    assert_allowed(cluster, &reads).await;

    let all = idp.get("/Users?startIndex=1&count=100").await?;
    let page = idp.get("/Users?startIndex=2&count=2").await?;
    assert_eq!(page["Resources"], json!([all["Resources"][1], all["Resources"][2]]));
    assert_eq!(json!([page["totalResults"], page["startIndex"], page["itemsPerPage"]]), json!([4, 2, 2]));
    Ok(())
}

async fn races(idp: &Provider<'_>) -> anyhow::Result<()> {
    let same = json!({"userName": "racer"});
    let created = try_join_all((0..6).map(|nth| idp.at(1 + nth % 3, "POST /Users", &same))).await?;
    let mut statuses: Vec<u16> = created.iter().map(|reply| reply.status).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [201, 409, 409, 409, 409, 409]);
    let winner = created.iter().find(|reply| reply.status == 201).map_or_default(Reply::json);
    let path = format!("/Users/{}", winner["id"].as_str().unwrap_or_default());
    let add = |nth: u64| json!([{"op": "add", "path": "emails", "value": [{"value": format!("{nth}@x.org")}]}]);
    try_join_all((0..9).map(|nth| idp.patch_at(1 + nth % 3, &path, add(nth)))).await?;
    assert_eq!(idp.get(&path).await?["emails"].as_array().map(Vec::len), Some(9));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn entra_and_okta_provision_users_and_groups_on_every_node() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(3, &[]).await?;
    let (root, key) =
        (key_of(cluster.client(1), "user:root").await?.key, key_with(&cluster, "provision", "default").await?);
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    idp.at(1, "GET /Users", &Value::Null).await?.assert_refused(400, "scim enable");
    run_by(&cluster, &root, &["--tenant=system", "scim", "enable"]).await?.assert_refused(&["select another tenant"]);
    run_by(&cluster, &root, &["scim", "enable", "--user=user:{nick}"]).await?.assert_refused(&["{userName}"]);
    run_by(&cluster, &root, &["scim", "enable"]).await?.done();
    make_viewer(cluster.client(1)).await?;
    let other = key_with(&cluster, "write", "default").await?;
    for (key, tenant, status) in [("wrong", "default", 401), (&*other, "default", 403), (&*key, "other", 403)] {
        let stranger = Provider { key, tenant, ..idp };
        stranger.at(1, "GET /Schemas", &Value::Null).await?.assert_refused(status, "messages:2.0:Error");
    }
    entra(&idp).await?;
    okta(&idp).await?;
    races(&idp).await?;
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_group_leaves_the_groups_of_an_earlier_template() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let key = key_of(cluster.client(1), "user:root").await?.key;
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(requests::grant("g", "group:admins#member", VIEWER, "document:plan")).await?;
    run_by(&cluster, &key, &["scim", "enable"]).await?.done();
    let ann = idp.create("/Users", json!({"userName": "ann"})).await?;
    let admins = idp.create("/Groups", json!({"displayName": "admins"})).await?;
    run_by(&cluster, &key, &["scim", "enable", "--group=team:{displayName}"]).await?.done();
    let interns = json!({"displayName": "interns", "members": [{"value": id(&ann)}]});
    let first = idp.create("/Groups", interns.clone()).await?;
    idp.patch(&admins, json!([{"op": "add", "path": "members", "value": [{"value": id(&first)}]}])).await?;
    assert_allowed(&cluster, &views("ann", "plan")).await;
    assert_eq!(idp.at(1, &format!("DELETE {first}"), &Value::Null).await?.status, 204);
    idp.create("/Groups", interns).await?;
    assert_denied(&cluster, &views("ann", "plan")).await;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn users_are_exported_deactivated_in_a_full_cluster_and_erased() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_authenticated(1, &[]).await?;
    let (key, folder) = (key_of(cluster.client(1), "user:root").await?.key, tempfile::tempdir()?);
    let file = folder.path().join("export").display().to_string();
    run_by(&cluster, &key, &["scim", "enable", "--user=user:{externalId}"]).await?.done();
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    let eve = idp.create("/Users", json!({"userName": "quixote", "externalId": "e7", "title": "zebulon"})).await?;
    let group = idp.create("/Groups", json!({"displayName": "g", "members": [{"value": id(&eve)}]})).await?;
    // The provider must see a reactivation that happened while SCIM was disabled.
    idp.set_active(&eve, false).await?;
    run_by(&cluster, &key, &["scim", "disable"]).await?.done();
    cluster.client(1).reactivate_subject(reactivate("user:e7")).await?;
    run_by(&cluster, &key, &["scim", "enable", "--user=user:{externalId}"]).await?.done();
    assert_eq!(idp.get(&eve).await?["active"], true);
    run_by(&cluster, &key, &["tenant", "export", "default", &file]).await?.done();
    let imported = run_by(&cluster, &key, &["tenant", "import", &file, "--name", "copy"]).await?;
    assert_eq!(imported.status, Some(0), "{imported:?}");
    let copy = Provider { tenant: "copy", ..idp };
    assert_eq!(
        copy.get(r#"/Users?filter=userName eq "quixote""#).await?["Resources"][0]["groups"][0]["value"],
        id(&group)
    );
    run_by(&cluster, &key, &["audit", "erase", "user:e7"]).await?.assert_refused(&["is SCIM user"]);
    assert_eq!(copy.at(1, &format!("DELETE {eve}"), &Value::Null).await?.status, 204);

    let quotas = Some(v1::Quotas { storage_bytes: Some(1), writes_per_second: Some(1), ..<_>::default() });
    let limit = v1::ConfigureTenantRequest { id: "default".to_owned(), quotas, ..<_>::default() };
    cluster.client(1).configure_tenant(limit).await?;
    idp.at(1, "POST /Users", &json!({"userName": "more", "externalId": "m"})).await?.assert_refused(429, "quota");
    cluster.kill(1)?;
    cluster.set_flags(1, &["--tls", "--disk-reserve-mib", "1000000000000"]);
    cluster.restart(1).await?;
    let (idp, late) = (Provider { cluster: &cluster, key: &key, tenant: "default" }, json!({"displayName": "late"}));
    let is_full = async || Ok(idp.at(1, "POST /Groups", &late).await?.body.contains("of disk left"));
    wait::until_true("the disk to count as full", WAIT_TIMEOUT, is_full).await?;
    let leaving = json!({"userName": "quixote", "title": "zebulon, who has left", "active": false});
    idp.at(1, &format!("PUT {eve}"), &leaving).await?.ok();
    idp.patch(&group, json!([{"op": "remove", "path": format!(r#"members[value eq "{}"]"#, id(&eve))}])).await?;
    assert!(run_by(&cluster, &key, &["deactivation", "list"]).await?.done().contains("user:e7"));

    let records = async || {
        anyhow::Ok(run_by(&cluster, &key, &["audit", "tail", "-n", "100", "--records", "-o", "json"]).await?.done())
    };
    assert!(records().await?.contains("zebulon"));
    run_by(&cluster, &key, &["audit", "erase", "user:e7"]).await?.done();
    assert_eq!(idp.count("/Users").await?, 0);
    let records = records().await?;
    assert!(records.contains("Provision") && !records.contains("zebulon") && !records.contains("quixote"), "{records}");
    cluster.finish()
}

/// Starts a node with SCIM, at which each of `names` may view the plan. Returns it with an administrator's key.
pub(crate) async fn with_viewers(names: &[&str], flags: &[&str]) -> anyhow::Result<(Cluster, String)> {
    let cluster = Cluster::start_authenticated(1, flags).await?;
    let key = key_of(cluster.client(1), "user:root").await?.key;
    run_by(&cluster, &key, &["scim", "enable"]).await?.done();
    make_viewer(cluster.client(1)).await?;
    for name in names {
        cluster.client(1).create_grant(v1::CreateGrantRequest { id: String::new(), ..may_view(name, "plan") }).await?;
    }
    Ok((cluster, key))
}

pub(crate) async fn assert_viewers(cluster: &Cluster, allowed: &[&str], denied: &[&str]) {
    for name in allowed {
        assert_allowed(cluster, &views(name, "plan")).await;
    }
    for name in denied {
        assert_denied(cluster, &views(name, "plan")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deactivation_covers_every_name_that_a_user_has_had() -> anyhow::Result<()> {
    let names = ["Ann", "ann", "Ray", "ray", "Lee", "lee"];
    let (cluster, key) = with_viewers(&names, &[]).await?;
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    let ann = idp.create("/Users", json!({"userName": "Ann"})).await?;
    idp.rename(&ann, "Ray").await?;
    idp.rename(&ann, "Lee").await?;
    idp.set_active(&ann, false).await?;
    assert_viewers(&cluster, &[], &names).await;

    // A newcomer with her middle name neither gets its grants nor ends them.
    let newcomer = idp.create("/Users", json!({"userName": "Ray"})).await?;
    assert_viewers(&cluster, &[], &names).await;
    idp.delete(&newcomer).await?;

    let folder = tempfile::tempdir()?;
    let file = folder.path().join("export").display().to_string();
    run_by(&cluster, &key, &["tenant", "export", "default", &file]).await?.done();
    run_by(&cluster, &key, &["tenant", "import", &file, "--name", "copy"]).await?.done();
    Provider { tenant: "copy", ..idp }.set_active(&ann, true).await?;
    let left = run_by(&cluster, &key, &["--tenant=copy", "deactivation", "list"]).await?.done();
    assert!(left.split_whitespace().all(|word| word != "user:lee"), "{left}");

    idp.set_active(&ann, true).await?;
    // The deleted newcomer's tokens may still be valid.
    assert_viewers(&cluster, &["Ann", "ann", "Lee", "lee"], &["Ray", "ray"]).await;
    for name in ["user:Ray", "user:ray"] {
        run_by(&cluster, &key, &["deactivation", "remove", name]).await?.done();
    }
    assert_viewers(&cluster, &names, &[]).await;
    idp.delete(&ann).await?;
    for name in ["Ray", "lee"] {
        idp.create("/Users", json!({"userName": name})).await?;
    }
    assert_viewers(&cluster, &[], &names).await;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_has_passed_to_another_user_follows_that_user() -> anyhow::Result<()> {
    let (cluster, key) = with_viewers(&["ann", "desk", "Bob"], &[]).await?;
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    let ann = idp.create("/Users", json!({"userName": "ann"})).await?;
    let bob = idp.create("/Users", json!({"userName": "Bob"})).await?;
    for (user, name) in [(&ann, "desk"), (&ann, "lee"), (&bob, "desk"), (&ann, "Bob")] {
        idp.rename(user, name).await?;
    }
    idp.set_active(&ann, false).await?;
    assert_viewers(&cluster, &["desk", "Bob"], &["ann"]).await;
    idp.set_active(&bob, false).await?;
    idp.delete(&ann).await?;
    assert_viewers(&cluster, &[], &["desk", "Bob"]).await;
    idp.set_active(&bob, true).await?;
    assert_viewers(&cluster, &["desk", "Bob"], &["ann"]).await;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alias_of_active_users_is_allowed_and_cannot_be_erased() -> anyhow::Result<()> {
    let (cluster, key) = with_viewers(&["desk"], &[]).await?;
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    let ann = idp.create("/Users", json!({"userName": "ann"})).await?;
    let bob = idp.create("/Users", json!({"userName": "bob"})).await?;
    idp.rename(&ann, "desk").await?;
    idp.rename(&ann, "lee").await?;
    idp.set_active(&ann, false).await?;
    idp.rename(&bob, "desk").await?;
    assert_viewers(&cluster, &[], &["desk"]).await;
    idp.set_active(&ann, true).await?;
    assert_viewers(&cluster, &["desk"], &[]).await;
    run_by(&cluster, &key, &["audit", "erase", "user:lee"]).await?.assert_refused(&["is an alias"]);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_else_in_a_request_blocks_its_removals() -> anyhow::Result<()> {
    let (cluster, key) = with_viewers(&[], &[]).await?;
    cluster.client(1).create_grant(requests::grant("g", "group:eng#member", VIEWER, "document:plan")).await?;
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    let (ann, bob) = (
        idp.create("/Users", json!({"userName": "ann"})).await?,
        idp.create("/Users", json!({"userName": "bob"})).await?,
    );
    let members = |op: &str, who: &str| json!({"op": op, "path": "members", "value": [{"value": id(who)}]});
    let set = |path: &str, value: Value| json!({"op": "replace", "path": path, "value": value});
    let listed = json!([{"value": id(&ann)}, {"value": "gone"}]);
    let eng = idp.create("/Groups", json!({"displayName": "eng", "members": listed})).await?;
    idp.create("/Groups", json!({"displayName": "ops"})).await?;
    let (off, on) =
        ((set("active", false.into()), members("remove", &ann)), (set("active", true.into()), members("add", &ann)));
    for (path, other, status) in [
        (&ann, set("shoeSize", 9.into()), 200),
        (&ann, set("emails", 9.into()), 400),
        (&ann, set("userName", "bob".into()), 409),
        (&ann, json!({"op": "move"}), 400),
        (&eng, members("add", "gone"), 204),
        (&eng, set("displayName", "ops".into()), 409),
    ] {
        let (off, on) = if *path == ann { (&off.0, &on.0) } else { (&off.1, &on.1) };
        assert_viewers(&cluster, &["ann"], &[]).await;
        assert_eq!(idp.patch_at(1, path, json!([other, off])).await?.status, status, "{other}");
        assert_viewers(&cluster, &[], &["ann"]).await;
        idp.patch(path, json!([on])).await?;
    }
    let kept = json!({"op": "add", "path": "members", "value": [{"value": id(&ann)}, 9]});
    assert_eq!(idp.patch_at(1, &eng, json!([{"op": "remove", "path": "members"}, kept])).await?.status, 400);
    assert_viewers(&cluster, &["ann"], &[]).await;
    // A refused request adds nobody, and a mistake that stands alone is reported.
    let refused = json!([members("replace", &bob), set("displayName", "ops".into())]);
    idp.patch_at(1, &eng, refused).await?.assert_refused(409, "ends access was applied");
    assert_viewers(&cluster, &[], &["ann", "bob"]).await;
    idp.patch_at(1, &eng, json!([members("add", "gone")])).await?.assert_refused(400, "create it first");
    let misspelt = json!([set("title", "t".into()), set("activ", false.into())]);
    idp.patch_at(1, &ann, misspelt).await?.assert_refused(400, "`activ`");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_group_loses_its_members_before_it_leaves_a_banned_parent() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let key = key_of(cluster.client(1), "user:root").await?.key;
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    let run = async |line: &str| run_by(&cluster, &key, &line.split(' ').collect::<Vec<_>>()).await;
    let schema = "definition user {}\ndefinition team { relation member: user }\ndefinition group { relation member: user | team#member }
        definition doc {\n relation viewer: team#member\n relation banned: group#member\n permission view = viewer - banned\n}";
    let folder = tempfile::tempdir()?;
    run(&format!("schema write {}", crate::credentials::write(folder.path(), "schema.zed", schema)?)).await?.done();
    run("scim enable --group=team:{displayName}").await?.done();
    let team = idp.create("/Groups", json!({"displayName": "in"})).await?;
    run("scim enable --group=group:{displayName}").await?.done();
    idp.create("/Groups", json!({"displayName": "out", "members": [{"value": id(&team)}]})).await?;
    run("relationship create team:in#member@user:eve doc:a#viewer@team:in#member doc:a#banned@group:out#member")
        .await?
        .done();
    let first = revision(&cluster).await?;
    assert_eq!(idp.at(1, &format!("DELETE {team}"), &Value::Null).await?.status, 204);
    for at in first..=revision(&cluster).await? {
        assert_eq!(run(&format!("check user:eve view doc:a --at {at}")).await?.status, Some(1), "at {at}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_move_within_a_banned_group_lifts_no_ban() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let key = key_of(cluster.client(1), "user:root").await?.key;
    let idp = Provider { cluster: &cluster, key: &key, tenant: "default" };
    let run = async |line: &str| run_by(&cluster, &key, &line.split(' ').collect::<Vec<_>>()).await;
    let schema = "definition user {}\ndefinition group { relation member: user | group#member }
        definition doc {\n relation viewer: user:*\n relation banned: group#member\n permission view = viewer - banned\n}";
    let folder = tempfile::tempdir()?;
    run(&format!("schema write {}", crate::credentials::write(folder.path(), "schema.zed", schema)?)).await?.done();
    run("scim enable --group=group:{displayName}").await?.done();
    let eve = idp.create("/Users", json!({"userName": "eve"})).await?;
    let bob = idp.create("/Users", json!({"userName": "bob"})).await?;
    let team = idp.create("/Groups", json!({"displayName": "team", "members": [{"value": id(&eve)}]})).await?;
    for (name, old, new) in [("nested", &eve, &team), ("flattened", &team, &eve)] {
        let members = json!([{"value": id(old)}, {"value": id(&bob)}]);
        let group = idp.create("/Groups", json!({"displayName": name, "members": members})).await?;
        run(&format!("relationship create doc:{name}#viewer@user:* doc:{name}#banned@group:{name}#member"))
            .await?
            .done();
        let taken = json!({"displayName": "team", "members": [{"value": id(new)}]});
        assert_eq!(idp.at(1, &format!("PUT {group}"), &taken).await?.status, 409);
        assert_eq!(run(&format!("check user:eve view doc:{name}")).await?.status, Some(1), "{name}");
        assert_eq!(run(&format!("check user:bob view doc:{name}")).await?.status, Some(0), "{name}");
    }
    let [only_eve, only_bob] = [&eve, &bob].map(|user| json!({"value": id(user)}));
    let pair = idp.create("/Groups", json!({"displayName": "pair", "members": [only_eve, only_bob]})).await?;
    let pair = json!({"value": id(&pair)});
    let group = idp.create("/Groups", json!({"displayName": "both", "members": [only_eve, pair]})).await?;
    let patch = json!({"Operations": [
        {"op": "add", "path": "members", "value": [only_eve]},
        {"op": "remove", "path": "members", "value": [pair]},
        {"op": "replace", "path": "displayName", "value": "team"},
    ]});
    assert_eq!(idp.at(1, &format!("PATCH {group}"), &patch).await?.status, 409);
    assert_eq!(run("check user:bob member group:both").await?.status, Some(1));
    cluster.finish()
}
