//! A ban or a lock holds with no option set: against grants, offboardings and the ends of contracts.

use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use serde_json::json;

use crate::callers::key_of;
use crate::scim::Provider;
use crate::shell::{run_by, run_in};
use crate::undo::{Office, assert_has};

const SCHEMA: &str = "definition user {}
definition group { relation member: user | group#member }
definition folder { relation viewer: user  relation banned: user  permission view = viewer - banned }
definition doc {
    relation folder: folder
    relation rival: group
    relation viewer: user | user:* | group#member
    relation banned: user | group#member
    permission view = (viewer + folder->view) - banned - rival->member
    permission filed = folder->view
    permission edit = viewer
}";

#[tokio::test(flavor = "multi_thread")]
async fn the_rules_change_at_the_raise_and_a_past_check_keeps_the_old_ones() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with(1, &["--active-version-max", "13"]).await?;
    let endpoint = cluster.node(1).client_address.clone();
    let run =
        async |line: &str| run_in(&[("PORTCULLIS_ENDPOINT", &endpoint)], &line.split(' ').collect::<Vec<_>>()).await;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), SCHEMA)?;
    for line in [
        &format!("schema write {}", file.path().display()),
        "role create reader --permission doc#view",
        "relationship create doc:a#banned@user:eve doc:a#viewer@group:eng#member group:eng#member@user:bob",
        "grant user:eve reader doc:a",
        "lock add group:eng --reason r",
    ] {
        run(line).await?.done();
    }
    let listing = format!("schema check {}", file.path().display());
    for line in [listing.as_str(), "schema check"] {
        let listed = run(line).await?.stderr;
        assert_has(&listed, "the bans of `doc#view` may apply");
        assert_has(&listed, "through the locked `group:eng`");
    }
    run("tenant create bare").await?.done();
    assert_has(&run("--tenant bare schema check").await?.stdout, "no permission or lock");
    run("--tenant bare lock add group:ops --reason r").await?.done();
    assert_has(&run("--tenant bare schema check").await?.stderr, "through the locked `group:ops`");
    let before =
        cluster.client(1).list_roles(v1::ListRolesRequest::default()).await?.position.unwrap_or_default().revision;

    cluster.terminate(1).await?;
    cluster.set_flags(1, &[]);
    cluster.restart(1).await?;
    let is_raised =
        async || Ok((cluster.client(1).status(v1::StatusRequest::default()).await?.active_version > 13).then_some(()));
    wait::until("the version is raised", WAIT_TIMEOUT, is_raised).await?;
    for user in ["eve", "bob"] {
        assert_eq!(run(&format!("check user:{user} view doc:a")).await?.status, Some(1), "{user}");
        assert_eq!(run(&format!("check user:{user} view doc:a --at {before}")).await?.status, Some(0), "{user}");
    }
    assert!(!run(&listing).await?.stderr.contains("cluster version"));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offboarding_keeps_bans_until_an_erasure() -> anyhow::Result<()> {
    let office = Office::with_schema(SCHEMA).await?;
    office.must("relationship create doc:a#viewer@user:* doc:a#rival@group:g group:g#member@user:max").await?;
    office
        .must("relationship create doc:a#banned@group:b#member group:b#member@user:eve doc:b#viewer@group:b#member")
        .await?;
    for flag in ["--dry-run", ""] {
        assert_has(&office.must(&format!("offboard group:g -o csv {flag}")).await?, "kept,doc:a#rival@group:g");
    }
    office.must("offboard user:eve; deactivation remove user:eve").await?;
    assert_eq!(office.allowed("ann eve max", "view doc:a").await?, "ann");
    assert_eq!(office.allowed("eve", "view doc:b").await?, "");

    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), "group:b#member@user:bob")?;
    office.must(&format!("relationship reconcile {} --filter group:b", file.path().display())).await?;
    assert_has(&office.must("relationship read group:b").await?, "group:b#member@user:eve[portcullis_kept]");
    office.must("relationship create group:b#member@user:eve").await?;
    assert_eq!(office.allowed("eve", "view doc:b").await?, "eve");

    office.must("offboard user:eve; audit erase user:eve --forget-not-before").await?;
    assert_eq!(office.must("relationship read group:b").await?.trim(), "group:b#member@user:bob");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_does_not_assume_that_an_offboarding_would_have_deleted_a_ban() -> anyhow::Result<()> {
    let office = Office::with_schema(SCHEMA).await?;
    office.must("relationship create doc:a#banned@user:eve").await?;
    let undo = office.mistake("relationship delete doc:a#banned@user:eve").await?;
    office.must("offboard user:eve").await?;
    assert_has(&office.run(&format!("{undo} --dry-run")).await?.stdout, "restore doc:a#banned@user:eve");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offboarding_keeps_the_link_through_which_a_holder_is_banned() -> anyhow::Result<()> {
    let office = Office::with_schema(SCHEMA).await?;
    office.must("role create filer --permission doc#filed; grant user:eve filer doc:a").await?;
    office.must("relationship create folder:f#banned@user:eve").await?;
    assert_eq!(office.allowed("eve", "filed doc:a").await?, "eve");
    office.must("relationship create doc:a#folder@folder:f; offboard folder:f").await?;
    assert_eq!(office.allowed("eve", "filed doc:a").await?, "");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_contract_ends_access_through_groups() -> anyhow::Result<()> {
    let office = Office::with_schema(SCHEMA).await?;
    office
        .must("relationship create doc:a#viewer@group:g#member group:g#member@user:con group:g#member@user:ann")
        .await?;
    office.must("external add user:con --sponsor user:ann --until 3s").await?;
    let has_ended = async || Ok((office.allowed("ann con", "view doc:a").await? == "ann").then_some(()));
    wait::until("the contract has ended", WAIT_TIMEOUT, has_ended).await?;
    office.must("external remove user:con").await?;
    assert_eq!(office.allowed("con", "view doc:a").await?, "con");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contract_covers_every_name_of_a_scim_user() -> anyhow::Result<()> {
    let office = Office::with_schema(SCHEMA).await?;
    let idp = Provider { cluster: &office.cluster, key: &office.key, tenant: "default" };
    office.must("scim enable; relationship create doc:a#viewer@user:*").await?;
    let user = idp.create("/Users", json!({"userName": "ann"})).await?;
    let rename = async |name: &str| idp.at(1, &format!("PUT {user}"), &json!({"userName": name})).await;
    assert_eq!(rename("lee").await?.status, 200);
    office.must("external add user:ann --sponsor user:sue --until 3s").await?;
    let has_ended = async || Ok(office.allowed("ann lee", "view doc:a").await?.is_empty());
    wait::until_true("the contract to end", WAIT_TIMEOUT, has_ended).await?;
    assert_eq!(rename("kim").await?.status, 200);
    assert_eq!(office.allowed("kim sue", "view doc:a").await?, "sue");

    office.must("external extend user:ann --until 1h").await?;
    assert_eq!(office.allowed("ann lee", "view doc:a").await?, "ann lee");
    office.must("external remove user:ann").await?;
    assert!(!office.must("external list").await?.contains("user:"));
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contract_locks_out_no_administrator() -> anyhow::Result<()> {
    let office = Office::with_schema(SCHEMA).await?;
    office.must("--tenant system grant user:gus granter tenant:default").await?;
    office.must("--tenant system grant user:ada admin tenant:default").await?;
    let gus = key_of(office.cluster.client(1), "user:gus").await?.key;
    let register = async |subject| {
        run_by(&office.cluster, &gus, &["external", "add", subject, "--sponsor", "user:gus", "--until", "1h"]).await
    };
    register("user:ada").await?.assert_refused(&["would suspend an administrator"]);
    register("user:bob").await?.done();

    let of_root = v1::ListApiKeysRequest { subject: "user:root".to_owned(), ..Default::default() };
    let keys = office.cluster.client(1).list_api_keys(of_root).await?.api_keys;
    let [one, last] = [0, 1].map(|nth| format!("api_key:{} --sponsor user:ada --until 1h", keys[nth].id));
    office.must(&format!("--tenant system external add {one}")).await?;
    office.run(&format!("--tenant system external add {last}")).await?.assert_refused(&["administrator"]);
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_scim_group_inherits_only_the_bans_of_its_name() -> anyhow::Result<()> {
    let office = Office::with_schema(SCHEMA).await?;
    let idp = Provider { cluster: &office.cluster, key: &office.key, tenant: "default" };
    office.must("scim enable; grant group:eng#member editor doc:g").await?;
    office
        .must("relationship create doc:a#viewer@group:eng#member doc:b#viewer@user:* doc:b#banned@group:eng#member")
        .await?;
    let group = idp.create("/Groups", json!({"displayName": "eng"})).await?;
    assert_eq!(idp.at(1, &format!("DELETE {group}"), &json!(null)).await?.status, 204);
    let ann = idp.create("/Users", json!({"userName": "ann"})).await?;
    idp.create("/Groups", json!({"displayName": "eng", "members": [{"value": ann.rsplit('/').next()}]})).await?;
    for question in ["view doc:a", "view doc:b", "edit doc:g"] {
        assert_eq!(office.allowed("ann", question).await?, "", "{question}");
    }
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_returns_warnings_with_a_write_and_with_its_dry_run() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    let schema = || SCHEMA.to_owned();
    let write = || client.write_schema(v1::WriteSchemaRequest { schema: schema(), ..Default::default() });
    assert_eq!(write().await?.warnings, [""; 0]);
    let of_role = client.create_role(requests::role("reader", ["doc#veiw"])).await?.warnings;
    assert_has(&of_role.concat(), "doc#veiw");
    let dry_run = client.validate_schema(v1::ValidateSchemaRequest { schema: schema(), ..Default::default() }).await?;
    assert_eq!([dry_run.warnings, write().await?.warnings], [of_role.clone(), of_role]);
    let lock = v1::CreateLockRequest { target: "folder:f".to_owned(), ..Default::default() };
    assert_has(&client.create_lock(lock).await?.warnings.concat(), "`doc#folder`");
    cluster.finish()
}
