//! Input that would silently mean more than it says: YAML tags, empty lists and empty flags.

use portcullis_tests::Cluster;

use crate::folder::Folder;
use crate::shell::run_in;

const FILE: &str = "roles: {operator: {permissions: [server#shell]}}
entitlements:
  shell:
    role: operator
    scope: fleet:all
    who: [user:olga]
    approve: []
routes:
  health: {path: /health, permission: '@public', methods: []}
";

#[tokio::test(flavor = "multi_thread")]
async fn every_reader_of_yaml_refuses_a_tag() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    folder.write("a.yaml", FILE.replace("approve: []", "autoApproveIf: ! scope.startsWith('server:prod')"))?;
    for command in ["apply -f", "validate", "schema write", "relationship import"] {
        folder.run(&format!("{command} a.yaml")).await?.assert_refused(&["line 7", "tag", "quotes"]);
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_warns_of_empty_lists_that_lift_a_restriction() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    for (line, status) in [("apply -f - --dry-run", 1), ("apply -f -", 0)] {
        let ran = folder.pipe(line, FILE.as_bytes()).await?;
        let warns = ran.stderr.contains("`shell`: `approve: []`") && ran.stderr.contains("`health`: `methods: []`");
        assert!(warns && ran.status == Some(status), "{ran:?}");
    }
    let exported = folder.run("config-export").await?.done();
    assert!(!folder.pipe("apply -f -", exported.as_bytes()).await?.stderr.contains("[]"));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_flag_widens_nothing() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    let touched = folder.run("--tenant= relationship touch group:a#member@user:ann").await?;
    assert!(touched.status == Some(0) && touched.stderr.contains("warning: --tenant"), "{touched:?}");
    for line in [
        "apply --prune -f -",
        "relationship reconcile - --filter group --max-deletions 1",
        "relationship replace group:a member --none",
        "relationship delete-by group",
        "relationship delete-object group:a",
        "route apply -",
        "revoke --subject user:ann",
        "offboard user:ann",
    ] {
        folder.run(&format!("--tenant= {line}")).await?.assert_refused(&["is empty", "name the tenant"]);
        let environment = [("PORTCULLIS_ENDPOINT", folder.endpoint.as_str()), ("PORTCULLIS_TENANT", "")];
        run_in(&environment, &line.split(' ').collect::<Vec<_>>()).await?.assert_refused(&["name the tenant"]);
    }
    for line in [
        "relationship delete group:a#member@user:ann --idempotency-key=",
        "route set a --path / --permission @public --host=",
        "entitlement edit a --deny-if=",
    ] {
        folder.run(line).await?.assert_refused(&["is empty"]);
    }
    assert_eq!(folder.run("relationship export").await?.done(), "group:a#member@user:ann\n");
    cluster.finish()
}
