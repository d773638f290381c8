//! Changing a model that is in use: warnings, dry runs on a node, and many tenants.

use std::cell::Cell;
use std::fmt::Write;

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt, stream};
use portcullis_client::v1;
use portcullis_tests::requests::question;
use portcullis_tests::{Cluster, schedule};

use crate::doc_walkthroughs::{Page, Shell, lines};
use crate::folder::Folder;
use crate::secured::Secured;

const CLINIC: &str = "use grants definition user {} definition ward { relation blocked: user }
    definition record { relation parent: ward permission edit = granted - parent->blocked }";

async fn run_all(folder: &Folder, lines: &str) -> Result<()> {
    for line in lines.lines() {
        folder.run(line.trim()).await?.done();
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guide_gives_no_wrong_answer_in_between() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let page = Page::read("docs/model/changing.md")?;
    let mut shell = Shell::start(&cluster.node(1).client_address)?;
    shell.save_files(&page.text)?;
    let (set_up, changes) = page.text.split_once("\n## ").context("the guide has no section")?;
    for line in lines(set_up) {
        shell.expect(line.command, &line.prints).await?;
    }
    let client = cluster.client(1);
    let assert_right = async || {
        let allows = async |user, permission| {
            let answer = client.check(question(user, permission, "record:1")).await;
            answer.is_ok_and(|answer| answer.decision() == v1::Decision::Allow)
        };
        assert!(allows("user:ann", "view").await);
        // The old permission ends only after the new ones have begun.
        assert!(allows("user:ann", "edit").await || allows("user:ann", "amend").await);
        for permission in ["view", "edit", "append", "amend"] {
            assert!(!allows("user:eve", permission).await && !allows("user:bob", permission).await, "{permission}");
        }
    };
    let is_done = Cell::new(false);
    let change = async {
        for line in lines(changes) {
            shell.expect(line.command, &line.prints).await?;
            assert_right().await;
        }
        is_done.set(true);
        anyhow::Ok(())
    };
    let check = async {
        while !is_done.get() {
            assert_right().await;
        }
        Ok(())
    };
    tokio::try_join!(change, check)?;
    drop(shell);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_refuses_a_schema_that_lifts_a_ban() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    folder.write("schema.zed", CLINIC)?;
    folder.write("model.yaml", "schemaFile: schema.zed")?;
    run_all(&folder, "schema write schema.zed --fail-on-warn\nrole create doctor --permission record#*").await?;
    let commands = ["schema check schema.zed", "schema write schema.zed", "apply -f model.yaml", "validate schema.zed"];
    for (schema, says, commands) in [
        (CLINIC.replace("relation blocked", "relation barred"), "the ban `parent->blocked`", &commands[..]),
        (
            CLINIC.replace("permission edit", "permission amend"),
            "still give it to every holder: `doctor`",
            &commands[..3],
        ),
    ] {
        folder.write("schema.zed", schema)?;
        for command in commands {
            let ran = folder.run(command).await?;
            let output = format!("{}{}", ran.stdout, ran.stderr);
            assert!(ran.status != Some(0) && output.contains(says), "{command}: {ran:?}");
        }
        assert_eq!(folder.run("schema read").await?.done().trim(), CLINIC);
    }
    for (command, says) in [
        ("grant usr:ann doctor record:1", "no type `usr`"),
        ("grant user:ann doctor recrod:1", "no type `recrod`"),
        ("lock add usr:ann --reason test", "no type `usr`"),
        ("entitlement create e --role doctor --scope wart:a --who user:ann", "no type `wart`"),
    ] {
        let ran = folder.run(command).await?;
        assert!(ran.status == Some(0) && ran.stderr.contains(says), "{command}: {ran:?}");
    }
    folder.write("model.yaml", "schemaFile: schema.zed\nroles: { doctor: { permissions: [record#amend] } }")?;
    let together = folder.run("apply -f model.yaml").await?;
    assert_eq!(together.status, Some(0), "{together:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_names_the_access_that_may_begin_later() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    folder.write("model.yaml", "roles: { viewer: { permissions: [doc#view, doc#delete] } }")?;
    run_all(&folder, "role create viewer --permission doc#view\ngrant user:ann viewer doc:plan").await?;
    let dry_run = async || anyhow::Ok(folder.run("apply -f model.yaml --dry-run").await?.stdout);
    let report = dry_run().await?;
    assert!(report.contains("+ user:ann delete doc:plan") && !report.contains("not compared"), "{report}");
    for (command, says) in [
        ("grant user:bob viewer doc:plan --from 2120-01-01T00:00:00Z", "not compared: access through scheduled grants"),
        ("deactivation add user:ann", "not compared: access that a lock or a deactivation denies now"),
    ] {
        run_all(&folder, command).await?;
        let report = dry_run().await?;
        assert!(report.contains(says), "{report}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_never_admits_a_user_whom_it_bans() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    folder.write(
        "schema.zed",
        "definition user {} definition group { relation member: user | group#member }
         definition org { relation banned: user }
         definition doc { relation org: org  relation viewer: user | group#member  relation banned: user | group#member
             permission view = viewer - banned - org->banned }",
    )?;
    run_all(&folder, "schema write schema.zed\nrelationship create doc:plan#viewer@group:staff#member").await?;
    let mut rows = "group:staff#member@user:ann\ngroup:staff#member@user:dan\ngroup:staff#member@user:fay\n".to_owned();
    rows += "doc:plan#viewer@user:eve\ndoc:plan#viewer@user:gus\n";
    for number in 0..1_500 {
        writeln!(rows, "doc:d{number}#viewer@user:bob\ngroup:staff#member@user:e{number}")?;
    }
    rows += "group:out#member@user:dan\ngroup:temps#member@user:fay\ngroup:out#member@group:temps#member\n";
    rows +=
        "doc:plan#banned@user:eve\ndoc:plan#banned@group:out#member\norg:acme#banned@user:gus\ndoc:plan#org@org:acme\n";
    let imported = folder.pipe("relationship import - --idempotency-key once", rows.as_bytes()).await?.done();
    let last: u64 =
        imported.trim().strip_prefix("3012 read, 3012 created at revision ").context(imported.clone())?.parse()?;
    let allows = async |user: &str, at: u64| {
        anyhow::Ok(folder.run(&format!("check user:{user} view doc:plan --at {at}")).await?.stdout.starts_with("ALLOW"))
    };
    assert!(allows("ann", last).await?);
    for at in last.saturating_sub(10)..=last {
        for banned in ["dan", "eve", "fay", "gus"] {
            assert!(!allows(banned, at).await?, "{banned} at {at}");
        }
    }
    let repeated = folder.pipe("relationship import - --idempotency-key once", rows.as_bytes()).await?.done();
    assert_eq!(repeated, imported);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_links_a_holder_to_a_resource_only_after_her_ban_through_a_group() -> Result<()> {
    for version in ["14", "13"] {
        let cluster = Cluster::start_with(1, &["--active-version-max", version]).await?;
        let folder = Folder::new(Some(&cluster))?;
        folder.write(
            "schema.zed",
            "definition user {} definition group { relation member: user | group#member }
             definition area { relation viewer: group#member  relation banned: group#member  permission read = viewer - banned }
             definition doc { relation parent: area  permission read = parent->read }",
        )?;
        run_all(&folder, "schema write schema.zed\nrole create reader --permission doc#read").await?;
        run_all(&folder, "grant user:eve reader area:a\ngrant user:ann reader area:a").await?;
        let mut rows = "doc:plan#parent@area:a\narea:a#banned@group:out#member\n".to_owned();
        for number in 0..1_200 {
            writeln!(rows, "group:staff#member@user:a{number}")?;
        }
        rows += "group:out#member@user:eve\n";
        let imported = folder.pipe("relationship import - --on-conflict fail", rows.as_bytes()).await?.done();
        let revision = imported.trim().strip_prefix("1203 read, 1203 created at revision ");
        let last: u64 = revision.context(imported.clone())?.parse()?;
        assert!(!folder.run("relationship read group").await?.done().contains("portcullis_kept"));
        assert_eq!(folder.run("check user:ann read doc:plan").await?.status, Some(0));
        // Version 13 refuses marks, and its holders meet no bans.
        if version == "14" {
            for at in last - 6..=last {
                assert_eq!(
                    folder.run(&format!("check user:eve read doc:plan --at {at}")).await?.status,
                    Some(1),
                    "{at}"
                );
            }
        }
        cluster.finish()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duration_counts_from_a_past_start() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    run_all(&folder, "role create doctor --permission ward#view").await?;
    let late = folder.run("grant user:ann doctor ward:a --from 2020-01-01T00:00:00Z --for 36525d").await?;
    assert!(late.stderr.contains("ends at 2120-01-02"), "{late:?}");
    let over = folder.run("grant user:eve doctor ward:a --from 2020-01-01T00:00:00Z --for 8h").await?;
    over.assert_refused(&["2020-01-01T08:00:00"]);
    folder
        .write("shifts.csv", "subject,role,scope,start,duration\nuser:eve,doctor,ward:a,2020-01-01T00:00:00Z,8h\n")?;
    assert!(folder.run("grants import shifts.csv").await?.stderr.contains("1 read, 0 created"));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_tenant_is_sampled_and_its_refusals_are_found() -> Result<()> {
    let _machine = schedule::busy().await;
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    let schema = |rest: &str| {
        format!(
            "schema: |\n  definition user {{}} definition folder {{ relation viewer: user }}\n  \
             definition doc {{ relation parent: folder {rest} }}"
        )
    };
    folder.write("model.yaml", schema("relation owner: user permission view = parent->viewer"))?;
    let mut rows = "doc:d0#owner@user:ann\nfolder:f#viewer@user:ann\n".to_owned();
    (0..200_000).try_for_each(|number| writeln!(rows, "doc:d{number}#parent@folder:f"))?;
    folder.write("rows.txt", rows)?;
    run_all(&folder, "apply -f model.yaml\n--timeout 60s relationship import rows.txt").await?;
    folder.write("model.yaml", schema("permission view = parent->viewer"))?;
    folder.run("apply -f model.yaml --dry-run").await?.assert_refused(&["doc:d0#owner@user:ann"]);
    folder.write("model.yaml", schema("relation owner: user permission view = owner"))?;
    let sampled = folder.run("apply -f model.yaml --dry-run").await?;
    let says = ["access: at least 0 gained", "- user:ann view doc:d", "of 200001 resources, so anybody may gain"];
    assert!(sampled.status == Some(1) && says.iter().all(|text| sampled.stdout.contains(text)), "{sampled:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_roll_out_stops_at_a_failure_and_resumes() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    let create = |number| {
        cluster.client(1).create_tenant(v1::CreateTenantRequest { id: format!("t{number:03}"), ..<_>::default() })
    };
    stream::iter(0..150).map(create).buffer_unordered(16).try_collect::<Vec<_>>().await?;
    let store = portcullis_wire::openfga::v1::CreateStoreRequest { name: "docs".to_owned() };
    cluster.client(1).openfga().create_store(store).await?;
    run_all(&folder, "--tenant t002 relationship create group:a#member@user:ann").await?;
    folder.write("model.yaml", format!("schema: {:?}", CLINIC.replace('\n', "")))?;
    let run = async |flags: &str, status, says: &str| {
        let ran = folder.run(&format!("apply -f model.yaml {flags}")).await?;
        assert!(ran.status == Some(status) && (ran.stdout.clone() + &ran.stderr).contains(says), "{flags}: {ran:?}");
        anyhow::Ok(ran)
    };

    let refused = run("--all-tenants --dry-run", 2, "150 to change, 0 matching, 1 skipped, 1 failed").await?;
    assert!(refused.stderr.contains("tenant `t002`") && refused.stdout.matches("create schema").count() == 1);
    folder.write("canary.txt", "t149\nt1499\n")?;
    run("--tenants-from canary.txt", 2, "nothing was written: tenant `t1499`").await?;
    folder.write("canary.txt", "# the first wave\nt149\nsystem\n")?;
    run("--tenants-from canary.txt", 0, "1 changed, 0 matching, 1 skipped").await?;
    run("--all-tenants", 2, "3 changed, 1 matching, 1 skipped, 1 failed, 146 not tried").await?;
    run_all(&folder, "--tenant t002 relationship delete group:a#member@user:ann").await?;
    run(&format!("--all-tenants --expect {:032}", 0), 2, "review a new dry run").await?;
    let reviewed = run("--all-tenants --dry-run", 1, "147 to change").await?;
    let digest = reviewed.stdout.lines().find_map(|line| line.strip_prefix("digest: ")).context("no digest")?;
    run(&format!("--all-tenants --expect {digest}"), 0, "147 changed, 4 matching").await?;
    run("--all-tenants --dry-run", 0, "0 to change, 151 matching").await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unmanaged_role_vetoes_no_removal() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    let model = |roles: &str| folder.write("roles.yaml", format!("unmanaged: [custom/]\nroles: {{{roles}}}"));
    model("viewer: {permissions: [doc#view]}, editor: {permissions: [doc#edit]}")?;
    let lines = "apply -f roles.yaml
        role create custom/a --inherits viewer
        role create custom/b --inherits custom/a
        role create custom/c --inherits editor
        grant user:ann custom/b doc:a
        grant user:ann custom/c doc:a";
    run_all(&folder, lines).await?;
    model("viewer: {permissions: [doc#view], elevatedOnly: true}")?;
    run_all(&folder, "apply -f roles.yaml --prune").await?;
    for permission in ["view", "edit"] {
        assert_ne!(folder.run(&format!("check user:ann {permission} doc:a")).await?.status, Some(0));
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_grants_only_the_roles_that_its_right_names() -> Result<()> {
    let node = Secured::start(&[]).await?;
    node.set_up(
        "--tenant system role create staffing --inherits granter --permission tenant#assign_doctor tenant#assign_admin
         tenant create other
         --tenant other role create doctor --permission ward#view
         --tenant system grant service:backend granter tenant:other
         role create doctor --permission ward#view
         role create chief-doctor --inherits doctor",
    )
    .await?;
    let key = node.holder("service:backend", "staffing", "default").await?;
    node.by(&key, "grant user:ann doctor ward:a").await?;
    node.run(&key, "grant user:ann chief-doctor ward:a").await?.assert_refused(&["`assign_x__chief_1doctor`"]);
    node.run(&key, "--tenant other grant user:ann doctor ward:a").await?.assert_refused(&["`assign_doctor`"]);
    node.run(&key, "--tenant system grant service:backend admin tenant:default").await?.assert_refused(&[]);
    let narrow = node.by(&node.root, "key create service:backend --role granter").await?;
    node.run(narrow.trim(), "grant user:bob doctor ward:a").await?.assert_refused(&["`assign_doctor`"]);
    node.set_up("--tenant system role edit staffing --remove-permission tenant#assign_doctor").await?;
    node.run(&key, "grant user:bob doctor ward:a").await?.assert_refused(&["`assign_doctor`"]);
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_follows_grants_and_locks_on_a_group() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    let model = |member: &str| {
        let schema = format!(
            "use grants definition user {{}} definition doc {{ relation viewer: user permission view = viewer + granted }} \
             definition group {{ relation lead: user relation staff: user permission member = {member} }}"
        );
        folder.write("model.yaml", format!("schema: {schema:?}\nroles: {{reader: {{permissions: [doc#view]}}}}"))
    };
    model("lead")?;
    let lines = "apply -f model.yaml
        relationship create group:a#staff@user:ann group:b#staff@user:bob doc:2#viewer@user:bob";
    run_all(&folder, lines).await?;
    model("lead + staff")?;
    for (command, says) in [
        ("lock add group:b#member --reason test", "- user:bob view doc:2"),
        ("grant group:a#member reader doc:1", "+ user:ann view doc:1"),
    ] {
        assert_eq!(folder.run(command).await?.status, Some(0));
        let ran = folder.run("apply -f model.yaml --dry-run").await?;
        assert!(ran.stdout.contains(says), "{ran:?}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_mistake_of_the_files_or_of_the_change_stops_a_strict_apply() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    let apply = async |types: &str, permissions: &str, status| {
        let schema = CLINIC.replace('\n', "") + types;
        let roles = format!("roles: {{doctor: {{permissions: [{permissions}]}}}}");
        folder.write("model.yaml", format!("unmanaged: [custom/]\nschema: {schema:?}\n{roles}"))?;
        let ran = folder.run("apply -f model.yaml --all-tenants --fail-on-warn").await?;
        assert_eq!(ran.status, Some(status), "{ran:?}");
        anyhow::Ok(ran.stderr)
    };
    run_all(&folder, "tenant create other").await?;
    apply(" definition team {}", "record#edit", 0).await?;
    assert_eq!(folder.run("--tenant other lock add team:a --reason test").await?.status, Some(0));
    assert!(apply("", "record#edit", 2).await?.contains("tenant `other`: a lock names `team:a`"));
    assert_eq!(folder.run("role create custom/typo --permission record#veiw").await?.status, Some(0));
    assert!(apply(" definition team {}", "", 0).await?.contains("role `custom/typo`"));
    assert!(apply(" definition team {}", "record#veiw", 2).await?.contains("role `doctor`"));
    cluster.finish()
}
