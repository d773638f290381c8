//! `apply`, `config-export`, and roles and grants in `validate`.

use portcullis_client::v1;
use portcullis_tests::Cluster;
use serde_json::{Value, json};

use crate::folder::Folder;
use crate::secured::Secured;

const SCHEMA: &str = "use grants
definition user {}
definition group {
    relation member: user
}
definition document {
    relation reader: user | user:*
    relation banned: user
    permission view = reader + granted - banned
    permission edit = granted
}
";

const CONFIGURATION: &str = r#"schemaFile: schema.zed
roles:
  editor: {permissions: [document#edit], inherits: [viewer]}
  viewer: {permissions: [document#view]}
  auditor: {}
  "007": {elevatedOnly: true, inherits: [editor]}
---
entitlements:
  urgent:
    role: "007"
    scope: document:a
    who: [group:eng#member]
    strict: true
    max: 90 minutes
    onNarrow: revoke
  reviewed:
    role: editor
    scope: document:b
    who: [user:*]
    strict: true
    min: 1500ms
    maxTotal: 2d
    approve: ["1 of user:cto,user:cio or 2 of group:eng#member deny 2"]
    denyIf: 'duration > duration("30m")'
    justification: "ticket:OPS-[0-9]+"
    schedule: 0 9 * * mon-fri/PT8H
    maxHolders: 3
separations:
  audit: {roles: [editor, auditor], kind: static}
routes:
  health: {path: /health, permission: "@public", methods: [GET]}
  read: {path: "/documents/{id}", permission: view, resource: "document:{id}", methods: [get]}
"#;

fn folder_with_files(cluster: Option<&Cluster>) -> anyhow::Result<Folder> {
    let folder = Folder::new(cluster)?;
    folder.write("config/schema.zed", SCHEMA)?;
    folder.write("config/all.yaml", CONFIGURATION)?;
    folder.write("config/.hidden/all.yaml", CONFIGURATION)?;
    Ok(folder)
}

/// Returns the changes of access that a dry run finds.
async fn access(folder: &Folder, flags: &str) -> anyhow::Result<Vec<String>> {
    let ran = folder.run(&format!("apply -f config --dry-run -o json{flags}")).await?;
    assert_eq!(ran.status, Some(1), "{ran:?}");
    let report: Value = serde_json::from_str(&ran.stdout)?;
    assert_eq!(report["access"]["incomplete"], Value::Null);
    let words = |change: &Value| {
        ["subject", "permission", "resource", "after"].map(|name| change[name].as_str().unwrap_or("-")).join(" ")
    };
    Ok(report["access"]["changes"].as_array().into_iter().flatten().map(words).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_is_idempotent_and_reads_what_export_writes() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = folder_with_files(Some(&cluster))?;
    let planned = folder.run("apply -f config --dry-run").await?;
    assert_eq!(planned.status, Some(1), "{planned:?}");
    assert!(planned.stdout.contains("create role viewer\n  +permissions:\n"), "{planned:?}");
    assert_eq!(folder.run("role list -o json").await?.done(), "");
    let applied = folder.run("apply -f config --reason release").await?;
    assert!(applied.stdout.ends_with("tenant default: 10 created, 0 updated, 0 deleted\n"), "{applied:?}");
    let (revision, _) = cluster.agreed_hash().await?;
    for line in ["apply -f config --prune", "apply -f config --prune --dry-run"] {
        assert_eq!(folder.run(line).await?.done(), "tenant default matches the files\n");
    }
    assert_eq!(cluster.agreed_hash().await?.0, revision);

    folder.run("config-export out").await?.done();
    folder.run("config-export out").await?.assert_refused(&["--force"]);
    assert_eq!(folder.run("apply -f out --prune --dry-run").await?.done(), "tenant default matches the files\n");
    let exported = folder.run("config-export").await?.done();
    for (tenant, format) in [("yaml", "table"), ("json", "json")] {
        folder.run(&format!("tenant create {tenant}")).await?.done();
        let text = folder.run(&format!("config-export -o {format}")).await?.done();
        assert_eq!(folder.pipe(&format!("--tenant {tenant} apply -f -"), text.as_bytes()).await?.status, Some(0));
        assert_eq!(folder.run(&format!("--tenant {tenant} config-export")).await?.done(), exported);
    }

    let kept = folder.pipe("apply -f -", b"{}").await?;
    assert!(kept.stdout.contains("matches") && kept.stderr.contains("role `viewer`"), "{kept:?}");
    assert!(folder.pipe("apply -f - --prune", b"{}").await?.stdout.ends_with("0 created, 0 updated, 9 deleted\n"));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_names_who_gains_and_loses_access() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = folder_with_files(Some(&cluster))?;
    for line in [
        "apply -f config",
        "relationship create group:eng#member@user:ann group:eng#member@user:bob document:c#reader@user:* document:c#banned@user:eve",
        "grant group:eng#member viewer document:b",
        "lock add user:bob --reason incident",
        "--as user:ann request create urgent",
    ] {
        let ran = folder.run(line).await?;
        assert_eq!(ran.status, Some(0), "{ran:?}");
    }
    for (from, to, expected) in [
        (
            "[document#view]",
            "[document#view, document#edit]",
            &["user:ann edit document:b allow", "group:eng#member edit document:b allow"][..],
        ),
        (
            "viewer: {permissions: [document#view]}",
            "viewer: {}",
            &[
                "user:ann view document:a deny",
                "user:ann view document:b deny",
                "group:eng#member view document:b deny",
            ],
        ),
        // The entitlement revokes the grants that it no longer covers.
        ("scope: document:a", "scope: document:z", &["user:ann edit document:a deny", "user:ann view document:a deny"]),
        ("max: 90 minutes", "max: 2h", &[]),
        ("maxHolders: 3", "maxHolders: 4", &[]),
    ] {
        folder.write("config/all.yaml", CONFIGURATION.replace(from, to))?;
        assert_eq!(access(&folder, "").await?, expected, "{to}");
    }
    folder.write("config/schema.zed", SCHEMA.replace(" - banned", ""))?;
    assert_eq!(access(&folder, " --prune").await?, ["user:eve view document:c allow"]);
    folder.write("config/schema.zed", SCHEMA.replace("reader + ", ""))?;
    assert_eq!(access(&folder, "").await?, ["user:* view document:c deny"]);
    let own =
        SCHEMA.replace("use grants", "use grants\nuse self").replace("user {}", "user { permission view = self }");
    folder.write("config/schema.zed", own)?;
    assert!(access(&folder, "").await?.contains(&"self view user:* allow".to_owned()));
    assert!(cluster.client(1).is_allowed("user:ann", "edit", "document:a").await?);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_revision_between_two_configurations_allows_or_denies_more_than_both() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    let before =
        "roles: {base: {}, ops: {inherits: [base]}, asked: {}, a: {permissions: [doc#view]}, heir: {inherits: [a]}}
entitlements: {e: {role: asked, scope: doc:a, who: [user:ann], strict: true}}";
    let after = "roles:
  base: {permissions: [doc#purge]}
  ops: {inherits: [base], elevatedOnly: true}
  asked: {permissions: [doc#purge]}
  b: {permissions: [doc#view]}
  heir: {inherits: [b]}
entitlements: {e: {role: asked, scope: doc:a, who: [user:bob], strict: true}}";
    assert_eq!(folder.pipe("apply -f -", before.as_bytes()).await?.status, Some(0));
    for line in ["grant user:ann ops doc:a", "grant user:ann heir doc:a", "--as user:ann request create e"] {
        assert_eq!(folder.run(line).await?.status, Some(0), "{line}");
    }
    let (first, _) = cluster.agreed_hash().await?;
    let applied = folder.pipe("apply -f - --prune", after.as_bytes()).await?;
    let (last, _) = cluster.agreed_hash().await?;
    assert_eq!(applied.status, Some(0));
    assert_eq!(last, first + 1, "{applied:?}");
    for revision in first..=last {
        for (permission, status) in [("view", 0), ("purge", 1)] {
            let checked = folder.run(&format!("check user:ann {permission} doc:a --at {revision}")).await?;
            assert_eq!(checked.status, Some(status), "{permission} at {revision}: {checked:?}");
        }
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_change_that_was_reviewed_is_applied() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = folder_with_files(Some(&cluster))?;
    let review = async || {
        let report: Value = serde_json::from_str(&folder.run("apply -f config --dry-run -o json").await?.stdout)?;
        anyhow::Ok(format!("apply -f config --expect {}", report["digest"].as_str().unwrap_or("none")))
    };
    let reviewed = review().await?;
    folder.write("config/all.yaml", CONFIGURATION.replace("maxHolders: 3", "maxHolders: 4"))?;
    folder.run(&reviewed).await?.assert_refused(&["nothing was written", "review a new dry run"]);
    let reviewed = review().await?;
    let client = cluster.client(1);
    let stale = client.get_configuration_digest(<_>::default()).await?.digest;
    folder.run("role create other --permission document#view").await?.done();
    folder.run(&reviewed).await?.assert_refused(&["nothing was written", "review a new dry run"]);
    folder.run("apply -f config --expect=").await?.assert_refused(&["--dry-run"]);

    let delete_roles = vec!["other".to_owned()];
    let request = v1::ApplyConfigurationRequest { expected_digest: Some(stale), delete_roles, ..<_>::default() };
    assert_eq!(client.apply_configuration(request).await.unwrap_err().reason(), "CONFIGURATION_CHANGED");
    assert_eq!(folder.field("role list", "id").await?, ["other"]);
    assert_eq!(folder.run(&review().await?).await?.status, Some(0));
    assert_eq!(folder.run("apply -f config --dry-run").await?.status, Some(0));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_needs_only_define_and_every_other_part_escalate() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    node.set_up(
        "--tenant system role create pruner --permission tenant#define
         role create a --permission doc#view
         role create b --permission doc#view
         role create c --permission doc#view",
    )
    .await?;
    let key = node.holder("user:pat", "pruner", "default").await?;
    let separation = json!({"id": "s", "roles": ["a", "b"], "max": 1, "kind": "KIND_STATIC"});
    let route = json!({"id": "r", "path": "/", "permission": "@public"});
    let entitlement = json!({"id": "e", "role": "a", "scope": "doc:a", "who": ["user:pat"], "maxDuration": "60s"});
    for (change, status) in [
        (json!({"deleteRoles": ["c"], "separations": [separation]}), 200),
        (json!({"deleteSeparations": ["s"]}), 403),
        (json!({"roles": [{"id": "a"}]}), 403),
        (json!({"entitlements": [entitlement]}), 403),
        (json!({"routes": [route]}), 403),
        (json!({"schema": "definition user {}"}), 403),
        (json!({}), 400),
    ] {
        assert_eq!(
            node.post(&key, "portcullis.v1.Tenants/ApplyConfiguration", &change).await?.status,
            status,
            "{change}"
        );
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_anywhere_changes_nothing() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = folder_with_files(Some(&cluster))?;
    for line in ["apply -f config", "grant user:ann viewer document:a", "grant user:ann auditor document:a"] {
        assert_eq!(folder.run(line).await?.status, Some(0));
    }
    let imported = folder.pipe("relationship import -", b"roles: {unused: {}}").await?;
    assert!(imported.stderr.contains("configuration are not used"), "{imported:?}");
    let before = folder.run("config-export").await?.done();
    folder.write("config/empty.zed", "")?;
    let valid = CONFIGURATION.replace("[document#edit]", "[document#edit, document#view]");
    for (from, to, says) in [
        ("schema.zed", "empty.zed", "defines no type"),
        ("denyIf", "denyif", "unknown field `denyif`"),
        ("max: 90 minutes", "max: 90", "line 14"),
        ("max: 90 minutes", "max:", "`entitlements.urgent.max` has no value"),
        ("duration > ", "duration >>> ", "entitlement `reviewed`"),
        ("auditor: {}", "auditor: {inherits: [auditor]}", "role `auditor`"),
        ("auditor: {}", "auditor: {}\n  viewer: {}", "duplicate"),
        ("routes:", "roles: {viewer: {}}\nroutes:", "role `viewer` is already declared"),
        ("[editor, auditor]", "[viewer, auditor]", "user:ann"),
        ("auditor: {}", "", "cannot delete role `auditor`"),
        ("\"007\": {elevatedOnly: true, inherits: [editor]}", "", "entitlement `urgent` names it"),
        (valid.as_str(), "# truncated", "the file is empty"),
    ] {
        folder.write("config/all.yaml", valid.replace(from, to))?;
        folder.run("apply -f config --prune").await?.assert_refused(&["nothing was written", says]);
    }
    assert_eq!(folder.run("config-export").await?.done(), before);

    folder.write("config/all.yaml", valid.replace("kind: static", "kind: dynamic").replace("#edit", "#edti"))?;
    let applied = folder.run("apply -f config").await?;
    assert!(applied.stderr.contains("role `editor`: the schema has no `document#edti`"), "{applied:?}");
    assert_eq!(folder.field("sod list", "kind").await?, ["KIND_DYNAMIC"]);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_can_only_try_files_in_the_tenant_of_its_key() -> anyhow::Result<()> {
    let secured = Secured::start(&[]).await?;
    let folder = folder_with_files(None)?;
    let apply = format!("apply -f {}", folder.path().join("config").display());
    secured.set_up("tenant create acme\n--tenant system grant user:ci reader tenant:acme").await?;
    let created = secured.by(&secured.root, "key create user:ci --default-tenant acme -o json").await?;
    let key = serde_json::from_str::<Value>(&created)?["key"].as_str().unwrap_or_default().to_owned();
    let planned = secured.run(&key, &format!("{apply} --dry-run")).await?;
    assert!(planned.status == Some(1) && planned.stdout.contains("tenant acme: 10 to create"), "{planned:?}");
    secured.run(&key, &apply).await?.assert_refused(&["nothing was written", "define"]);
    secured.run(&key, "--tenant default config-export").await?.assert_refused(&["read"]);
    secured.run(&secured.root, &format!("--tenant system {apply}")).await?.assert_refused(&["--tenant"]);

    // The caller may not lift a separation that restricts it, and the attempt leaves nothing behind.
    secured.by(&secured.root, &apply).await?;
    secured.by(&secured.root, "grant user:root auditor document:a").await?;
    folder.write("config/all.yaml", CONFIGURATION.replace("kind: static", "kind: dynamic"))?;
    secured.run(&secured.root, &apply).await?.assert_refused(&["nothing was written", "separation `audit`"]);
    secured.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_and_grants_are_tested_offline() -> anyhow::Result<()> {
    let folder = folder_with_files(None)?;
    let test = "config: config
relationships: document:a#banned@user:eve
grants:
  - {subject: user:ann, role: editor, scope: document:a}
  - {subject: user:eve, role: viewer, scope: document:a}
assertions:
  assertTrue: [document:a#view@user:ann, document:a#edit@user:ann]
  assertFalse: [document:a#view@user:eve, document:b#edit@user:ann]
";
    assert_eq!(folder.pipe("validate -", test.as_bytes()).await?.done(), "-: ok, 4 assertions\n");
    folder.run("validate config").await?.done();
    let failed = folder.pipe("validate -", test.replace("role: editor", "role: viewer").as_bytes()).await?;
    assert!(failed.status == Some(2) && failed.stdout.contains("- Allow document:a#edit@user:ann"), "{failed:?}");
    for (from, to, says) in [
        ("role: editor", "role: edtior", "edtior"),
        ("viewer, scope: document", "viewer, scope: docment", "docment"),
        ("user:eve, role: viewer", "user:ann, role: auditor", "audit"),
    ] {
        folder.pipe("validate -", test.replace(from, to).as_bytes()).await?.assert_refused(&[says]);
    }
    let schemaless = "roles: {viewer: {permissions: [document#view]}}
relationships: document:a#parent@folder:x
grants: [{subject: user:ann, role: viewer, scope: folder:x}]
assertions: {assertTrue: [document:a#view@user:ann]}
";
    assert_eq!(folder.pipe("validate -", schemaless.as_bytes()).await?.done(), "-: ok, 1 assertions\n");
    Ok(())
}

/// Exceeding what a check may visit takes 101,000 relationships.
#[cfg(test)]
mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_dry_run_compares_caveated_relations_and_large_groups() -> anyhow::Result<()> {
        let cluster = Cluster::start(1).await?;
        let folder = Folder::new(Some(&cluster))?;
        let schema = "caveat big(n int) { n > 5 } definition user {} definition doc { relation viewer: user with big }";
        folder.write("config/all.yaml", format!("schema: '{schema}'"))?;
        for line in
            ["apply -f config", r#"relationship create doc:a#viewer@user:ann[big:{"n":1}]"#, "tenant create large"]
        {
            folder.run(line).await?.done();
        }
        folder.write("config/all.yaml", format!("schema: '{}'", schema.replace('5', "0")))?;
        assert_eq!(access(&folder, "").await?, ["user:ann viewer doc:a allow"]);

        // More members than a check may visit.
        let members: Vec<String> = (0..101_000).map(|n| format!("group:all#member@user:{n}")).collect();
        folder.pipe("--tenant large relationship import -", members.join("\n").as_bytes()).await?.done();
        folder.run("--tenant large role create r").await?.done();
        folder.run("--tenant large grant group:all#member r doc:a").await?.done();
        folder.write("config/all.yaml", "roles: {r: {permissions: [doc#view]}}")?;
        assert_eq!(access(&folder, " --tenant large").await?.len(), members.len() + 1, "the group is listed too");
        cluster.finish()
    }
}
