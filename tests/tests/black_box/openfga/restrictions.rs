//! Locks, deactivations and quotas in a store.

use portcullis_client::v1;
use portcullis_tests::{Cluster, requests};

use super::api::Api;
use super::{NEWEST, OLDER, Sample, USERS, must};

/// Returns a model in which `included` is the only other relation that makes a user a member of a group.
fn with_members(included: &str) -> String {
    format!(
        "group#former: [user]
         group#recent: [user]
         group#member: [user, user with gate] or {included}
         folder#viewer: [user]
         doc#parent: [folder, folder with gate]
         doc#can_view: [user]"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_covers_the_members_under_every_model() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_spilling_node(2).await?;
    let store = Api::of(&cluster, 1).create_store("locked").await?;
    let older = store.add_model(&with_members("former")).await?;
    store.add_model(&with_members("recent")).await?;
    let users = "direct former free recent";
    let viewers: Vec<String> = users.split(' ').map(|user| format!("doc:a#can_view@user:{user}")).collect();
    store.write(&viewers.join(" ")).await?.ok();
    store.write("group:g#member@user:direct group:g#former@user:former group:g#recent@user:recent").await?.ok();
    store.write("doc:a#parent@folder:f").await?.ok();
    // A contextual tuple hides the stored one of the same key.
    let hiding = "group:g#member@user:direct[false] doc:a#parent@folder:f[false]";
    assert!(!store.allows("group:g#member@user:direct", hiding).await?);

    let client = cluster.client(1).for_tenant(&store.id);
    client.create_lock(requests::lock("group", "group:g#member")).await?;
    let nodes = [1, 2].map(|node| Api::of(&cluster, node));
    for (api, contextual) in nodes.iter().flat_map(|api| [(api, ""), (api, hiding)]) {
        assert_eq!(store.at(api).viewers_with(users, contextual).await?, "free");
        assert_eq!(older.at(api).viewers_with(users, contextual).await?, "free");
    }
    store.write_model("doc#can_view: [user]").await?.assert_refused(400, "invalid_authorization_model");
    client.delete_lock(requests::unlock("group")).await?;
    assert_eq!(older.viewers(users).await?, users);

    client.create_lock(requests::lock("folder", "folder:f")).await?;
    for (api, contextual) in nodes.iter().flat_map(|api| [(api, ""), (api, hiding)]) {
        assert_eq!(store.at(api).viewers_with("free", contextual).await?, "");
        assert_eq!(older.at(api).viewers_with("free", contextual).await?, "");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_can_rest_on_an_older_model_and_no_new_one_frees_it() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let store = Api::of(&cluster, 1).create_store("locked").await?;
    let older = store.add_model("team#member: [user]\n doc#parent: [doc]\n doc#can_view: [user]").await?;
    store
        .write("team:t#member@user:ann doc:a#can_view@user:ann doc:a#can_view@user:bob doc:a#parent@doc:top")
        .await?
        .ok();
    store.add_model("doc#can_view: [user]").await?;
    let client = cluster.client(1).for_tenant(&store.id);
    assert!(client.create_lock(requests::lock("typo", "team:t#membre")).await.is_err());
    for (id, target, left) in [("team", "team:t#member", "bob"), ("top", "doc:top", "")] {
        client.create_lock(requests::lock(id, target)).await?;
        store.add_model("doc#owner: [user]\n doc#can_view: [user] or owner").await?;
        for caller in [&store, &older] {
            assert_eq!(caller.viewers("ann bob").await?, left);
        }
    }
    for line in [
        "role|create|viewer|--permission|doc#can_view",
        "entitlement|create|see|--role|viewer|--scope|doc:b|--who|user:ann|--max|1h",
    ] {
        must(&cluster, &format!("--tenant|{}|{line}", store.id)).await;
    }
    let request = format!("--tenant|{}|--as|user:ann|request|create|see|--reason|work", store.id);
    crate::tenant_export::assert_fails(&cluster, &request, "lock").await;
    let explain = format!("--tenant|{}|check|user:ann|can_view|doc:a|--explain", store.id);
    let explained = crate::tenant_export::run(&cluster, &explain).await;
    assert!(explained.stdout.contains("team:t#member"), "{explained:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contextual_tuple_overrides_only_a_direct_one() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let store = Api::of(&cluster, 1).create_store("bans").await?;
    let model = "group#member: [user]
        doc#parent: [doc with gate]
        doc#banned: [user with gate, group#member with gate] or banned from parent
        doc#can_view: [user] but not banned";
    store.add_model(model).await?;
    store.write("doc:a#can_view@user:ann doc:a#can_view@user:bob doc:a#can_view@user:cat").await?.ok();
    store.write("group:g#member@user:bob doc:top#banned@user:cat[true]").await?.ok();
    let bans = "doc:a#banned@user:ann[true] doc:a#banned@group:g#member[true] doc:a#parent@doc:top[true]";
    store.write(bans).await?.ok();
    let lifted = bans.replace("true", "false");
    let (direct, others) = lifted.split_once(' ').unwrap();
    assert_eq!(store.viewers_with("ann bob cat", "doc:a#banned@group:g#member[false]").await?, "");
    assert!(!store.allows("doc:a#can_view@user:cat", others).await?);
    assert!(store.allows("doc:a#can_view@user:ann", direct).await?);
    store.post("/list-objects", super::api::documents_of("ann", direct)).await?.assert_refused(400, "stored ban");
    assert!(!store.allows("doc:a#parent@doc:top", &lifted).await?);

    // An arrow also follows the members of this group.
    store.add_model("user#boss: [user]\n group#member: [user with gate]\n group#boss: boss from member\n doc#can_view: [group#member]").await?;
    store.write("group:h#member@user:dan[true] doc:a#can_view@group:h#member").await?.ok();
    assert_eq!(store.viewers("dan").await?, "dan");
    assert_eq!(store.viewers_with("dan", "group:h#member@user:dan[false]").await?, "");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contextual_tuple_escapes_no_lock_that_rests_on_one_model() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let older = "group#owner: [user]\n group#member: [user, user with gate]\n doc#can_view: [user]\n";
    let by_gate = "group#member: [user with gate]\n group#staff: member\n doc#can_view: [user]";
    let by_nothing = "group#member: [doc]\n group#staff: member\n doc#can_view: [user]";
    for (staff, newest, stored, hiding) in [("member", by_nothing, "", "[false]"), ("owner", by_gate, "[true]", "")] {
        let store = Api::of(&cluster, 1).create_store("locked").await?;
        let pinned = store.add_model(&format!("{older} group#staff: {staff}")).await?;
        store
            .write(&format!("doc:a#can_view@user:ann doc:a#can_view@user:bob group:g#member@user:ann{stored}"))
            .await?
            .ok();
        store.add_model(newest).await?;
        cluster.client(1).for_tenant(&store.id).create_lock(requests::lock("", "group:g#staff")).await?;
        assert_eq!(
            pinned.viewers_with("ann bob", &format!("group:g#member@user:ann{hiding}")).await?,
            "bob",
            "{staff}"
        );
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deactivated_or_locked_user_has_no_access_under_any_model() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let sample = Sample::create(&Api::of(&cluster, 1)).await?;
    let Sample { store, older, .. } = &sample;
    let change = async |line: &str| must(&cluster, &format!("--tenant|{}|{line}", store.id)).await;
    change("deactivation|add|user:ann").await;
    change("lock|add|user:cat|--id|stolen|--reason|stolen").await;
    let contextual = "doc:a#viewer@user:ann doc:a#viewer@user:cat";
    assert_eq!(older.viewers_with(USERS, contextual).await?, "bob");
    assert_eq!(store.viewers(USERS).await?, "eve olga");
    change("deactivation|remove|user:ann").await;
    change("lock|remove|stolen").await;
    sample.assert_intact().await?;

    // Offboarding also ends the tuples that the newest model ignores, and keeps those that ban.
    change("offboard|user:eve").await;
    change("offboard|user:bob").await;
    let mut left = store.tuples().await?;
    left.retain(|tuple| tuple.contains("user:eve") || tuple.contains("user:bob"));
    assert_eq!(left, ["doc:a#banned@user:eve[]"]);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_quota_refuses_a_removal_under_any_model() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let Sample { store, older, .. } = Sample::create(&Api::of(&cluster, 1)).await?;
    let limit = async |quotas| {
        let request = v1::ConfigureTenantRequest { id: store.id.clone(), quotas: Some(quotas), ..<_>::default() };
        cluster.client(1).configure_tenant(request).await
    };
    // Each quota is added to the earlier ones.
    limit(v1::Quotas { storage_bytes: Some(1), ..<_>::default() }).await?;
    older.write("doc:b#viewer@user:ann").await?.assert_refused(429, "storage");
    // A store keeps every model, so an equal one adds to its size.
    store.write_model(NEWEST).await?.assert_refused(429, "storage");
    store.add_model(&NEWEST.replace(" or owner", "")).await?;
    // Only the older model subtracts the members of groups, and it also gives them access.
    let subtracting = store.add_model(&OLDER.replace("banned: [user]", "banned: [user, group#member]")).await?;
    subtracting.write("group:ops#member@user:zoe doc:b#viewer@user:zoe").await?.assert_refused(429, "storage");
    subtracting.write("group:ops#member@user:zoe").await?.ok();
    store.add_model(NEWEST).await?;

    limit(v1::Quotas { relationships: Some(1), ..<_>::default() }).await?;
    store.write("doc:b#viewer@user:ann").await?.assert_refused(429, "quota of 1 relationship");
    older.write("doc:a#banned@user:ann").await?.ok();

    limit(v1::Quotas { writes_per_second: Some(1), ..<_>::default() }).await?;
    older.write("doc:a#banned@user:cat").await?.ok();
    for tuple in ["doc:a#viewer@group:eng#member", "doc:a#viewer@user:eve", "doc:a#viewer@user:dan"] {
        store.delete(tuple).await?.ok();
    }
    assert_eq!(older.viewers(USERS).await?, "");
    assert_eq!(store.viewers(USERS).await?, "ann cat olga");
    cluster.finish()
}
