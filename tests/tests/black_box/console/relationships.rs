//! Adding and deleting relationships, and which names may be offboarded.

use portcullis_client::v1;

use super::browser::{Browser, escape};
use super::{ESCAPED, MARKUP, assert_shows};
use crate::secured::Secured;

const ADD: &str = "/ui/access/relationship/new";
const DELETE: &str = "/ui/access/relationship/delete";
const CONFIRMATION: &str = "<h2>Confirm</h2>";
const SCHEMA: &str = "
    use expiration
    definition user {}
    definition service { relation owner: user }
    definition robot {}
    definition region {}
    definition server {}
    definition org { relation admin: user }
    definition group { relation member: user | service }
    definition doc {
        relation parent: region
        relation org: org
        relation viewer: user | user with expiration | user:* | group#member
        relation banned: user | group#member
        permission view = (viewer + org->admin) - banned
    }";

async fn write_schema(node: &Secured) -> anyhow::Result<()> {
    let request = v1::WriteSchemaRequest { schema: SCHEMA.into(), ..Default::default() };
    node.cluster.client(1).write_schema(request).await?;
    Ok(())
}

fn addition(resource: &str, relation: &str, subject: &str) -> String {
    format!("{ADD}?resource={}&relation={}&subject={}", escape(resource), escape(relation), escape(subject))
}

