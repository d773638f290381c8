//! SIGHUP reloads settings.

use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use portcullis_client::{Client, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::dev::Dev;
use portcullis_tests::{Cluster, wait};
use serde_json::json;

use crate::certificates::is_verified;
use crate::credentials::{Issuer, authority, certificate, write};

/// Signals node 1, and waits for another line with this text in its log.
async fn reload(cluster: &Cluster, says: &str) -> anyhow::Result<()> {
    let count = || cluster.node(1).log().matches(says).count();
    let before = count();
    kill(Pid::from_raw(cluster.node(1).pid().context("the node has ended")?.try_into()?), Signal::SIGHUP)?;
    wait::until_true(says, WAIT_TIMEOUT, async || Ok(count() > before)).await
}

async fn is_accepted(client: &Client) -> bool {
    let answer = client.who_am_i(v1::WhoAmIRequest::default()).await;
    answer.inspect_err(|error| assert_eq!(error.reason(), "UNAUTHENTICATED", "{error}")).is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_applies_everything_or_nothing() -> anyhow::Result<()> {
    const RELOADED: &str = "reloaded the settings";
    let (folder, issuer, old, new) = (tempfile::tempdir()?, Issuer::new(1), authority()?, authority()?);
    let file = |name: &str, text: &str| write(folder.path(), name, text);
    let rules = format!(
        "client-ca-file = '{}'\n[[certificates]]\nspiffe = 'spiffe://example.org/*'\nsubject = 'service:{{1}}'\n",
        file("clients.pem", &old.pem())?
    );
    let with_issuer = rules.clone() + &issuer.trusted(folder.path())?;
    let base = format!("callers-file = '{}'\n", file("callers.toml", &with_issuer)?);
    let cluster = Cluster::start_authenticated(1, &["--config", &file("node.toml", &base)?]).await?;
    let node = cluster.node(1);
    let by_token = node.client_of(&issuer.token(600, &json!({"sub": "ann"})))?;
    let by_old = node.client_with_certificate(certificate(&old, "spiffe://example.org/web")?)?;
    assert!(is_accepted(&by_token).await && is_accepted(&by_old).await);

    // The issuer's keys cannot be fetched again, and the ones that the node has stay valid.
    std::fs::remove_file(folder.path().join("keys.json"))?;
    reload(&cluster, RELOADED).await?;
    assert!(is_accepted(&by_token).await && is_accepted(&by_old).await);

    file("callers.toml", &rules)?;
    file("clients.pem", "no certificate")?;
    reload(&cluster, "contains no CA certificate").await?;
    file("clients.pem", &new.pem())?;
    file("node.toml", &format!("{base}log-level = 'loud'"))?;
    reload(&cluster, "`log-level` is `loud`").await?;
    assert!(is_accepted(&by_token).await && is_accepted(&by_old).await);

    file("node.toml", &format!("{base}tls-name = ['*.example.com', '192.0.2.1']\nwatchers-max = 7"))?;
    reload(&cluster, RELOADED).await?;
    assert!(node.log().contains(r#"only after a restart","settings":"watchers-max""#), "{}", node.log());
    assert!(!is_accepted(&by_token).await && !is_accepted(&by_old).await, "on their open connections");
    assert!(is_accepted(&node.client_with_certificate(certificate(&new, "spiffe://example.org/web")?)?).await);
    let pem = std::fs::read_to_string(cluster.authorities(1))?;
    for name in ["lb.example.com", "192.0.2.1"] {
        wait::until_true(name, WAIT_TIMEOUT, async || is_verified(&cluster, 1, &pem, name).await).await?;
    }

    // At level `warn`, a reload logs only the setting that needs a restart.
    let reloads = node.log().matches(RELOADED).count();
    file("node.toml", &format!("{base}log-level = 'warn'\nwatchers-max = 7"))?;
    reload(&cluster, "only after a restart").await?;
    file("node.toml", &base)?;
    reload(&cluster, RELOADED).await?;
    assert_eq!(node.log().matches(RELOADED).count(), reloads + 1);
    // The rejected files were logged as errors.
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_passes_the_signal_to_its_nodes() -> anyhow::Result<()> {
    let data = tempfile::tempdir()?;
    let dev = Dev::start(&["--nodes", "1", "--data-dir", &data.path().display().to_string()]).await?;
    kill(Pid::from_raw(dev.pid().try_into()?), Signal::SIGHUP)?;
    let log = data.path().join("node-1/node.log");
    wait::until_true("a reload", WAIT_TIMEOUT, async || Ok(std::fs::read_to_string(&log)?.contains("reloaded"))).await
}
