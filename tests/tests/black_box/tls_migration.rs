//! Runs the commands of the migration to TLS in `docs/operate/security.md` on three nodes.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, ensure};
use portcullis_client::{Client, Credential, Options, TrustBundle, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, binary, wait};
use tokio::process::Command;

use crate::checks::{make_viewer, may_view, views};
use crate::endpoint::Endpoint;
use crate::shell::run_in;

const GUIDE: &str = include_str!("../../../docs/operate/security.md");
const USUAL_FLAGS: [&str; 2] = ["--webhook-allow", "127.0.0.0/8"];

/// Runs a shell block. Its exported variables carry over to the next.
async fn run(cluster: &Cluster, folder: &Path, block: &str) -> anyhow::Result<()> {
    let binaries = binary::portcullis()?.parent().context("the binary has no folder")?.display().to_string();
    let endpoints: Vec<&str> = (1..=3).map(|id| cluster.node(id).client_address.as_str()).collect();
    let mut shell = Command::new("bash");
    shell.args(["-ec", &format!("touch exports; . ./exports\n{block}\nexport -p > exports")]).current_dir(folder);
    shell.env_clear().env("PATH", format!("{binaries}:{}", std::env::var("PATH")?));
    shell.env("PORTCULLIS_ENDPOINT", endpoints.join(",")).stdin(Stdio::null()).kill_on_drop(true);
    let ran = tokio::time::timeout(WAIT_TIMEOUT, shell.output()).await.with_context(|| block.to_owned())??;
    ensure!(ran.status.success(), "{block}\n{}", String::from_utf8_lossy(&ran.stderr));
    Ok(())
}

async fn restart(cluster: &mut Cluster, id: u64, folder: &Path, flags: &[&str]) -> anyhow::Result<()> {
    let starts = |cluster: &Cluster| cluster.node(id).log().matches("\"serving\"").count();
    let before = starts(cluster);
    cluster.terminate(id).await?;
    cluster.set_flags(id, &[flags, &USUAL_FLAGS].concat());
    cluster.restart_adjusted(id, |command| {
        command.current_dir(folder);
    })?;
    wait::until_true("the node to start", WAIT_TIMEOUT, async || Ok(starts(cluster) > before)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_cluster_migrates_to_tls_and_authentication() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with(3, &USUAL_FLAGS).await?;
    let (folder, endpoint) = (tempfile::tempdir()?, Endpoint::open().await?);
    let (folder, plain) = (folder.path(), cluster.client(1).clone());
    make_viewer(&plain).await?;
    plain.create_grant(may_view("alice", "alice")).await?;
    let hook = v1::CreateWebhookRequest { id: "hook".to_owned(), url: endpoint.url(), ..Default::default() };
    let secret = plain.create_webhook(hook).await?.secret;
    let identity = plain.status(v1::StatusRequest {}).await?.cluster_id;
    let read = |name: &str| std::fs::read_to_string(folder.join(name));

    let (_, rest) = GUIDE.split_once("\n## Migrating a cluster to TLS\n").context("the guide has no migration")?;
    let procedure = rest.split_once("\n## ").map_or(rest, |(section, _)| section);
    // Every other piece lies between two fences.
    for fenced in procedure.split("\n```").skip(1).step_by(2) {
        match fenced.split_once('\n').context("a block is empty")? {
            ("sh each-node", line) => {
                let flags: Vec<&str> = line.split_whitespace().skip_while(|word| *word != "…").skip(1).collect();
                for id in [3, 2, 1] {
                    restart(&mut cluster, id, folder, &flags).await?;
                    if id == 3 && flags.contains(&"--insecure") {
                        plain.create_grant(may_view("bob", "bob")).await?;
                    }
                }
            }
            (_, block) => run(&cluster, folder, block).await?,
        }
    }

    assert_ne!(read("audit-key-before.txt")?, read("audit-key-after.txt")?);
    let client = |id: u64, key: Option<&str>| {
        let credential = key.map(read).transpose()?.map(|key| Credential::new(key.trim()));
        let options = Options { timeout: WAIT_TIMEOUT, ..Options::new([&cluster.node(id).client_address]) };
        anyhow::Ok(Client::new(Options {
            trust: Some(TrustBundle::Authorities(read("ca.crt")?)),
            credential,
            ..options
        })?)
    };
    for (id, user) in [(1, "alice"), (2, "alice"), (3, "bob")] {
        assert_eq!(client(id, Some("web.key"))?.check(views(user, user)).await?.decision(), v1::Decision::Allow);
        assert_eq!(client(id, None)?.check(views(user, user)).await.unwrap_err().reason(), "UNAUTHENTICATED");
    }
    let root = client(1, Some("root.key"))?;
    assert_eq!(root.status(v1::StatusRequest {}).await?.cluster_id, identity);
    root.create_grant(may_view("carol", "carol")).await?;
    let is_delivered = || {
        endpoint
            .taken()
            .iter()
            .any(|one| one.is_signed(&secret) && one.event().is_ok_and(|event| event.to_string().contains("carol")))
    };
    wait::until_true("an event with the old secret", WAIT_TIMEOUT, async || Ok(is_delivered())).await?;
    root.create_join_token(v1::CreateJoinTokenRequest::default()).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_migration_file_changes_nothing() -> anyhow::Result<()> {
    let (mut cluster, folder) = (Cluster::start(1).await?, tempfile::tempdir()?);
    let file = folder.path().join("migration.json").display().to_string();
    let prepare = ["--endpoint", &cluster.node(1).client_address, "cluster", "prepare-tls", &file];
    run_in(&[], &prepare).await?.done();
    run_in(&[], &prepare).await?.assert_refused(&["cannot create", "migration.json"]);
    let whole = std::fs::read_to_string(&file)?;
    let foreign =
        portcullis_pki::Migration::new(portcullis_model::ClusterId([1; 16]), None, std::time::SystemTime::now())?;
    cluster.terminate(1).await?;
    cluster.set_flags(1, &["--tls", "--tls-migration-file", &file]);
    for (text, says) in [(&whole[..200], "is not a complete file"), (&foreign.reveal(), "is for cluster 0101")] {
        std::fs::write(&file, text)?;
        cluster.restart_unready(1)?;
        assert_eq!(cluster.until_ended(1).await?.code(), Some(2));
        assert!(cluster.node(1).log().contains(says), "{}", cluster.node(1).log());
    }
    cluster.set_flags(1, &[]);
    cluster.restart(1).await?;
    cluster.finish()
}