fn deletion(relationship: &str) -> String {
    format!("{DELETE}?relationship={}", escape(relationship))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relationship_is_added_and_deleted_after_a_preview_of_its_effect() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    write_schema(&node).await?;
    let admin = Browser::with_key(&node.cluster, &node.root).await?;
    let may_view = async || {
        let checked = node.run(&node.root, "check user:eve view doc:a").await?;
        anyhow::Ok(checked.stdout.starts_with("ALLOW"))
    };

    assert_shows(&admin.get(&addition("doc:a", "viewer", "user:eve")).await?, &["can give access", CONFIRMATION]);
    assert!(!may_view().await?);
    let viewer = [("relationship", "doc:a#viewer@user:eve"), ("reason", MARKUP), ("_key", "once")];
    for _ in 0..2 {
        assert_shows(&admin.submit(ADD, &viewer).await?, &["Added doc:a#viewer@user:eve.", "In force", DELETE]);
    }
    assert!(may_view().await?);
    assert_shows(&admin.get("/ui/audit").await?, &[ESCAPED]);
    admin.post(ADD, &viewer[..1]).await?.assert_refused(409, "portcullis relationship touch");

    let ban = "doc:a#banned@user:eve";
    assert_shows(&admin.get(&addition("doc:a", "banned", "user:eve")).await?, &["can take access away"]);
    admin.submit(ADD, &[("relationship", ban)]).await?;
    assert_shows(&admin.get(&deletion("doc:a#viewer@user:eve")).await?, &["can take access away", CONFIRMATION]);
    assert_shows(&admin.get(&deletion(ban)).await?, &["Deleting this relationship can give access", CONFIRMATION]);
    assert!(!may_view().await?);
    let deleted = admin.submit(DELETE, &[("relationship", ban), ("q", "user:eve")]).await?;
    assert_shows(&deleted, &["Deleted doc:a#banned@user:eve.", "<h1>user:eve</h1>"]);
    assert!(may_view().await?);
    assert_shows(&admin.submit(DELETE, &[("relationship", ban)]).await?, &["Nothing was deleted"]);
    let absent = admin.get(&deletion(ban)).await?;
    assert!(absent.body.contains("does not exist") && !absent.body.contains(CONFIRMATION), "{absent:?}");

    assert_shows(&admin.get(&addition("group:g", "member", "user:eve")).await?, &["may both give access and take"]);
    let expiring = "user:bob[expiration:2090-01-01T00:00:00Z]";
    assert_shows(&admin.get(&addition("doc:a", "viewer", expiring)).await?, &[&format!("doc:a#viewer@{expiring}")]);
    assert_shows(&admin.submit(ADD, &[("relationship", &format!("doc:a#viewer@{expiring}"))]).await?, &["2090-01-01"]);
    assert_shows(&admin.get(&deletion("doc:a#viewer@user:bob")).await?, &["2090-01-01", CONFIRMATION]);
    let expired = [("relationship", "doc:a#viewer@user:old[expiration:2001-01-01T00:00:00Z]")];
    assert_shows(&admin.submit(ADD, &expired).await?, &["Nothing was added"]);

    node.set_up("relationship create group:bad#member@user:mal\nlock add group:bad#member --reason test").await?;
    for preview in [addition("group:bad", "member", "user:bob"), deletion("group:bad#member@user:mal")] {
        assert_shows(&admin.get(&preview).await?, &["group:bad#member is locked", CONFIRMATION]);
    }

    for (target, says) in [
        (addition("doc:a", "viewer", "user:eve"), "already exists"),
        (addition("doc:a", "veiwer", "user:eve"), "<code>veiwer</code>"),
        (addition("doc:a", "viewer", "robot:r"), "robot"),
        (addition(MARKUP, "viewer", "user:eve"), "data-field=\"resource\""),
        (addition("doc:a", MARKUP, "user:eve"), "data-field=\"relation\""),
        (addition("doc:a", "viewer", MARKUP), "data-field=\"subject\""),
        (deletion("doc:a#baned@user:eve"), "<code>baned</code>"),
        (deletion(MARKUP), ESCAPED),
    ] {
        let page = admin.get(&target).await?;
        assert_shows(&page, &["class=\"notice bad\"", says]);
        assert!(!page.body.contains(CONFIRMATION), "{page:?}");
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_those_who_may_write_relationships_are_offered_to() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    node.set_up(
        "relationship create group:g#member@user:eve
         --tenant system relationship create group:g#member@user:eve
         --tenant system role create editor --permission tenant#read --permission tenant#write",
    )
    .await?;
    let member = "group:g#member@user:eve";
    for (subject, role, tenant, may_write) in [
        ("user:rita", "reader", "default", false),
        ("user:sam", "editor", "system", false),
        ("user:will", "editor", "default", true),
    ] {
        let user = Browser::with_key(&node.cluster, &node.holder(subject, role, tenant).await?).await?;
        for (view, control) in [
            ("/ui/access?".to_owned(), ADD),
            ("/ui/access?q=user:eve".to_owned(), ADD),
            ("/ui/access?q=user:eve".to_owned(), DELETE),
            (addition("group:g", "member", "user:bob"), CONFIRMATION),
            (deletion(member), CONFIRMATION),
        ] {
            let page = user.get(&format!("{view}&tenant={tenant}")).await?;
            assert!(page.status == 200 && page.body.contains(control) == may_write, "{subject}, {control}: {page:?}");
        }
        for (action, relationship) in [(ADD, "group:g#member@user:bob"), (DELETE, member)] {
            let sent = user.post(&format!("{action}?tenant={tenant}"), &[("relationship", relationship)]).await?;
            assert_eq!(sent.status, if may_write { 303 } else { 403 }, "{subject}: {sent:?}");
        }
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_is_told_which_right_a_form_needs() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    node.set_up("role create viewer --permission doc#view\ngrant user:eve viewer doc:a").await?;
    for (subject, role, is_offered) in [("user:rita", "reader", false), ("user:gus", "granter", true)] {
        let user = Browser::with_key(&node.cluster, &node.holder(subject, role, "default").await?).await?;
        for view in ["role", "entitlement"] {
            assert_shows(&user.get(&format!("/ui/access/{view}")).await?, &["This change needs the right"]);
        }
        for view in ["lock?target=user:eve", "revoke?subject=user:eve", "grant/new"] {
            let page = user.get(&format!("/ui/access/{view}")).await?;
            assert_eq!(page.body.contains("name=\"reason\""), is_offered, "{subject}, {view}: {page:?}");
            assert_eq!(page.body.contains("This change needs the right"), !is_offered, "{subject}, {view}: {page:?}");
        }
    }
    let delegate = Browser::with_key(&node.cluster, &node.holder("user:tom", "admin", "default").await?).await?;
    assert_shows(&delegate.get("/ui/access/grant/new?tenant=system").await?, &["Create grant"]);
    assert_shows(&delegate.get("/ui/access/role").await?, &["Create role"]);
    assert_shows(&delegate.get("/ui/access/entitlement").await?, &["Create entitlement"]);
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_subject_is_offered_for_offboarding() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let admin = Browser::with_key(&node.cluster, &node.root).await?;
    let check = async |subjects: &str, others: &str| {
        for (names, is_offered) in [(subjects, true), (others, false)] {
            for name in names.split(' ') {
                let page = admin.get(&format!("/ui/access?q={}", escape(name))).await?;
                assert!(page.status == 200 && page.body.contains(">Offboard<") == is_offered, "{name}: {page:?}");
            }
        }
        anyhow::Ok(())
    };
    node.set_up(
        "relationship create group:g#member@service:ci doc:a#parent@region:eu
         role create operator --permission server#restart
         grant org:bot operator server:db",
    )
    .await?;
    let others = "doc:a region:eu server:db group:g group:g#member user:*";
    check("user:eve service:ci org:bot robot:unused", others).await?;
    assert_shows(&admin.get("/ui/access?q=doc:a").await?, &["scope=doc"]);
    let tenant = admin.get("/ui/access?q=tenant:unused&tenant=system").await?;
    assert!(tenant.status == 200 && !tenant.body.contains(">Offboard<"), "{tenant:?}");
    write_schema(&node).await?;
    check("user:eve service:unused org:bot robot:unused", &format!("{others} doc:unused org:unused")).await?;
    node.cluster.finish()
}
