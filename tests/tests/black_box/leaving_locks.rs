//! A lock covers what is inside its target now: what leaves it, what warns of that, and what no longer waits for it.

use serde_json::json;

use crate::scim::Provider;
use crate::undo::{Office, assert_has};

const SCHEMA: &str = "definition user {}
definition group { relation member: user | group#member }
definition folder {
    relation parent: folder
    relation author: group
    relation team: group
    relation viewer: user | group#member
    permission view = (viewer + team->member + parent->view) - author->member
}";

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_warns_only_if_something_leaves_a_lock() -> anyhow::Result<()> {
    let office = Office::with_schema(SCHEMA).await?;
    office.must("lock add folder:top --id top --reason r; lock add group:all#member --id all --reason r").await?;
    let rows = "folder:mid#parent@folder:top folder:a#parent@folder:mid folder:z#parent@folder:free \
        group:all#member@group:eng#member group:eng#member@user:eve group:eng#member@user:bob group:all#member@user:bob \
        group:other#member@user:eve";
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), "group:eng#member@user:bob")?;
    for (deletion, left) in [
        ("delete folder:a#parent@folder:mid", "`top` may no longer cover `folder:a`"),
        ("delete-by *@folder:top", "`top` may no longer cover `folder:mid`"),
        ("replace folder:a parent folder:free", "`top` may no longer cover `folder:a`"),
        ("delete group:all#member@group:eng#member", "`all` may no longer cover `group:eng#member`"),
        ("delete-object user:eve", "`all` may no longer cover `user:eve`"),
        (&format!("reconcile {} --filter group:eng", file.path().display()), "`all` may no longer cover `user:eve`"),
        ("replace folder:a parent folder:top", ""),
        ("delete folder:z#parent@folder:free group:other#member@user:eve group:eng#member@user:absent", ""),
        ("delete group:eng#member@user:bob", ""),
    ] {
        office.must(&format!("relationship touch {rows}")).await?;
        let ran = office.run(&format!("relationship {deletion}")).await?;
        assert_eq!((ran.status, ran.stderr.is_empty()), (Some(0), left.is_empty()), "{deletion}: {ran:?}");
        assert_has(&ran.stderr, left);
        office.must("relationship delete-by folder").await?;
    }
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_scim_group_gives_no_access_once_its_lock_ends() -> anyhow::Result<()> {
    let office = Office::with_schema(SCHEMA).await?;
    office.must("scim enable; relationship create folder:a#viewer@group:eng#member").await?;
    let idp = Provider { cluster: &office.cluster, key: &office.key, tenant: "default" };
    let ann = idp.create("/Users", json!({"userName": "ann"})).await?;
    let members = json!([{"value": ann.rsplit('/').next()}]);
    let group = idp.create("/Groups", json!({"displayName": "eng", "members": members})).await?;
    assert_eq!(office.allowed("ann", "view folder:a").await?, "ann");
    office.must("lock add group:eng#member --id breach --reason r").await?;
    assert_eq!(idp.at(1, &format!("DELETE {group}"), &json!(null)).await?.status, 204);
    office.must("lock remove breach").await?;
    assert_eq!(office.allowed("ann", "view folder:a").await?, "");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reconcile_at_its_quota_removes_a_leaver_but_no_mover() -> anyhow::Result<()> {
    let office = Office::with_schema(&SCHEMA.replace(" - author->member", "")).await?;
    let file = tempfile::NamedTempFile::new()?;
    let wanted =
        ["b#member@user:mover", "c#member@user:new1", "c#member@user:new2"].map(|row| format!("group:{row}\n"));
    std::fs::write(file.path(), wanted.concat())?;
    // While a group is locked, each of these changes may both give and take access.
    office.must("relationship touch group:a#member@user:leaver group:a#member@user:mover").await?;
    office.must("tenant quota default --relationships 2; lock add group:a#member --reason r").await?;
    let refused = office.run(&format!("relationship reconcile {} --filter group", file.path().display())).await?;
    assert_has(&refused.stderr, "quota");
    assert_eq!(office.must("relationship read group").await?.trim(), "group:a#member@user:mover");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reconcile_at_its_quota_removes_a_leaver_beside_new_nesting() -> anyhow::Result<()> {
    let office = Office::with_schema(&SCHEMA.replace(" - author->member", "")).await?;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), ["b", "c", "d"].map(|id| format!("group:a#member@group:{id}#member\n")).concat())?;
    office.must("relationship touch group:a#member@user:leaver group:x#member@user:locked").await?;
    office.must("tenant quota default --relationships 2; lock add group:x#member --reason r").await?;
    let refused = office.run(&format!("relationship reconcile {} --filter group", file.path().display())).await?;
    assert_has(&refused.stderr, "quota");
    assert_eq!(office.must("relationship read group").await?.trim(), "group:x#member@user:locked");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_does_not_count_an_addition_that_is_deleted_again() -> anyhow::Result<()> {
    let office = Office::with_schema(SCHEMA).await?;
    let row = "group:eng#member@user:eve";
    let undo = office.mistake(&format!("relationship create {row}")).await?;
    office.must(&format!("relationship delete {row}; relationship create {row}")).await?;
    let undo = format!("{undo} --require-complete --allow-partial");
    assert_eq!(office.run(&undo).await?.status, Some(1));
    office.must(&format!("relationship delete {row}; {undo}")).await?;
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_leaves_out_only_what_would_leave_a_later_lock() -> anyhow::Result<()> {
    let office = Office::with_schema(SCHEMA).await?;
    office
        .must("relationship create folder:a#parent@folder:b folder:b#parent@folder:top folder:c#parent@folder:top")
        .await?;
    office.must("relationship create group:eng#member@group:web#member group:web#member@user:bob").await?;
    for (mistake, target, left_out) in [
        ("create group:admins#member@user:eve", "user:zed", 0),
        ("replace folder:a parent folder:c", "folder:a", 0),
        ("replace folder:a parent folder:c", "folder:top", 0),
        ("delete-by group:web", "group:vendors#member", 0),
        ("create group:eng#member@user:bob", "group:eng#member", 0),
        ("create group:web#member@user:eve group:admins#member@user:eve", "group:eng#member", 1),
        ("create folder:x#parent@folder:c folder:y#parent@folder:free", "folder:top", 1),
    ] {
        let undo = office.mistake(&format!("relationship {mistake}")).await?;
        office.must(&format!("lock add {target} --id later --reason r")).await?;
        let ran = office.run(&format!("{undo} --require-complete --allow-partial")).await?;
        assert_has(&ran.stdout, &format!("0 already undone, {left_out} left out"));
        assert_eq!(
            (ran.status, ran.stderr.contains("incomplete")),
            (Some(left_out), left_out > 0),
            "{mistake}: {ran:?}"
        );
        office.must("lock remove later").await?;
    }
    office.cluster.finish()
}
