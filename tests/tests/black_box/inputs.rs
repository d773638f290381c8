//! Files and values as people, spreadsheets and other programs write them.

use anyhow::Context;
use portcullis_tests::Cluster;
use portcullis_tests::dev::Dev;
use serde_json::Value;

use crate::folder::Folder;

const SCHEMA: &str = r#"caveat before(now timestamp) { now < timestamp("2090-05-06T09:00:00Z") }
definition user {}
definition group {
    relation member: user | group#member
}
definition note {
    relation reader: user | user with before | user:* | group#member
    relation banned: user
    permission read = reader - banned
}
"#;

/// Encodes text as Windows PowerShell's `>` does.
fn powershell(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn relationships_are_imported_from_every_format() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    let indented = SCHEMA.replace('\n', "\n  ");
    folder
        .write("all.yaml", powershell(&format!("schema: |\n  {indented}\nrelationships: note:a#reader@user:kim\n")))?;
    folder.run("schema write all.yaml").await?.done();
    assert_eq!(folder.run("schema read").await?.done(), SCHEMA);
    assert!(folder.run("relationship import -").await?.done().starts_with("0 read, 0 created"));
    folder.run("--tenant nosuch relationship import -").await?.assert_refused(&["nosuch"]);
    let refused = folder.pipe("relationship import -", b"note:b reader user:kim\rnote:b raeder user:kim").await?;
    refused.assert_refused(&["line 2", "raeder", "nothing was written"]);
    assert!(folder.run("relationship import all.yaml").await?.stdout.starts_with("1 read, 1 created"));
    let columns = powershell("note:c reader user:kim\n\nnote:c reader user:kim[before]\n");
    assert!(folder.pipe("relationship import -", &columns).await?.done().starts_with("1 read, 1 created"));
    let exported = folder.run("relationship export").await?.done();
    assert_eq!(exported, "note:a#reader@user:kim\nnote:c#reader@user:kim[before]\n");
    for (now, status) in [("2090-05-06 09:59:59 +0100", 0), ("2090-05-06 09:00 UTC", 1), ("2090-05-06 08:00", 2)] {
        let context = powershell(&format!("{{\"now\": \"{now}\"}}\n"));
        assert_eq!(
            folder.pipe("check user:kim read note:c --context @-", &context).await?.status,
            Some(status),
            "{now}"
        );
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_access_list_is_checked_whole_and_can_be_imported_again() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    folder.run("role create viewer --permission note#view").await?.done();
    folder.run("grant user:ann viewer note:n --id manual").await?.done();
    let list = "Access list;;;\n\nUSER;Role;Scope;Expires\nuser:kim;viewer;note:n;2090-01-02\n;;;\nuser:lee;viewer;note:n;\n\
                user:lee;viewer;note:n;-\nuser:ann;viewer;note:n;\nuser:old;viewer;note:n;2001-01-01\n";
    folder.write("bad.csv", format!("{list}user:sam;veiwer;note:n;\n"))?;
    folder.run("grants import bad.csv").await?.assert_refused(&["line 10", "veiwer", "nothing was written"]);
    folder.write("list.csv", powershell(list))?;
    let planned = folder.field("grants import list.csv --dry-run", "result").await?;
    assert_eq!(planned, ["would be created", "would be created", "duplicate", "exists", "expired"]);
    assert_eq!(folder.field("grants list", "id").await?, ["manual"]);
    let ids = folder.field("grants import list.csv", "id").await?;
    assert!(ids[0].starts_with("import-6595d2bd35f2-"), "the prefix depends only on the times, and never changes");
    assert_eq!(folder.field("grants list --subject user:kim", "end").await?, ["2090-01-02T00:00:00Z"]);
    folder.run("check user:lee view note:n").await?.done();
    folder.run("revoke --subject user:lee").await?.done();
    let again = folder.field("grants import list.csv", "result").await?;
    assert_eq!(again, ["exists", "ended, not restored", "duplicate", "exists", "expired"]);
    assert_eq!(folder.field("grants list", "id").await?.len(), 3);
    for (row, says) in [("user:kim,1h", "belongs to another grant"), ("user:ann,1h", "ends later")] {
        let list = format!("id,role,scope,subject,duration\nmanual,viewer,note:n,{row}");
        folder.pipe("grants import -", list.as_bytes()).await?.assert_refused(&["line 2", says]);
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_with_a_duration_is_granted_once_under_an_id_that_hides_its_names() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    folder.run("tenant create acme").await?.done();
    folder.write("list.csv", "subject,role,scope,duration\nuser:kim,viewer,note:n,7d\n")?;
    let mut ids = Vec::new();
    for tenant in ["default", "acme"] {
        folder.run(&format!("--tenant {tenant} role create viewer --permission note#view")).await?.done();
        ids.push(folder.field(&format!("--tenant {tenant} grants import list.csv"), "id").await?);
    }
    assert_ne!(ids[0], ids[1], "the row does not determine the id");
    assert_eq!(folder.field("grants import list.csv", "result").await?, ["exists"]);
    folder.run("revoke --subject user:kim").await?.done();
    assert_eq!(folder.field("grants import list.csv", "result").await?, ["ended, not restored"]);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn validate_skips_empty_assertions_and_refuses_qualified_ones() -> anyhow::Result<()> {
    let folder = Folder::new(None)?;
    let start = "schema: 'definition user {} definition note { relation reader: user }'\nassertions:\n  assertFalse:\n";
    folder.write("test.yaml", format!("{start}    -\n    - note:n#reader@user:kim\n"))?;
    let url = format!("file://{}", folder.path().join("test.yaml").display());
    assert!(folder.run(&format!("validate {url}")).await?.done().ends_with("ok, 1 assertions\n"));
    for qualifier in ["[on_site]", "[expiration:2090-01-01T00:00:00Z]"] {
        folder.write("test.yaml", format!("{start}    - note:n#reader@user:kim{qualifier}\n"))?;
        folder.run("validate test.yaml").await?.assert_refused(&["has a caveat or an expiration"]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn flags_take_relative_times_and_audit_exports_survive_powershell() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    folder.run("role create viewer --permission note#view").await?.done();
    let ends = folder.field("grant user:kim viewer note:n --from 2090-01-02 --for PT30M", "end").await?;
    assert_eq!(ends, ["2090-01-02T00:30:00Z"]);
    folder.run("grant user:lee viewer note:n --from 1H~ago --until in~2~days").await?.done();
    folder.run("check user:lee view note:n --at now").await?.done();
    folder.run("check user:lee view note:n --at 2090-01-02~09:00").await?.assert_refused(&["ambiguous", "zone"]);
    assert!(folder.run("audit tail --since 1d~ago").await?.done().contains("user:lee"));
    folder.write("head", powershell(&folder.run("audit head").await?.done()))?;
    folder.run("audit export --out export").await?.done();
    let export = powershell(&(std::fs::read_to_string(folder.path().join("export"))? + "\n"));
    let key = folder.run("audit keys").await?.done();
    let verified = folder.pipe(&format!("audit verify - --previous-head head --key {}", key.trim()), &export).await?;
    assert!(verified.done().starts_with("intact"));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn validate_follows_imports() -> anyhow::Result<()> {
    let folder = Folder::new(None)?;
    folder.write("parts/user.zed", powershell("definition user {}\n"))?;
    let note =
        "use import\nuse expiration\nimport \"user.zed\"\ndefinition note { relation reader: user with expiration }";
    folder.write("parts/note.zed", note)?;
    folder.write("all.zed", "use import\nimport \"./parts/user.zed\"\nimport \"parts/note.zed\"\n")?;
    folder.write("test.yaml", "schemaFile: all.zed\nassertions:\n  assertFalse: [note:n#reader@user:kim]\n---\n")?;
    let passed = folder.run("validate all.zed test.yaml").await?.done();
    assert_eq!(passed, "all.zed: ok, 0 assertions\ntest.yaml: ok, 1 assertions\n");
    folder.run("schema fmt --write all.zed").await?.assert_refused(&["has imports"]);
    for (user, says) in [
        ("\ndefinition user { relation boss: usr }", "parts/user.zed:2:34: type `usr`"),
        ("use import\nimport \"note.zed\"", "imports itself"),
        ("use import\nimport \"../all.zed\"", "outside its folder"),
        ("use import\nimport \"nosuch.zed\"", "cannot read `parts/nosuch.zed`"),
        ("import \"note.zed\"", "`use import`"),
    ] {
        folder.write("parts/user.zed", user)?;
        folder.run("validate test.yaml").await?.assert_refused(&[says]);
    }
    folder.run("validate -").await?.assert_refused(&["is empty"]);
    folder.pipe("validate -", b"schema: a\nschemaFile: b").await?.assert_refused(&["both"]);
    folder.pipe("validate -", b"schema: a\n---\nschema: b").await?.assert_refused(&["2 YAML documents"]);
    let twice = folder.pipe("validate - -", SCHEMA.as_bytes()).await?;
    assert!(twice.stderr.contains("can be read only once"), "{twice:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn expected_relations_must_be_complete() -> anyhow::Result<()> {
    let folder = Folder::new(None)?;
    let relationships = [
        "note:n#reader@group:eng#member",
        "group:eng#member@user:kim",
        "note:n#reader@user:kim",
        r#"note:n#reader@user:lee[before:{"now":"2000-01-01T00:00:00Z"}]"#,
        "note:n#reader@user:*",
        "note:n#banned@user:eve",
    ];
    let complete = [
        "[group:eng#member] is <note:n#reader>",
        "[user:kim] is <group:eng#member>/<note:n#reader>",
        "[user:lee[...]] is <note:n#reader>",
        "[user:* - {user:eve}] is <note:n#reader>",
    ];
    let file = serde_json::json!({
        "schema": SCHEMA,
        "relationships": relationships.join("\n"),
        "validation": { "note:n#read": complete, "note:other#read": null },
    })
    .to_string();
    assert_eq!(folder.pipe("validate -", file.as_bytes()).await?.done(), "-: ok, 2 assertions\n");
    for (right, wrong, missing) in [
        (r#""[group:eng#member] is <note:n#reader>","#, "", complete[0]),
        ("<group:eng#member>/", "", complete[1]),
        ("[user:kim]", "[user:kim[...]]", complete[1]),
        (" - {user:eve}", "", complete[3]),
    ] {
        let ran = folder.pipe("validate -", file.replace(right, wrong).as_bytes()).await?;
        assert!(ran.status == Some(2) && ran.stdout.contains(&format!("+ note:n#read: {missing}")), "{ran:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn config_refuses_what_serve_refuses() -> anyhow::Result<()> {
    let folder = Folder::new(None)?;
    let shown = folder.pipe("config --config - -o json", &powershell("node-id = 7\n")).await?.done();
    assert_eq!(serde_json::from_str::<Value>(&shown)?["node-id"]["value"], 7);
    for (flags, says) in [
        ("--node-id 0", "is not a node id"),
        ("--log-level loud", "loud"),
        ("--webhook-allow nowhere", "webhook-allow"),
        ("--decision-log-mib 1", "decision-log-mib"),
        ("--history-retention-s 0", "history-retention-s"),
        ("--listen 0.0.0.0:1", "--insecure"),
        ("--tls --callers-file nosuch", "cannot read `nosuch`"),
    ] {
        let ran = folder.run(&format!("config {flags}")).await?;
        assert!(ran.status == Some(2) && ran.stderr.contains(says), "{ran:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_prints_json() -> anyhow::Result<()> {
    let dev = Dev::start(&["--secure", "--nodes", "1", "-o", "json"]).await?;
    let ready: Value = serde_json::from_str(&std::fs::read_to_string(dev.folder().join("dev.out"))?)?;
    assert_eq!(ready["nodes"][0]["client"], dev.nodes[0].client.as_str());
    // Its files authenticate a caller, however they are saved.
    let folder = Folder { folder: tempfile::tempdir()?, endpoint: dev.nodes[0].client.clone() };
    let saved = |name: &str| -> anyhow::Result<Vec<u8>> {
        Ok(powershell(&std::fs::read_to_string(ready[name].as_str().context("a path is missing")?)?))
    };
    folder.write("ca.crt", saved("caFile")?)?;
    let caller = folder.pipe("whoami --ca-file ca.crt --api-key-file -", &saved("apiKeyFile")?).await?.done();
    assert!(caller.contains("user:"), "{caller}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_in_a_long_line_stays_short() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    let long = "x".repeat(400_000);
    for (line, input) in [
        ("route apply -", format!("routes = [{{id = \"{long}\" oops}}]")),
        ("route apply -", format!("{long} = 1")),
        ("apply -f -", format!("roles: {{a: {{permissions: [{long}]}}}}")),
        ("validate -", format!("definition a {{}} /* {long} */ oops")),
        ("relationship import -", format!("[\"{long}\"]")),
        ("grants import -", format!("subject,role,scope\n{long},r,a:b")),
    ] {
        let refused = folder.pipe(line, input.as_bytes()).await?;
        assert!(refused.status == Some(2) && refused.stderr.len() < 5_000, "{line}: {}", refused.stderr.len());
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ready_file_never_names_a_stopped_cluster() -> anyhow::Result<()> {
    let folder = Folder::new(None)?;
    let ready = folder.path().join("ready.json");
    folder.write("ready.json", "stale")?;
    let mut command = tokio::process::Command::new(portcullis_tests::binary::portcullis()?);
    command.args(["dev", "--nodes", "1", "--base-port", "0", "--ready-file"]).arg(&ready);
    let mut dev = command.stdout(std::process::Stdio::null()).spawn()?;
    let is_ready = || async { Ok(std::fs::read_to_string(&ready).ok().filter(|text| text != "stale")) };
    let started =
        portcullis_tests::wait::until("the ready file", portcullis_tests::cluster::WAIT_TIMEOUT, is_ready).await;
    let pid = nix::unistd::Pid::from_raw(dev.id().and_then(|id| id.try_into().ok()).unwrap_or(i32::MAX));
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM)?;
    dev.wait().await?;
    assert!(started?.contains("nodes") && !ready.exists());
    Ok(())
}
