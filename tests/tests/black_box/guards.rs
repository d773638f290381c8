//! Guarded writes, as the command line sends them. The simulation tests their races.

use portcullis_tests::Cluster;

use crate::folder::Folder;
use crate::secured::Secured;

const SCHEMA: &str = "use grants
caveat open(is bool) { is }
definition user {}
definition document {
    relation editor: user | user with open  relation viewer: user  relation banned: user
    permission share = (editor + granted) - banned
}";
const ONLY_IF: &str = "--only-if user:ann~share~document:plan";
const SHARE: &str = "relationship touch document:plan#viewer@user:bob";

async fn start(cluster: &Cluster) -> anyhow::Result<Folder> {
    let folder = Folder::new(Some(cluster))?;
    folder.pipe("schema write -", SCHEMA.as_bytes()).await?.done();
    folder.run("relationship create document:plan#editor@user:ann").await?.done();
    Ok(folder)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_restriction_refuses_every_kind_of_write() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = start(&cluster).await?;
    folder.run("role create reader --permission document#read").await?;
    let writes = [
        SHARE,
        "relationship delete-by document:plan#viewer",
        "grant user:bob reader document:plan",
        "revoke --subject user:bob",
    ];
    for (restrict, lift) in [
        ("relationship create document:plan#banned@user:ann", "relationship delete document:plan#banned@user:ann"),
        ("lock add user:ann --id l --reason test", "lock remove l"),
        ("deactivation add user:ann", "deactivation remove user:ann"),
    ] {
        for (change, is_allowed) in [(restrict, false), (lift, true)] {
            assert_eq!(folder.run(change).await?.status, Some(0), "{change}");
            for write in writes {
                let ran = folder.run(&format!("{write} {ONLY_IF}")).await?;
                let is_denied = ran.stderr.contains("`user:ann share document:plan` (guard 1) is denied");
                assert_eq!((ran.status == Some(0), is_denied), (is_allowed, !is_allowed), "{change}; {write}: {ran:?}");
            }
        }
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guard_that_is_not_an_allow_refuses_and_says_why() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = start(&cluster).await?;
    folder.run("relationship create document:plan#editor@user:cy[open]").await?.done();
    for (options, says) in [
        ("--only-if user:cy~share~document:plan", "(guard 2) is conditional"),
        (r#"--only-if user:cy~share~document:plan~{"is":false}"#, "(guard 2) is denied"),
        ("--only-if user:ann~shore~document:plan", "PERMISSION_NOT_FOUND"),
        ("--only-if user:ann~share", "SUBJECT PERMISSION RESOURCE"),
        (r#"--metadata {"portcullis_only_if":[]}"#, "reserved"),
        ("--tenant system", "takes no guards"),
        (&[ONLY_IF; 16].join(" "), "17 guards"),
    ] {
        folder.run(&format!("{SHARE} {ONLY_IF} {options}")).await?.assert_refused(&[says]);
    }
    assert_eq!(folder.run("relationship read document:plan#viewer").await?.stdout, "");
    folder.run(&format!(r#"{SHARE} --only-if user:cy~share~document:plan~{{"is":true}}"#)).await?.done();
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_gets_the_first_result_and_the_audit_record_shows_the_guard() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = start(&cluster).await?;
    let leave = format!("relationship delete document:plan#editor@user:ann {ONLY_IF} --idempotency-key leave");
    let first = folder.run(&leave).await?.done();
    assert_eq!(folder.run(&leave).await?.done(), first);
    let leaves = folder.run("audit tail -o json").await?.done();
    let last: serde_json::Value = serde_json::from_str(leaves.lines().last().unwrap_or_default())?;
    let index = last["index"].to_string();
    let record = folder.run(&format!("audit show {}", index.trim_matches('"'))).await?.done();
    assert!(record.contains("portcullis_only_if") && record.contains("user:ann share document:plan"), "{record}");
    folder.run(&leave.replace("ann~share", "bob~share")).await?.assert_refused(&["idempotency key"]);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quota_of_checks_refuses_no_guarded_removal() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = start(&cluster).await?;
    folder.run("tenant quota default --checks-per-s 0").await?.done();
    folder.run(&format!("{SHARE} {ONLY_IF}")).await?.assert_refused(&["quota"]);
    folder.run(&format!("relationship touch document:plan#banned@user:eve {ONLY_IF}")).await?.done();
    folder.run(&format!("relationship delete document:plan#editor@user:ann {ONLY_IF}")).await?.done();
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offboarding_goes_on_after_it_has_ended_its_own_guard() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = start(&cluster).await?;
    let rows: Vec<_> = (0..6_000).map(|nth| format!("document:{nth}#viewer@user:ann")).collect();
    folder.pipe("relationship import -", rows.join("\n").as_bytes()).await?.done();
    assert_eq!(folder.run(&format!("offboard user:ann {ONLY_IF}")).await?.status, Some(0));
    assert_eq!(folder.run("relationship export").await?.stdout, "");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guard_needs_check_and_not_read() -> anyhow::Result<()> {
    let secured = Secured::start(&[]).await?;
    let set_up = "--tenant system role create blind --permission tenant#write
        --tenant system role create checking --permission tenant#write tenant#check
        role create sharer --permission document#share
        grant user:ann sharer document:plan";
    secured.set_up(set_up).await?;
    let write = format!("relationship touch group:g#member@user:bob {ONLY_IF}");
    let blind = secured.holder("service:blind", "blind", "default").await?;
    secured.run(&blind, &write).await?.assert_refused(&["`check`"]);
    secured.by(&secured.holder("service:checking", "checking", "default").await?, &write).await?;
    secured.cluster.finish()
}
