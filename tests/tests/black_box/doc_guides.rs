//! Runs the `sh` blocks of the guides whose commands need more than a fresh cluster.
//!
//! Each test names every command of its page or section, so a command that is added to the page fails the test until it is run.

use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::dev::Dev;
use portcullis_tests::{Cluster, ports, schedule, wait};

use crate::curl;
use crate::doc_walkthroughs::{COMMAND_TIMEOUT, Page, Shell, lines};

const MEMBERSHIP: &str = "docs/operate/membership.md";
/// The expected output of a command that only has to succeed.
const ANY: &str = "…";
const PRUNING_TIMEOUT: Duration = Duration::from_mins(1);

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_added_and_removed() -> anyhow::Result<()> {
    let [serve, promote, remove, _, _, _] = commands(MEMBERSHIP)?;
    let (cluster, mut shell) = cluster_without_node_2().await?;
    join(&cluster, &mut shell, &serve, &promote).await?;
    until_voters(&cluster, &[1, 2, 3]).await?;
    eventually(&mut shell, &remove, "…node 2 is removed").await?;
    until_voters(&cluster, &[1, 3]).await?;
    drop(shell);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_node_is_replaced() -> anyhow::Result<()> {
    let [serve_old, promote_old, _, remove, serve, promote] = commands(MEMBERSHIP)?;
    let (cluster, mut shell) = cluster_without_node_2().await?;
    join(&cluster, &mut shell, &serve_old, &promote_old).await?;
    until_voters(&cluster, &[1, 2, 3]).await?;
    run(&mut shell, "kill -9 $! && ! wait $!", ANY).await?;
    eventually(&mut shell, &remove, "…node 2 is removed").await?;
    join(&cluster, &mut shell, &serve, &promote).await?;
    until_voters(&cluster, &[1, 3, 4]).await?;
    drop(shell);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_retention_settings_prune_records() -> anyhow::Result<()> {
    let [serve] = portcullis_commands(&section("docs/operate/backup.md", "## Change retention")?)?;
    let backups = tempfile::tempdir()?;
    let location = backups.path().display().to_string();
    let changes = [
        ("portcullis serve ", ""),
        ("s3://backups/prod", location.as_str()),
        ("7776000", "1"),
        ("…", "--history-retention-s 1"),
    ];
    let flags = replaced(&serve, &changes)?;
    let cluster = Cluster::start_with(1, &flags.split(' ').collect::<Vec<_>>()).await?;
    let mut shell = Shell::start(&cluster.node(1).client_address)?;
    run(&mut shell, "portcullis role create viewer --permission document#view", ANY).await?;
    // A revocation lets the start of history advance.
    run(&mut shell, "portcullis revoke $(portcullis grant user:alice viewer document:plan)", ANY).await?;
    wait::until_true("records to be pruned", PRUNING_TIMEOUT, async || {
        Ok(cluster.node(1).gauge("portcullis_changes_pruned_revision").await.is_ok_and(|revision| revision > 0))
    })
    .await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_tenant_is_copied_from_a_backup() -> anyhow::Result<()> {
    let [restore, serve, export, import, tail, offboard] = commands("docs/operate/undo.md")?;
    let backups = tempfile::tempdir()?;
    let location = backups.path().display().to_string();
    let cluster = Cluster::start_with(1, &["--backup-to", &location, "--archive-changes"]).await?;
    let mut shell = Shell::start(&cluster.node(1).client_address)?;
    eventually(&mut shell, "portcullis backup status", ANY).await?;
    for line in [
        "portcullis tenant create acme",
        "portcullis --tenant acme role create viewer --permission document#view",
        "for user in ann eve; do portcullis --tenant acme grant user:$user viewer document:plan; done",
        "portcullis tenant delete acme",
        "portcullis offboard user:eve --all-tenants",
        "before=$(portcullis audit tail --command DeleteTenant | awk '{print $3 - 1}')",
    ] {
        run(&mut shell, line, ANY).await?;
    }
    eventually(&mut shell, &replaced(&restore, &[("backups", &location), ("4710", "$before")])?, ANY).await?;
    let [client, peer, http] = [ports::free()?, ports::free()?, ports::free()?].map(|port| format!("127.0.0.1:{port}"));
    let serve = replaced(&serve, &[("127.0.0.1:8720", &client), ("127.0.0.1:8721", &peer), ("127.0.0.1:8722", &http)])?;
    run(&mut shell, &replaced(&serve, &[(" &", " --clock-sync ignore > spare.log 2>&1 &")])?, ANY).await?;
    eventually(&mut shell, &replaced(&export, &[("127.0.0.1:8720", &client)])?, ANY).await?;
    run(&mut shell, &import, ANY).await?;
    run(&mut shell, &replaced(&tail, &[("2026-12-01T09:00:00Z", "0")])?, "…user:eve deactivated…").await?;
    run(&mut shell, &offboard, ANY).await?;
    run(&mut shell, "portcullis --tenant acme check user:ann view document:plan", "ALLOW…").await?;
    run(&mut shell, "! portcullis --tenant acme check user:eve view document:plan", "DENY…").await?;
    drop(shell);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sizing_benchmark_runs() -> anyhow::Result<()> {
    let _machine = schedule::busy().await;
    let [bench] = commands("docs/operate/sizing.md")?;
    let cluster = Cluster::start(1).await?;
    let mut shell = Shell::start(&cluster.node(1).client_address)?;
    let bench = replaced(&bench, &[("--size 1000000", "--size 1000"), ("--for 60s", "--for 1s")])?;
    run(&mut shell, &bench, "…PER SECOND…measured…").await?;
    cluster.finish()
}

/// The other commands of these pages need Docker or a kubelet, so the cluster is the test's own.
#[tokio::test(flavor = "multi_thread")]
async fn the_portcullis_commands_of_the_deployment_guides_work() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let [files, export, status, keygen, create, verify] =
        portcullis_commands(&section("docs/operate/operating.md", "### Compose")?)?;
    let mut shell = Shell::start(&cluster.node(1).client_address)?;
    prepare_deployment(&mut shell, [files, export, status, keygen]).await?;
    run(&mut shell, &replaced(&create, &[("age1...", "$(cat recipient)")])?, "…backed up revision…").await?;
    run(&mut shell, &verify, "…the backup is intact…").await?;

    let mut shell = Shell::start(&cluster.node(1).client_address)?;
    prepare_deployment(&mut shell, portcullis_commands(&Page::read("docs/operate/kubernetes.md")?)?).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_decision_log_is_exported_verified_and_replayed() -> anyhow::Result<()> {
    let [by_request, by_resource, by_subject, export, verify, replay] = commands("docs/govern/decision-log.md")?;
    let cluster = Cluster::start(1).await?;
    let mut shell = Shell::start(&cluster.node(1).client_address)?;
    run(&mut shell, "portcullis role create viewer --permission document#view", ANY).await?;
    run(&mut shell, "portcullis grant user:alice viewer document:plan", ANY).await?;
    run(&mut shell, "portcullis lock add user:alice --reason stolen", ANY).await?;
    run(&mut shell, "! portcullis check user:alice view document:plan", "DENY…").await?;
    let data_dir = cluster.node(1).data_dir.display().to_string();
    let export = replaced(&export, &[("/var/lib/portcullis", data_dir.as_str())])?;
    // The check does not wait for its entry to be written.
    eventually(&mut shell, &format!("rm -f decisions.jsonl && {export}"), "intact: 1 decision…").await?;
    run(&mut shell, &verify, "intact: 1 decision…").await?;
    run(&mut shell, &replay, "1 decision…on replay, and 0 differ").await?;
    run(&mut shell, "portcullis role update viewer --permission record#view", ANY).await?;
    run(&mut shell, "portcullis entitlement create ward --role viewer --scope record:r1 --who user:ann", ANY).await?;
    run(&mut shell, "portcullis --as user:ann request create ward --id e-17", ANY).await?;
    run(&mut shell, "portcullis check user:ann view record:r1", "ALLOW…").await?;
    for query in [by_request, by_resource, replaced(&by_subject, &[("2027-01-01", "2020-01-01")])?] {
        run(&mut shell, &format!("{query} 2>/dev/null | grep -c e-17"), "1").await?;
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sample_console_offers_the_users_of_the_guide() -> anyhow::Result<()> {
    const GUIDE: &str = "docs/govern/console.md";
    let [start] = commands(GUIDE)?;
    let flags = replaced(&start, &[("portcullis dev ", "")])?;
    let dev = Dev::start(&flags.split(' ').collect::<Vec<_>>()).await?;
    let text = Page::read(GUIDE)?.text;
    let introduction = text.split("\n## ").next().unwrap_or_default();
    let url = introduction.split('`').find(|code| code.starts_with("http://")).context("the guide has no address")?;
    let url = replaced(url, &[("127.0.0.1:8622", dev.nodes[0].http.as_str())])?;
    let sign_in = curl::send(&url, &["--location"], None).await?.body;
    let users: Vec<&str> = introduction.split('`').filter(|code| code.starts_with("user:")).collect();
    ensure!(!users.is_empty() && users.iter().all(|user| sign_in.contains(user)), "not all of {users:?}: {sign_in}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_followed_check_prints_each_change() -> anyhow::Result<()> {
    let [follow] = commands("docs/integrate/streams.md")?;
    let cluster = Cluster::start(1).await?;
    let mut shell = Shell::start(&cluster.node(1).client_address)?;
    run(&mut shell, "portcullis role create viewer --permission document#view", ANY).await?;
    run(&mut shell, &format!("{follow} > followed 2>&1 &"), "").await?;
    eventually(&mut shell, "cat followed", "DENY…").await?;
    run(&mut shell, "portcullis grant user:alice viewer document:plan --id alice-1", ANY).await?;
    eventually(&mut shell, "cat followed", "DENY…\nALLOW…").await?;
    run(&mut shell, "portcullis revoke alice-1", ANY).await?;
    eventually(&mut shell, "cat followed", "DENY…\nALLOW…\nDENY…").await?;
    drop(shell);
    cluster.finish()
}

/// The guide's `curl` command stands in for `kubectl`. The `kubernetes` interoperability suite has a real API server.
#[tokio::test(flavor = "multi_thread")]
async fn the_kubernetes_webhook_allows_olga_until_the_revocation() -> anyhow::Result<()> {
    let [role, entitlement, group, reviewer, request, approve, _, revoke, _, enforcer, grant, key, review] =
        commands("docs/integrate/kubernetes-authorization.md")?;
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data").display().to_string();
    let dev = Dev::start(&["--nodes", "1", "--secure", "--data-dir", &data]).await?;
    let mut shell = Shell::start(&dev.nodes[0].client)?;
    for command in [
        format!("cp {data}/node-1/tls/ca.crt ."),
        format!("export PORTCULLIS_CA_FILE=ca.crt PORTCULLIS_API_KEY_FILE={data}/admin.key no_proxy=127.0.0.1"),
        "portcullis key create user:olga > olga.key && portcullis key create user:lee > lee.key".to_owned(),
        enforcer,
        grant,
        format!("{key} > api-key"),
        role,
        entitlement,
        group,
        reviewer,
        format!("PORTCULLIS_API_KEY_FILE=olga.key {request}"),
    ] {
        run(&mut shell, &command, ANY).await?;
    }
    let review = replaced(&review, &[("HOST:8622", dev.nodes[0].http.as_str())])?;
    run(&mut shell, &review, r#"…"allowed":false…"#).await?;
    run(&mut shell, &format!("PORTCULLIS_API_KEY_FILE=lee.key {approve}"), ANY).await?;
    run(&mut shell, &review, r#"…"allowed":true…"#).await?;
    run(&mut shell, &revoke, ANY).await?;
    run(&mut shell, &review, r#"…"allowed":false…"#).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_saas_runs_with_the_smallest_rights() -> anyhow::Result<()> {
    let page = Page::read("docs/model/saas.md")?.text;
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data").display().to_string();
    let dev = Dev::start(&["--nodes", "1", "--secure", "--data-dir", &data]).await?;
    let mut shell = Shell::start(&dev.nodes[0].client)?;
    shell.save_files(&page)?;
    let export = format!("export PORTCULLIS_CA_FILE={data}/node-1/tls/ca.crt PORTCULLIS_API_KEY_FILE={data}/admin.key");
    run(&mut shell, &export, "").await?;
    for line in lines(&page) {
        run(&mut shell, line.command, &line.prints).await?;
    }
    for (caller, refused, says) in [
        ("backend", "schema write model/schema.zed", "…`define`…"),
        ("backend", "role edit support --add-permission document#edit", "…`custom/`…"),
        ("backend", "grant user:sam support organization:acme", "error: …`support`…"),
        ("backend", "relationship create document:plan#shared@link:forever", "…expiration…"),
        ("lena", "relationship read document", "…`read`…"),
        ("sam", "request create support --reason everything", "…is not met…"),
    ] {
        run(&mut shell, &format!("! portcullis --api-key-file {caller}.key {refused}"), says).await?;
    }
    Ok(())
}

/// Starts voters 1 and 3, which keep a majority when the guide's node 2 dies.
async fn cluster_without_node_2() -> anyhow::Result<(Cluster, Shell)> {
    let mut cluster = Cluster::start(1).await?;
    cluster.add_node(3, 1).await?;
    cluster.promote(3).await?;
    let shell = Shell::start(&cluster.node(1).client_address)?;
    Ok((cluster, shell))
}

/// Starts a node in the background, on free ports and in the shell's folder, and promotes it.
async fn join(cluster: &Cluster, shell: &mut Shell, serve: &str, promote: &str) -> anyhow::Result<()> {
    let existing = cluster.node(1).client_address.as_str();
    let mut serve = replaced(serve, &[("/var/lib/", ""), ("127.0.0.1:8620", existing)])?;
    for documented in ["127.0.0.1:8630", "127.0.0.1:8631", "127.0.0.1:8632"] {
        let free = format!("127.0.0.1:{}", ports::free()?);
        serve = replaced(&serve, &[(documented, free.as_str())])?;
    }
    run(shell, &format!("{serve} --clock-sync ignore > node.log 2>&1 &"), "").await?;
    eventually(shell, promote, "…node … votes").await
}

/// Waits until the cluster has exactly these members, none of them a learner.
async fn until_voters(cluster: &Cluster, expected: &[u64]) -> anyhow::Result<()> {
    wait::until_true(&format!("the voters to be {expected:?}"), WAIT_TIMEOUT, async || {
        let Ok(status) = cluster.client(1).status(v1::StatusRequest {}).await else { return Ok(false) };
        let is_expected = |node: &v1::Node| expected.contains(&node.id) && node.role() != v1::NodeRole::Learner;
        Ok(status.nodes.len() == expected.len() && status.nodes.iter().all(is_expected))
    })
    .await
}

/// Runs the commands that both deployment guides have, and writes the backup key's recipient to `recipient`.
async fn prepare_deployment(shell: &mut Shell, [files, export, status, keygen]: [String; 4]) -> anyhow::Result<()> {
    run(shell, &files, ANY).await?;
    run(shell, &format!("({export} && test -s $PORTCULLIS_CA_FILE && test -s $PORTCULLIS_API_KEY_FILE)"), "").await?;
    run(shell, &status, "…LEADER…").await?;
    run(shell, &format!("{{ {keygen}\n}} > recipient"), ANY).await?;
    run(shell, "cat recipient", "age1…").await
}

async fn run(shell: &mut Shell, command: &str, prints: &str) -> anyhow::Result<()> {
    let ran = tokio::time::timeout(COMMAND_TIMEOUT, shell.expect(command, prints)).await;
    ran.with_context(|| format!("`{command}` did not end"))?
}

/// Repeats a command until it succeeds and prints the expected text.
async fn eventually(shell: &mut Shell, command: &str, prints: &str) -> anyhow::Result<()> {
    let mut last: anyhow::Result<()> = Ok(());
    let waited = wait::until_true(command, WAIT_TIMEOUT, async || {
        last = run(shell, command, prints).await;
        Ok(last.is_ok())
    })
    .await;
    last.and(waited)
}

/// Replaces parts of a command. Each must occur, so that a changed page cannot lead a test to a port or folder of others.
fn replaced(command: &str, changes: &[(&str, &str)]) -> anyhow::Result<String> {
    let mut command = command.to_owned();
    for &(from, to) in changes {
        ensure!(command.contains(from), "`{from}` is missing from `{command}`");
        command = command.replace(from, to);
    }
    Ok(command)
}

fn commands<const COUNT: usize>(path: &str) -> anyhow::Result<[String; COUNT]> {
    exactly(path, shell_commands(&Page::read(path)?.text))
}

/// Returns the commands of a page that call or configure `portcullis`.
fn portcullis_commands<const COUNT: usize>(page: &Page) -> anyhow::Result<[String; COUNT]> {
    let mut found = shell_commands(&page.text);
    found.retain(|command| command.starts_with("portcullis ") || command.starts_with("export PORTCULLIS_"));
    exactly(&page.path, found)
}

/// Returns the part of a page between a heading and the next one.
fn section(path: &str, heading: &str) -> anyhow::Result<Page> {
    let Page { path, text } = Page::read(path)?;
    let (_, rest) = text.split_once(&format!("{heading}\n")).with_context(|| format!("{path} lacks `{heading}`"))?;
    Ok(Page { path, text: rest.split("\n##").next().unwrap_or_default().to_owned() })
}

fn exactly<const COUNT: usize>(path: &str, found: Vec<String>) -> anyhow::Result<[String; COUNT]> {
    <[String; COUNT]>::try_from(found).map_err(|found| anyhow!("expected {COUNT} commands in {path}: {found:#?}"))
}

/// Returns the commands of all `sh` blocks. A command continues after a backslash and inside single quotes.
fn shell_commands(page: &str) -> Vec<String> {
    let is_open = |command: &str| {
        let code = command.split(" # ").next().unwrap_or_default();
        code.ends_with('\\') || code.matches('\'').count() % 2 == 1
    };
    let (mut found, mut is_in_block) = (Vec::<String>::new(), false);
    for line in page.lines().map(str::trim) {
        if line.starts_with("```") {
            is_in_block = line == "```sh";
        } else if is_in_block && !line.is_empty() {
            match found.last_mut() {
                Some(last) if is_open(last.as_str()) => last.extend(["\n", line]),
                _ => found.push(line.to_owned()),
            }
        }
    }
    found
}
