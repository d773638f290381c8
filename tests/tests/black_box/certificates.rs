//! Certificates that an operator provides: for clients, and as the cluster's CA. `tests/interop/openssl.sh` has more CAs.

use std::path::Path;

use portcullis_client::{Client, Options, TrustBundle, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, wait};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

use crate::credentials::{authority, write};
use crate::shell::run_in;

const NAME: &str = "authz.example.com";

/// Writes a certificate for [`NAME`] and its key, and returns their paths.
fn issue(folder: &Path, issuer: &CertifiedIssuer<'_, KeyPair>) -> anyhow::Result<[String; 2]> {
    let key = KeyPair::generate()?;
    let certificate = CertificateParams::new([NAME.to_owned()])?.signed_by(&key, issuer)?;
    Ok([write(folder, "tls.crt", &certificate.pem())?, write(folder, "tls.key", &key.serialize_pem())?])
}

/// Returns whether a new connection to a node verifies `name` with these CAs.
pub(crate) async fn is_verified(cluster: &Cluster, id: u64, pem: &str, name: &str) -> anyhow::Result<bool> {
    let trust = Some(TrustBundle::Authorities(pem.to_owned()));
    let timeout = std::time::Duration::from_millis(500);
    let options = Options { trust, timeout, ..Options::new([&cluster.node(id).client_address]) };
    let status = Client::with_server_name(options, name)?.status(v1::StatusRequest {}).await;
    Ok(status.map_or_else(|error| error.reason() == "UNAUTHENTICATED", |_| true))
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_get_the_operators_certificate_and_nodes_still_join() -> anyhow::Result<()> {
    let (folder, first, second) = (tempfile::tempdir()?, authority()?, authority()?);
    let [chain, key] = issue(folder.path(), &first)?;
    let mut cluster = Cluster::start_with_tls(1).await?;
    let token = cluster.client(1).create_join_token(v1::CreateJoinTokenRequest::default()).await?.token;
    cluster.terminate(1).await?;
    cluster.set_flags(1, &["--tls", "--insecure", "--tls-cert-file", &chain, "--tls-key-file", &key]);
    cluster.restart_unready(1)?;
    wait::until_true("the certificate", WAIT_TIMEOUT, async || is_verified(&cluster, 1, &first.pem(), NAME).await)
        .await?;
    cluster.launch_with_token(2, 1, &token)?;
    cluster.until_ready(2).await?;

    let (trusted, endpoint) = (write(folder.path(), "ca.crt", &first.pem())?, &cluster.node(1).client_address);
    let status = ["--ca-file", &trusted, "--endpoint", endpoint, "cluster", "status"];
    run_in(&[], &[&status[..], &["--timeout", "1s"]].concat()).await?.assert_refused(&["--tls-server-name"]);
    run_in(&[], &[&status[..], &["--tls-server-name", NAME]].concat()).await?.done();
    run_in(&[], &[&status[..], &["--tls-server-name", "a:1"]].concat()).await?.assert_refused(&["`a:1`"]);

    write(folder.path(), "tls.key", &KeyPair::generate()?.serialize_pem())?;
    let log = || cluster.node(1).log();
    wait::until_true("a warning", WAIT_TIMEOUT, async || Ok(log().contains("key does not belong"))).await?;
    wait::until_true("the old one", WAIT_TIMEOUT, async || is_verified(&cluster, 1, &first.pem(), NAME).await).await?;
    let config = ["config", "--tls", "--tls-cert-file", &chain, "--tls-key-file", &key];
    assert!(run_in(&[], &config).await?.stderr.contains("key does not belong"));
    issue(folder.path(), &second)?;
    wait::until_true("the new one", WAIT_TIMEOUT, async || is_verified(&cluster, 1, &second.pem(), NAME).await).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_down_follows_a_rotation_to_an_imported_authority() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with_tls(3).await?;
    let own = |last_year| {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate()?);
        (params.is_ca, params.not_after) =
            (IsCa::Ca(BasicConstraints::Unconstrained), rcgen::date_time_ymd(last_year, 1, 1));
        let certificate = params.self_signed(&key)?.pem();
        anyhow::Ok((
            v1::RotateAuthorityRequest { authority: Some(key.serialize_pem() + &certificate), options: None },
            certificate,
        ))
    };
    let refused = cluster.client(1).rotate_authority(own(2020)?.0).await.unwrap_err();
    assert!(refused.to_string().contains("has expired"), "{refused}");
    cluster.terminate(3).await?;
    let (request, pem) = own(2200)?;
    cluster.client(1).rotate_authority(request).await?;
    for id in 1..=3 {
        if id == 3 {
            cluster.restart(3).await?;
        }
        wait::until_true("the new CA", WAIT_TIMEOUT, async || is_verified(&cluster, id, &pem, "127.0.0.1").await)
            .await?;
    }
    cluster.finish()
}
