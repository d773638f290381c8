//! Replacing subjects, deleting objects, and reconciling relationships with a file.

use serde_json::Value;

use crate::folder::Folder;
use crate::secured::Secured;

const SCHEMA: &str = "use expiration
definition user {}
definition group {
    relation member: user
    relation owner: user
}
definition folder {
    relation viewer: user | group#member
    permission view = viewer
}
definition document {
    relation parent: folder
    relation viewer: user | user with expiration | user:*
    relation banned: user
    permission view = viewer + parent->view - banned
}
";

async fn with_schema(cluster: &portcullis_tests::Cluster) -> anyhow::Result<Folder> {
    let folder = Folder::new(Some(cluster))?;
    folder.pipe("schema write -", SCHEMA.as_bytes()).await?.done();
    Ok(folder)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_of_an_earlier_state_is_not_checked_against_the_current_schema() -> anyhow::Result<()> {
    let cluster = portcullis_tests::Cluster::start(1).await?;
    let folder = with_schema(&cluster).await?;
    let written = folder.run("relationship create folder:x#viewer@user:ann").await?.done();
    let revision = written.split_whitespace().next_back().unwrap();
    folder.pipe("schema write -", SCHEMA.replace("relation owner: user", "").as_bytes()).await?.done();
    assert!(folder.run("relationship list group#owner").await?.stderr.contains("`owner`"));
    let earlier = folder.run(&format!("relationship list group#owner --at {revision}")).await?;
    assert_eq!(earlier.stderr, "");
    assert_eq!(earlier.done(), "");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_document_has_one_parent_and_a_deleted_one_allows_nothing() -> anyhow::Result<()> {
    let cluster = portcullis_tests::Cluster::start(3).await?;
    let folder = with_schema(&cluster).await?;
    folder
        .run("relationship create folder:x#viewer@user:ann folder:y#viewer@user:bob document:a#parent@folder:x")
        .await?
        .done();
    assert!(
        folder.run("relationship replace document:a parent folder:y").await?.done().starts_with("1 created, 1 deleted")
    );
    assert_eq!(folder.run("relationship read document:a").await?.done(), "document:a#parent@folder:y\n");
    for (filter, warning) in [
        ("documnet", "`documnet`"),
        ("document#praent", "`praent`"),
        ("*#praent", "`praent`"),
        ("*#viewer@user:none", ""),
    ] {
        let listed = folder.run(&format!("relationship list {filter}")).await?;
        assert!(listed.stderr.contains(warning) && listed.stderr.is_empty() == warning.is_empty(), "{listed:?}");
        assert_eq!(listed.done(), "");
    }
    for (line, says) in [
        ("replace document:a praent folder:x", "praent"),
        ("replace document:a praent --none", "praent"),
        ("replace document:a parent user:ann", "user:ann"),
        ("replace document:a parent", "SUBJECTS"),
        ("replace document:a viewer user:a user:a[expiration:2090-01-01T00:00:00Z]", "given twice"),
        (&format!("replace document:a viewer{}", " user:a".repeat(1_001)), "`relationship reconcile`"),
        ("delete-object documnet:a", "documnet"),
        ("reconcile /dev/null --filter *#praent --max-deletions 10", "praent"),
    ] {
        folder.run(&format!("relationship {line}")).await?.assert_refused(&[says]);
    }

    folder.run("role create reader --permission document#view").await?;
    folder.run("grant user:cy reader document:a").await?.done();
    folder.run("grant group:eng#owner reader document:b").await?.done();
    // The grant outlives its relation, and would apply again to a later group with this id.
    folder.pipe("schema write -", SCHEMA.replace("relation owner: user", "").as_bytes()).await?;
    assert!(
        folder
            .run("relationship delete-object group:eng")
            .await?
            .done()
            .starts_with("0 relationships deleted, 1 grants")
    );
    assert!(
        folder
            .run("relationship delete-object document:a")
            .await?
            .done()
            .starts_with("1 relationships deleted, 1 grants")
    );
    for (node, user) in [(1, "user:bob"), (2, "user:cy"), (3, "user:cy")] {
        assert!(!cluster.client(node).is_allowed(user, "view", "document:a").await?);
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rules_of_deletion_apply() -> anyhow::Result<()> {
    let secured = Secured::start(&[]).await?;
    secured
        .set_up(
            "relationship create group:locked#member@user:wes document:a#parent@folder:x
             lock add group:locked#member --reason incident
             role update writer --tenant system --permission tenant#write
             role create remover --tenant system --permission tenant#write tenant#revoke
             tenant quota default --relationships 2",
        )
        .await?;
    let writer = secured.holder("user:una", "writer", "default").await?;
    secured.run(&writer, "relationship delete-object document:a").await?.assert_refused(&["revoke"]);
    // A tenant at its quota can still move a document.
    secured.by(&writer, "relationship replace document:a parent folder:y").await?;
    secured.run(&writer, "relationship replace document:a parent folder:y folder:z").await?.assert_refused(&["quota"]);
    secured.run(&writer, "relationship replace document:a parent folder:x --ack quorum").await?.assert_refused(&[]);

    let remover = secured.holder("user:rex", "remover", "system").await?;
    let locked = secured.holder("user:wes", "admin", "default").await?;
    for line in ["replace group:locked member --none", "delete-object group:locked"] {
        secured.run(&remover, &format!("--tenant system relationship {line}")).await?.assert_refused(&["escalate"]);
        secured.run(&locked, &format!("relationship {line}")).await?.assert_refused(&["lock"]);
    }
    let last = secured.run(&secured.root, "--tenant system relationship delete-object tenant:system").await?;
    last.assert_refused(&["last permanent grant"]);
    secured.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn reconcile_makes_a_filter_equal_to_a_file() -> anyhow::Result<()> {
    let cluster = portcullis_tests::Cluster::start(1).await?;
    let folder = with_schema(&cluster).await?;
    let viewers = |range: std::ops::Range<u32>| {
        range.map(|n| format!("document:a#viewer@user:{n}\n")).collect::<Vec<_>>().concat()
    };
    folder.pipe("relationship import -", (viewers(0..3_000) + "group:eng#member@user:ann").as_bytes()).await?.done();
    let line = "relationship reconcile - --filter document#viewer";

    let ended = "document:a#viewer@user:old[expiration:2020-01-01T00:00:00Z]\n";
    let wanted = viewers(200..4_200) + "document:a#viewer@user:200[expiration:2090-01-01T00:00:00Z]\n" + ended;
    let planned = folder.pipe(&format!("{line} --dry-run"), wanted.as_bytes()).await?;
    assert_eq!(planned.status, Some(1), "{planned:?}");
    assert!(
        planned.stdout.contains("- document:a#viewer@user:0\n")
            && planned.stdout.contains("+ document:a#viewer@user:4199\n")
    );
    assert!(planned.stdout.contains("1200 to create, 1 to update, 200 to delete, 2799 unchanged"), "{planned:?}");
    for (input, says) in [
        (viewers(0..2_000), "`--max-deletions 1000`"),
        (viewers(0..3_000).replace('\n', "[expiration:2020-01-01T00:00:00Z]\n"), "3000 of 3000"),
        (String::new(), "3000 of 3000"),
        (wanted.clone() + "group:eng#member@user:bob", "does not match --filter"),
        (wanted.clone() + "document:a#viewer@folder:x", "line 4003"),
    ] {
        folder.pipe(line, input.as_bytes()).await?.assert_refused(&["nothing was written", says]);
    }
    assert_eq!(
        folder.pipe(line, wanted.as_bytes()).await?.done(),
        "1200 created, 1 updated, 200 deleted, 2799 unchanged\n"
    );
    let again = folder.pipe(&format!("{line} --dry-run -o json"), wanted.as_bytes()).await?.done();
    assert_eq!(serde_json::from_str::<Value>(&again)?["unchanged"], 4_000);
    folder
        .run("relationship reconcile - --filter document#veiwer --max-deletions 9")
        .await?
        .assert_refused(&["veiwer"]);
    folder.pipe(&format!("{line} --max-deletions 4000"), b"").await?.done();
    assert_eq!(folder.run("relationship export").await?.done(), "group:eng#member@user:ann\n");
    cluster.finish()
}

/// The quota has room for neither the old and the new members together, nor for both sets of suspended users.
#[tokio::test(flavor = "multi_thread")]
async fn a_long_reconcile_never_admits_a_banned_member_and_fits_the_quota() -> anyhow::Result<()> {
    let cluster = portcullis_tests::Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    let schema = SCHEMA.replace("banned: user", "banned: group#member").replace("| user:*", "| group#member");
    folder.pipe("schema write -", schema.as_bytes()).await?.done();
    let members = |name: &str| {
        let both = |n| format!("group:staff#member@user:{name}{n}\ngroup:suspended#member@user:{name}{n}\n");
        (0..1_100).map(both).collect::<Vec<_>>().concat() + &format!("group:staff#member@user:{name}\n")
    };
    let links = "document:a#viewer@group:staff#member\ndocument:a#banned@group:suspended#member\n";
    folder.pipe("relationship import -", (members("leaver") + links).as_bytes()).await?.done();
    folder.run("tenant quota default --relationships 2203").await?.done();
    let revision = async || -> anyhow::Result<u64> {
        let page = cluster.client(1).list_roles(portcullis_client::v1::ListRolesRequest::default()).await?;
        Ok(page.position.unwrap_or_default().revision)
    };
    let first = revision().await?;
    let line = "relationship reconcile - --filter group#member --max-deletions 2201";
    folder.pipe(line, members("joiner").as_bytes()).await?.done();
    let mut seen = Vec::new();
    for at in first..=revision().await? {
        seen.push(folder.run(&format!("lookup subjects view document:a user --at {at}")).await?.done());
    }
    seen.retain(|viewers| !viewers.is_empty());
    seen.dedup();
    assert_eq!(seen, ["user:leaver\n", "user:joiner\n"]);
    cluster.finish()
}
