//! No secret appears in any output or file. Secrets of every kind are used, correctly and incorrectly, on nodes that
//! log at trace level.

use portcullis_client::v1;
use portcullis_tests::Cluster;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::callers::{assert_on_no_disk, key_of};
use crate::credentials::{Issuer, write};
use crate::hostile_connections::connect_to;
use crate::shell::run_by;

/// The length of the part of a secret that is searched for, in characters.
const MARKER_LETTERS: usize = 16;
/// The commands whose output relates to secrets.
const LOOKS: [&str; 9] = [
    "whoami",
    "key list",
    "--tenant system grants list",
    "cluster status",
    "cluster join-token list",
    "cluster authority list",
    "webhook list",
    "audit tail --since 0 --records",
    "config",
];

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_is_in_a_log_an_error_a_metric_a_command_line_or_a_file() -> anyhow::Result<()> {
    let (folder, issuer) = (tempfile::tempdir()?, Issuer::new(1));
    let callers = write(folder.path(), "callers.toml", &issuer.trusted(folder.path())?)?;
    let (certificate, private_key) = authority()?;
    let authority = write(folder.path(), "authority.pem", &format!("{certificate}{private_key}"))?;
    let flags = [
        "--log-level=trace",
        "--webhook-allow=127.0.0.1/32",
        "--callers-file",
        &callers,
        "--authority-file",
        &authority,
    ];
    let mut cluster = Cluster::start_authenticated(1, &flags).await?;
    assert_eq!(std::fs::read_to_string(cluster.authorities(1))?, certificate, "the operator's authority signs");

    let root = cluster.client(1).clone();
    let join_token = root.create_join_token(v1::CreateJoinTokenRequest::default()).await?.token;
    cluster.launch_with_token(2, 1, &join_token)?;
    cluster.until_ready(2).await?;
    // Use the follower, so that the secrets pass between nodes.
    let key = key_of(cluster.client(2), "user:root").await?.key;
    let webhook = v1::CreateWebhookRequest { id: "hook".into(), url: "https://127.0.0.1:1/".into(), ..<_>::default() };
    let signs = cluster.client(2).create_webhook(webhook).await?.secret;
    let [token, expired] = [3_600, -1].map(|lasting_s| issuer.token(lasting_s, &json!({"sub": "root"})));

    let mut outputs = Vec::new();
    for (look, credential) in LOOKS.iter().flat_map(|look| [(look, &key), (look, &token)]) {
        let args: Vec<&str> = look.split(' ').chain(["-o", "json"]).collect();
        outputs.push(run_by(&cluster, credential, &args).await?.done());
    }
    for wrong in
        [&format!("{key}x"), &key[1..], &format!("{token}x"), &expired, &join_token, &signs, &format!("{key}\n.")]
    {
        let ran = run_by(&cluster, wrong, &["whoami"]).await?;
        ran.assert_refused(&[]);
        outputs.push(ran.stderr);
    }
    for misplaced in
        [["key", "revoke", &key], ["whoami", "--api-key-file", &key], ["serve", "--join-token-file", &join_token]]
    {
        let ran = run_by(&cluster, &key, &misplaced).await?;
        ran.assert_refused(&["was given on the command line"]);
        outputs.push(ran.stderr);
    }
    let whole = v1::RevokeApiKeyRequest { id: key.clone(), ..<_>::default() };
    outputs.push(format!("{:?}", root.revoke_api_key(whole).await.unwrap_err()));
    for id in cluster.up() {
        outputs.push(std::fs::read_to_string(format!("/proc/{}/cmdline", cluster.node(id).pid().unwrap_or_default()))?);
        outputs.push(metrics(&cluster, id, &key).await?);
        assert!(cluster.node(id).log().contains("TRACE"));
    }

    // The private scalar is in the second line of the PEM body.
    let private_key = &private_key.lines().nth(2).unwrap_or_default()[..MARKER_LETTERS * 2];
    for secret in [&key, &join_token, &signs, &token, &expired, private_key] {
        let marker = &secret[secret.len() - MARKER_LETTERS * 2..][..MARKER_LETTERS];
        assert_eq!(outputs.iter().find(|output| output.contains(marker)), None, "{secret}");
        assert_on_no_disk(&cluster, marker.as_bytes())?;
    }
    cluster.finish()
}

/// The certificate and the private key of an operator's own authority, in PEM.
fn authority() -> anyhow::Result<(String, String)> {
    let (mut params, key) = (CertificateParams::new(Vec::new())?, KeyPair::generate()?);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "the operator");
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}

pub(crate) async fn metrics(cluster: &Cluster, id: u64, key: &str) -> anyhow::Result<String> {
    let mut stream = connect_to(cluster, &cluster.node(id).http_address, &rustls::version::TLS13, b"http/1.1").await?;
    stream.write_all(format!("GET /metrics HTTP/1.0\r\nauthorization: Bearer {key}\r\n\r\n").as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    assert!(answer.contains("portcullis_certificate_ends_timestamp_seconds"), "{answer}");
    Ok(answer)
}
