//! Warnings about grants and locks that do not follow the schema.

use portcullis_tests::Cluster;

use crate::console::assert_shows;
use crate::console::browser::Browser;
use crate::folder::Folder;

const SCHEMA: &str = "definition user {}
    definition folder { relation parent: folder relation child: folder relation owner: user relation banned: user
        permission view = owner + parent->view permission list = child->view permission edit = owner - banned }
    definition doc { relation folder: folder relation parent: doc
        permission view = folder->view permission edit = folder->edit }";
const LINE: &str = "permission portcullis_parent = folder";

async fn set_up(endpoint: &str, schema: &str) -> anyhow::Result<Folder> {
    let folder = Folder { endpoint: endpoint.to_owned(), ..Folder::new(None)? };
    folder.write("schema.zed", schema)?;
    for command in [
        "schema write schema.zed",
        "role create base --permission doc#view",
        "role create reader --inherits base",
        "relationship create folder:q3#parent@folder:top folder:top#child@folder:q3 doc:plan#folder@folder:q3",
    ] {
        folder.run(command).await?.done();
    }
    Ok(folder)
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_warn_of_a_gap_until_the_suggested_line_is_added() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = set_up(&cluster.node(1).client_address, SCHEMA).await?;
    folder.write("grants.csv", "subject,role,scope\nuser:bob,reader,folder:q3\n")?;
    folder.write("config.yaml", "schemaFile: schema.zed\nroles: {base: {permissions: [doc#view]}}")?;
    let test = "config: config.yaml\nrelationships: doc:plan#folder@folder:q3\nlocks: [folder:q3]\n\
                grants: [{subject: user:ann, role: base, scope: folder:q3}]";
    folder.write("test.yaml", test)?;
    folder.run("entitlement create read --role reader --scope doc:plan --who user:ann").await?.done();
    // An entitlement without its role must not end the search.
    for line in [
        "role create gone --permission doc#view",
        "entitlement create gone --role gone --scope doc:plan --who user:ann",
        "role delete gone",
    ] {
        assert_eq!(folder.run(line).await?.status, Some(0), "{line}");
    }
    let grant = "does not give `doc#view`";
    let lock = "inherited through `doc#folder`";
    let commands: [(&str, &[&str]); 9] = [
        ("grant user:ann reader folder:top", &[grant]),
        ("role edit reader --add-permission folder#view", &[grant]),
        ("grants import grants.csv", &[grant]),
        ("entitlement edit read --scope folder:top", &[grant]),
        ("lock add folder:top --reason test", &[lock]),
        ("lock add folder:q3 --reason test --all-tenants", &[lock]),
        ("schema write schema.zed", &[grant, lock]),
        ("apply -f config.yaml", &[grant, lock]),
        ("validate test.yaml", &[grant, lock]),
    ];
    for (command, says) in commands {
        let ran = folder.run(command).await?;
        let warns = says.iter().chain([&LINE]).all(|text| ran.stderr.contains(text));
        assert!(ran.status == Some(0) && warns, "{command}: {ran:?}");
    }
    folder.write("schema.zed", SCHEMA.replace("relation parent: doc", LINE))?;
    folder.run("schema write schema.zed").await?.done();
    for (command, _) in commands {
        let ran = folder.run(command).await?;
        assert!(ran.status == Some(0) && !ran.stderr.contains(LINE), "{command}: {ran:?}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn editing_a_base_role_warns_about_the_grants_of_its_heirs() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = set_up(&cluster.node(1).client_address, SCHEMA).await?;
    folder.run("role create lead --inherits reader").await?.done();
    assert_eq!(folder.run("grant user:ann lead folder:top").await?.status, Some(0));
    // With many heirs, their grants are not listed one by one.
    for more_heirs in [0, 25] {
        for nth in 0..more_heirs {
            folder.run(&format!("role create heir{nth} --inherits base")).await?.done();
        }
        let ran = folder.run("role edit base --add-permission folder#view").await?;
        assert!(ran.stderr.contains("role `lead` on `folder:top` does not give `doc#view`"), "{ran:?}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_is_silent_if_nothing_inherits_from_its_target() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = set_up(&cluster.node(1).client_address, SCHEMA).await?;
    for target in ["doc:plan", "user:ann"] {
        let ran = folder.run(&format!("lock add {target} --reason test")).await?;
        assert!(ran.status == Some(0) && !ran.stderr.contains(LINE), "{ran:?}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_gives_the_same_warnings() -> anyhow::Result<()> {
    let dev = portcullis_tests::dev::Dev::start(&["--nodes", "1"]).await?;
    set_up(&dev.nodes[0].client, SCHEMA).await?;
    let browser = Browser::acting_as(&dev.nodes[0].http, "user:root").await?;
    assert_shows(&browser.get("/ui/access/lock?target=folder:top").await?, &["doc#folder", LINE]);
    assert_shows(&browser.submit("/ui/access/lock", &[("target", "folder:top")]).await?, &["doc#folder", LINE]);
    let grant = [("subject", "user:ann"), ("role", "reader"), ("scope", "folder:q3")];
    assert_shows(&browser.submit("/ui/access/grant/new", &grant).await?, &[LINE]);
    let entitlement = [("id", "read"), ("who", "user:ann"), grant[1], grant[2]];
    assert_shows(&browser.submit("/ui/access/entitlement", &entitlement).await?, &[LINE]);
    assert_shows(
        &browser.post("/ui/schema", &[("schema", SCHEMA)]).await?,
        &["stops what is inherited", "does not give"],
    );
    Ok(())
}
