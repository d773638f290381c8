//! Writes of more than 1,000 relationships, and `reconcile` on both sides of the limit.

use portcullis_client::v1;
use portcullis_tests::Cluster;

use crate::folder::Folder;

const SCHEMA: &str = "definition user {}
definition group { relation member: user }
definition doc {
    relation viewer: user | group#member
    relation banned: user | group#member
    permission view = viewer - banned
}";
const RECONCILE: &str = "relationship reconcile - --filter * --max-deletions 99999";

fn lines(prefix: &str, count: usize) -> String {
    (0..count).map(|n| format!("{prefix}{n}\n")).collect::<Vec<_>>().concat()
}

fn touch(lines: &str) -> v1::WriteRelationshipsRequest {
    let operation = v1::relationship_update::Operation::Touch.into();
    let updates = lines.lines().map(|line| v1::RelationshipUpdate { operation, relationship: line.to_owned() });
    v1::WriteRelationshipsRequest { updates: updates.collect(), ..Default::default() }
}

pub(crate) async fn revision(cluster: &Cluster) -> anyhow::Result<u64> {
    Ok(cluster.client(1).list_roles(v1::ListRolesRequest::default()).await?.position.unwrap_or_default().revision)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_takes_an_atomic_write_of_almost_4_mib() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let follower = cluster.followers().await?[0];
    let mut options = portcullis_client::Options::new([cluster.node(follower).client_address.clone()]);
    options.timeout = std::time::Duration::from_mins(1);
    let client = portcullis_client::Client::new(options)?;
    let prefix = format!("group:g#member@user:{}", "x".repeat(900));
    let members = lines(&prefix, 4_490);
    for refused in [members.clone() + "doc:a#needs_schema@user:ann", lines(&prefix, 4_510)] {
        client.write_relationships(touch(&refused)).await.unwrap_err();
    }
    assert_eq!(client.write_relationships(touch(&members)).await?.created, 4_490);
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn reconcile_keeps_the_strict_grant_of_a_member_who_changes_groups() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    let links = "group:oncall#member@group:day#member\ngroup:oncall#member@group:night#member\n";
    folder.pipe(RECONCILE, format!("{links}group:day#member@user:olga").as_bytes()).await?.done();
    let rules = "roles: {operator: {permissions: [server#restart]}}
entitlements: {prod: {role: operator, scope: 'server:a', who: ['group:oncall#member'], approve: [], strict: true}}";
    assert_eq!(folder.pipe("apply -f -", rules.as_bytes()).await?.status, Some(0));
    folder.run("--as user:olga request create prod --for 1h").await?.done();
    let wanted = format!("{links}group:night#member@user:olga\n{}", lines("group:staff#member@user:", 1_000));
    folder.pipe(RECONCILE, wanted.as_bytes()).await?.done();
    assert!(cluster.client(1).is_allowed("user:olga", "restart", "server:a").await?);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn above_4_mib_reconcile_orders_its_writes_or_refuses() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    check_steps(&cluster, &"x".repeat(1_000), 4_100).await?;
    cluster.finish()
}

/// `count` relationships with `padding` in their ids do not fit in one write.
async fn check_steps(cluster: &Cluster, padding: &str, count: usize) -> anyhow::Result<()> {
    let folder = Folder::new(Some(cluster))?;
    folder.pipe("schema write -", SCHEMA.as_bytes()).await?.done();
    let banned = |user: &str| {
        format!(
            "doc:a#viewer@group:staff#member\ndoc:a#banned@group:out#member\ndoc:a#viewer@user:{user}\ndoc:a#banned@user:{user}\n\
             group:staff#member@user:{user}2\ngroup:out#member@user:{user}2\n"
        )
    };
    folder.pipe(RECONCILE, banned("leaver").as_bytes()).await?.done();
    let before = folder.run("relationship export").await?.done();
    let members = lines(&format!("group:staff#member@user:{padding}"), count);
    folder.pipe(RECONCILE, members.as_bytes()).await?.assert_refused(&["nothing was written", "both give and take"]);
    assert_eq!(folder.run("relationship export").await?.done(), before);

    let first = revision(cluster).await?;
    let wanted = banned("joiner") + &lines(&format!("doc:b#viewer@user:{padding}"), count);
    folder.pipe(RECONCILE, wanted.as_bytes()).await?.done();
    for at in first..=revision(cluster).await? {
        assert_eq!(folder.run(&format!("lookup subjects view doc:a user --at {at}")).await?.done(), "", "at {at}");
    }
    folder.pipe(&format!("{RECONCILE} --dry-run"), wanted.as_bytes()).await?.done();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_shows_in_dry_runs_and_does_not_stop_the_removals_of_a_large_reconcile() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    folder.run("relationship create group:g#member@user:leaver").await?.done();
    folder.run("tenant quota default --relationships 1 --storage-mib 0").await?.done();
    let joiners = lines("group:g#member@user:", 1_000);
    let dry_run = format!("{RECONCILE} --dry-run");
    for (line, input, status) in [
        (dry_run.as_str(), "group:g#member@user:joiner", 1),
        (dry_run.as_str(), joiners.as_str(), 2),
        ("apply -f - --dry-run", "roles: {viewer: {permissions: [doc#view]}}", 2),
    ] {
        let ran = folder.pipe(line, input.as_bytes()).await?;
        assert_eq!((ran.status, ran.stderr.contains("quota")), (Some(status), status == 2), "{line}: {}", ran.stderr);
    }
    folder.pipe(RECONCILE, joiners.as_bytes()).await?.assert_refused(&["at least 1 of 1001", "quota"]);
    assert_eq!(folder.run("relationship export").await?.done(), "");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_does_not_stop_a_large_reconcile_from_adding_to_a_banned_group() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    folder.pipe("schema write -", SCHEMA.as_bytes()).await?.done();
    folder.run("tenant quota default --relationships 5").await?.done();
    let viewers = lines("doc:a#viewer@user:", 1_000);
    folder.pipe(RECONCILE, viewers.as_bytes()).await?.assert_refused(&["nothing was written", "would exceed"]);
    folder.pipe(RECONCILE, (viewers + "group:out#member@user:eve").as_bytes()).await?.assert_refused(&["1 of 1001"]);
    cluster.finish()
}
