//! A store through the other APIs.

use portcullis_tests::Cluster;

use super::api::Api;
use super::text::sorted;
use super::{Sample, USERS, must};
use crate::contextual::{review, verdict};
use crate::credentials::write as write_file;
use crate::curl;
use crate::tenant_export::{assert_fails, run};

#[tokio::test(flavor = "multi_thread")]
async fn apply_and_reconcile_know_all_models() -> anyhow::Result<()> {
    let (cluster, folder) = (Cluster::start(1).await?, tempfile::tempdir()?);
    let Sample { store, older, .. } = Sample::create(&Api::of(&cluster, 1)).await?;
    let in_store = |line: &str| format!("--tenant|{}|{line}", store.id);
    must(&cluster, &in_store("role|create|reader|--permission|doc#print")).await;
    must(&cluster, &in_store("grant|user:zed|reader|doc:a")).await;
    let roles = write_file(folder.path(), "roles.yaml", "roles: {reader: {permissions: [doc#can_view]}}")?;
    let ran = run(&cluster, &in_store(&format!("apply|-f|{roles}|--dry-run"))).await;
    assert!(ran.status == Some(1) && ran.stdout.contains("+ user:zed can_view doc:a"), "{ran:?}");

    let schema = write_file(folder.path(), "schema.yaml", "schema: 'definition user {}'")?;
    let ran = run(&cluster, &in_store(&format!("apply|-f|{schema}|--dry-run"))).await;
    assert!(ran.stderr.contains(&format!("tenant `{}` is an OpenFGA store", store.id)), "{ran:?}");

    let none = write_file(folder.path(), "none.txt", "")?;
    let reconcile =
        |filter: &str| in_store(&format!("relationship|reconcile|{none}|--max-deletions|1|--filter|{filter}"));
    assert_eq!(run(&cluster, &reconcile("doc#bnaned")).await.status, Some(2));
    must(&cluster, &reconcile("doc#banned")).await;
    assert_eq!(older.viewers(USERS).await?, "ann bob cat eve");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_native_api_uses_the_newest_model() -> anyhow::Result<()> {
    let (cluster, folder) = (Cluster::start(1).await?, tempfile::tempdir()?);
    let Sample { store, older, .. } = Sample::create(&Api::of(&cluster, 1)).await?;
    let in_store = |line: &str| format!("--tenant|{}|{line}", store.id);
    let printed = async |line: &str| must(&cluster, &in_store(line)).await;
    for (user, status) in [("ann", 0), ("bob", 1), ("cat", 0), ("dan", 1), ("eve", 0), ("olga", 0)] {
        let ran = run(&cluster, &in_store(&format!("check|user:{user}|can_view|doc:a"))).await;
        assert_eq!(ran.status, Some(status), "{user}: {ran:?}");
    }
    assert!(printed("check|user:ann|can_view|doc:a|--explain").await.contains("user:ann"));
    assert_eq!(printed("lookup|resources|user:olga|viewer|doc").await, "doc:a\n");
    assert_eq!(printed("lookup|resources|user:bob|viewer|doc").await, "");
    let subjects = printed("lookup|subjects|can_view|doc:a|user").await;
    assert_eq!(sorted(subjects.lines()), ["user:ann", "user:cat", "user:eve", "user:olga"]);
    assert!(printed("lookup|permissions|user:olga|doc:a").await.contains("owner"));
    assert!(printed("report|access|--subject|user:olga").await.contains("owner"));

    // Reads and deletions also reach the tuples that the newest model ignores.
    assert_eq!(printed("relationship|read|doc:a").await.lines().count(), 7);
    assert_eq!(printed("relationship|read|doc:a#viewer").await.lines().count(), 5);
    for line in [
        "delete|doc:a#veiwer@user:ann",
        "delete|doc:a#viewer__direct@user:ann",
        "delete-by|doc:a#veiwer",
        "delete-by|*#viewer__direct",
        "delete-object|dco:a",
    ] {
        let ran = run(&cluster, &in_store(&format!("relationship|{line}"))).await;
        assert_eq!(ran.status, Some(2), "a deletion that leaves the access must fail: {line}: {ran:?}");
    }
    let exported = write_file(folder.path(), "export.txt", &printed("relationship|export").await)?;
    printed("relationship|delete|doc:a#banned@user:eve").await;
    assert!(printed(&format!("relationship|import|{exported}")).await.contains("8 read, 1 created"));
    let (_, token) = store.changes("").await?;
    printed("relationship|delete|doc:a#banned@user:eve").await;
    printed("relationship|delete-by|doc:a#viewer@group:eng#member").await;
    printed("relationship|delete|doc:a#viewer@user:ann").await;
    printed("relationship|create|doc:a#viewer@user:zoe").await;
    assert_fails(&cluster, &in_store("relationship|create|doc:a#banned@user:zoe"), "banned").await;
    assert_eq!(older.viewers(&format!("{USERS} zoe")).await?, "cat eve zoe");
    let expected = [
        "-doc:a#banned@user:eve",
        "-doc:a#viewer@group:eng#member",
        "-doc:a#viewer@user:ann",
        "+doc:a#viewer@user:zoe",
    ];
    assert_eq!(store.changes(&token).await?.0, expected);

    let translated = write_file(folder.path(), "translated.zed", &printed("schema|read").await)?;
    for file in [&write_file(folder.path(), "plain.zed", "definition user {}")?, &translated] {
        assert_fails(&cluster, &in_store(&format!("schema|write|{file}")), "is an OpenFGA store").await;
    }
    assert_fails(&cluster, &format!("schema|write|{translated}"), "is not an OpenFGA store").await;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_object_and_a_cycle_are_explained_as_denials() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let store = Api::of(&cluster, 1).create_store("cycle").await?;
    store.add_model("doc#banned: [user, doc#viewer]\n doc#viewer: [user] but not banned").await?;
    store.write("doc:a#viewer@user:ann doc:a#banned@doc:a#viewer").await?.ok();
    for object in ["doc:a", "doc:unknown"] {
        assert!(!store.allows(&format!("{object}#viewer@user:ann"), "").await?);
        let ran = run(&cluster, &format!("--tenant|{}|check|user:ann|viewer|{object}|--explain", store.id)).await;
        assert_eq!(ran.status, Some(1), "{object}: {ran:?}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wider_group_keeps_its_strict_grants_and_a_narrower_one_ends_them() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let store = Api::of(&cluster, 1).create_store("strict").await?;
    let model = |members| format!("group#admin: [user]\n group#member: {members}\n doc#can_view: [user]");
    store.add_model(&model("[user]")).await?;
    store.write("group:oncall#member@user:ann").await?.ok();
    for line in [
        "role|create|viewer|--permission|doc#can_view",
        "entitlement|create|see|--role|viewer|--scope|doc:a|--who|group:oncall#member|--max|1h|--strict",
        "--as|user:ann|request|create|see|--reason|work",
    ] {
        must(&cluster, &format!("--tenant|{}|{line}", store.id)).await;
    }
    for (members, is_allowed) in [("[user] or admin", true), ("[group#admin]", false), ("[user]", false)] {
        store.add_model(&model(members)).await?;
        assert_eq!(store.allows("doc:a#can_view@user:ann", "").await?, is_allowed, "{members}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scopes_of_kubernetes_apply_in_a_store() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let Sample { store, .. } = Sample::create(&Api::of(&cluster, 1)).await?;
    let url = format!("http://{}/t/{}/kubernetes/prod/authorize", cluster.node(1).http_address, store.id);
    for (line, expected) in [
        ("role|create|reader|--permission|k8s/core/secrets#get", "no opinion"),
        ("grant|user:ann|reader|k8s/namespace:prod/a", "allowed"),
        ("lock|add|k8s/cluster:prod|--reason|incident", "denied"),
    ] {
        must(&cluster, &format!("--tenant|{}|{line}", store.id)).await;
        assert_eq!(verdict(&curl::post(&url, &review("ann", &[], "get", "a")).await?), expected, "{line}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subtracted_relation_of_a_model_is_still_access() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let model = "group#member: [user]\ndoc#viewer: [user]\ndoc#can_request: [user] but not viewer";
    let store = Api::of(&cluster, 1).create_store("requests").await?.add_model(model).await?;
    store.write("doc:a#viewer@user:eve group:frozen#member@user:eve").await?.ok();
    for line in ["lock|add|group:frozen#member|--reason|test", "relationship|delete-by|*@user:eve|--partial|--limit|1"]
    {
        must(&cluster, &format!("--tenant|{}|{line}", store.id)).await;
        assert!(!store.allows("doc:a#viewer@user:eve", "").await?, "{line}");
    }
    cluster.finish()
}
