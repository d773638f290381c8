//! The small rights of an application's backend and of its reviewers, and configuration that leaves its roles alone.

use portcullis_client::v1::{ApplyConfigurationRequest as Apply, ConfiguredRole};
use portcullis_tests::Cluster;

use crate::folder::Folder;
use crate::secured::Secured;

/// Returns a node, and the key of a backend that defines and grants roles in `default`.
async fn with_backend() -> anyhow::Result<(Secured, String)> {
    let node = Secured::start(&[]).await?;
    node.set_up(
        "--tenant system role create backend --permission tenant#define_roles --inherits granter
         role create viewer --permission document#view",
    )
    .await?;
    let key = node.holder("service:backend", "backend", "default").await?;
    Ok((node, key))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_checks_and_writes_relationships_and_nothing_else() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let key = node.holder("service:web", "writer", "default").await?;
    let again = "--tenant system role create writer --permission tenant#define";
    node.run(&node.root, again).await?.assert_refused(&["exists"]);
    node.by(&key, "relationship create group:a#member@user:ann").await?;
    assert!(node.by(&key, "relationship export").await?.contains("user:ann"));
    assert_eq!(node.run(&key, "check user:ann view document:a").await?.status, Some(1));
    for (line, right) in [
        ("role create viewer --permission document#view", "`define`"),
        ("role create custom/a --permission document#view", "`define_roles`"),
        ("grant user:ann viewer document:a", "`grant`"),
        ("--tenant system relationship create group:a#member@user:ann", "`write`"),
    ] {
        node.run(&key, line).await?.assert_refused(&[right]);
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_defines_and_grants_only_custom_roles() -> anyhow::Result<()> {
    let (node, key) = with_backend().await?;
    for line in [
        "role create custom/acme/editor --permission document#edit --inherits viewer",
        "role create custom/acme/lead --inherits custom/acme/editor",
        "role update custom/acme/editor --permission document#comment --inherits viewer",
        "role edit custom/acme/editor --add-permission document#share",
        "grant user:ann custom/acme/lead document:a --id g",
        "check user:ann share document:a",
        "check user:ann view document:a",
        "revoke g",
        "role delete custom/acme/lead",
    ] {
        node.by(&key, line).await?;
    }
    node.set_up("tenant create other").await?;
    for (line, why) in [
        ("role create customer --permission document#view", "begin with `custom/`"),
        ("role update viewer --permission document#edit", "`viewer`"),
        ("role edit viewer --add-inherits custom/acme/editor", "`viewer`"),
        ("role delete viewer", "`viewer`"),
        ("role create custom/b --permission document#view --elevated-only", "elevated-only"),
        ("role edit custom/acme/editor --elevated-only", "elevated-only"),
        ("grant user:ann viewer document:a", "`escalate`"),
        ("--tenant other role create custom/b --permission document#view", "may not"),
        ("--tenant system grant service:backend admin tenant:default", "`escalate`"),
    ] {
        node.run(&key, line).await?.assert_refused(&[why]);
    }

    node.set_up("--tenant system role create custom/all --permission tenant#*").await?;
    let everywhere = node.holder("service:all", "backend", "system").await?;
    for line in ["role create custom/b --permission tenant#*", "grant service:all custom/all tenant:default"] {
        node.run(&everywhere, &format!("--tenant system {line}")).await?.assert_refused(&["`escalate`"]);
    }
    node.set_up("--tenant system grant user:tim backend tenant:default --for 10m").await?;
    let temporary = node.key("user:tim").await?;
    node.run(&temporary, "grant user:tim custom/acme/editor document:a").await?.assert_refused(&["`escalate`"]);
    let granter = node.holder("user:gil", "granter", "default").await?;
    node.run(&granter, "grant user:gil custom/acme/editor document:a").await?.assert_refused(&["`escalate`"]);
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_cannot_change_what_the_configuration_relies_on() -> anyhow::Result<()> {
    let (node, key) = with_backend().await?;
    node.set_up(
        "role create custom/base --permission document#view
         role create custom/inherited --inherits custom/base
         role create staff --inherits custom/inherited
         role create custom/elevated --permission document#view --elevated-only
         role create custom/requested --permission document#view
         entitlement create e --role custom/requested --scope document:a --who user:ann
         role create custom/separated --permission document#pay
         sod create s --roles custom/separated,viewer --static",
    )
    .await?;
    for id in ["base", "inherited", "elevated", "requested", "separated"].map(|name| format!("custom/{name}")) {
        for line in ["update ID --permission document#edit", "edit ID --add-permission document#edit", "delete ID"] {
            let ran = node.run(&key, &format!("role {}", line.replace("ID", &id))).await?;
            ran.assert_refused(&[&format!("does not cover `{id}`")]);
        }
    }
    for line in ["role create custom/heir --inherits custom/elevated", "grant user:ann custom/elevated document:a"] {
        node.run(&key, line).await?.assert_refused(&["elevated"]);
    }
    node.run(&key, "grant user:ann custom/requested document:a").await?.assert_refused(&["`escalate`"]);
    node.set_up("role delete custom/requested").await?;
    node.run(&key, "role create custom/requested --permission document#*").await?.assert_refused(&["entitlement"]);

    let client = node.client(&key)?;
    let setting = |ids: &[&str]| Apply {
        roles: ids.iter().map(|id| ConfiguredRole { id: (*id).to_owned(), ..Default::default() }).collect(),
        ..Default::default()
    };
    for (request, why) in [
        (Apply { schema: Some("definition user {}".to_owned()), ..setting(&["custom/a"]) }, "may not `define`"),
        (Apply { delete_entitlements: vec!["e".to_owned()], ..setting(&["custom/a"]) }, "may not `define`"),
        (Apply { delete_roles: vec!["staff".to_owned()], ..setting(&["custom/a"]) }, "`staff`"),
        (setting(&["custom/a", "custom/elevated", "custom/z"]), "`custom/elevated`"),
    ] {
        let refused = client.apply_configuration(request).await.unwrap_err();
        assert!(refused.to_string().contains(why), "{refused}");
    }
    client.apply_configuration(setting(&["custom/a", "custom/z"])).await?;
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reviewer_without_read_sees_and_decides_only_its_requests() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    node.set_up(
        "--tenant system role create approver --permission tenant#review
         role create support --permission org#view --elevated-only
         relationship create group:acme#member@user:lena
         entitlement create acme --role support --scope org:acme --who user:sam --approve 1~of~group:acme#member
         entitlement create globex --role support --scope org:globex --who user:sam --approve 1~of~user:gil
         --as user:sam request create acme --id first
         --as user:sam request create globex --id second",
    )
    .await?;
    let key = node.holder("user:lena", "approver", "default").await?;
    let listed = node.by(&key, "request list --to-review").await?;
    assert!(listed.contains("org:acme") && !listed.contains("globex"), "{listed}");
    assert!(node.by(&key, "request show first").await?.contains("org#view"));
    for line in ["request show second", "review approve second", "review retract second", "relationship export"] {
        let ran = node.run(&key, line).await?;
        assert!(ran.status == Some(2) && !format!("{ran:?}").contains("globex"), "{line}: {ran:?}");
    }
    node.by(&key, "review approve first").await?;
    node.set_up("check user:sam view org:acme").await?;
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_spares_what_is_unmanaged() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    folder.write(
        "run-time.yaml",
        "roles: {viewer: {}, customer: {}, custom/a: {inherits: [viewer]}, custom/b: {}}
entitlements: {custom/e: {role: custom/a, scope: doc:a, who: [user:ann], strict: true}}
separations: {custom/s: {roles: [custom/a, custom/b], kind: static}}
routes: {custom/r: {path: /a, permission: '@public'}}",
    )?;
    assert_eq!(folder.run("apply -f run-time.yaml").await?.status, Some(0));
    folder.write("config/a.yaml", "unmanaged: [custom/]")?;
    let orphaned = folder.run("apply -f config --prune --dry-run").await?;
    assert!(orphaned.stdout.starts_with("update role custom/a\n  -inherits:\n  -- viewer\n"), "{orphaned:?}");
    folder.write("config/b.yaml", "roles: {viewer: {}}")?;
    let kept = folder.run("apply -f config").await?;
    assert!(kept.stderr.contains("`--prune`: role `customer`\n"), "{kept:?}");
    let pruned = folder.run("apply -f config --prune").await?;
    assert!(pruned.stdout.ends_with("0 created, 0 updated, 1 deleted\n"), "{pruned:?}");
    assert_eq!(folder.run("apply -f config --prune --dry-run").await?.status, Some(0));
    folder.write("test.yaml", "config: config\nschema: definition user {}\nroles: {custom/x: {}}")?;
    assert_eq!(folder.run("validate test.yaml").await?.status, Some(0));

    for (text, why) in [
        ("unmanaged: ['custom/*']", "without wildcards"),
        ("unmanaged: ['']", "no id begins"),
        ("unmanaged:", "expected sequence"),
        ("roles: {custom/a: {}}", "`custom/` is `unmanaged`"),
        ("unmanaged: [view]", "role `viewer` is declared"),
    ] {
        folder.write("config/c.yaml", text)?;
        folder.run("apply -f config --prune").await?.assert_refused(&[why]);
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_applies_plan_again() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    for round in 0..10 {
        folder.write("a.yaml", format!("roles: {{viewer{round}: {{}}}}"))?;
        folder.write("b.yaml", format!("roles: {{custom/r{round}: {{}}}}"))?;
        let (first, second) = tokio::try_join!(folder.run("apply -f a.yaml"), folder.run("apply -f b.yaml"))?;
        assert_eq!((first.status, second.status), (Some(0), Some(0)), "{first:?} {second:?}");
    }
    cluster.finish()
}
