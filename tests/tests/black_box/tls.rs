//! Mutual TLS authentication between nodes.

use std::process::ExitStatus;

use anyhow::Context;
use portcullis_client::v1;
use portcullis_pki::NodeCredentials;
use portcullis_pki::tls::Credentials;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::checks::{assert_allowed, assert_denied, make_viewer, may_view, views};
use crate::shell::run_in;

/// The exit status of a node that fails to join.
const FAILED: i32 = 2;

/// Waits for a node to exit, and returns its status and log.
async fn wait_for_exit(cluster: &mut Cluster, id: u64) -> anyhow::Result<(ExitStatus, String)> {
    let ended = cluster.until_ended(id).await?;
    Ok((ended, cluster.node(id).log()))
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_join_with_tokens_and_a_revocation_applies_on_all() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with_tls(3).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(2).create_grant(may_view("alice", "plan")).await?;
    assert_allowed(&cluster, &views("alice", "plan")).await;
    cluster.client(3).revoke_grants(requests::revoke("plan")).await?;
    assert_denied(&cluster, &views("alice", "plan")).await;
    // A restarted node keeps its identity.
    cluster.kill(2)?;
    cluster.restart(2).await?;
    assert_denied(&cluster, &views("alice", "plan")).await;
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_token_admits_one_node_once() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with_tls(1).await?;
    let token = cluster.client(1).create_join_token(v1::CreateJoinTokenRequest::default()).await?.token;
    cluster.launch_with_token(2, 1, &token)?;
    cluster.promote(2).await?;
    // A used token is refused, both with another node id and with the same one.
    cluster.launch_with_token(3, 1, &token)?;
    let (status, output) = wait_for_exit(&mut cluster, 3).await?;
    assert_eq!(status.code(), Some(FAILED));
    assert!(output.contains("was used by node 2"), "{output}");
    assert!(!output.contains(&token), "the token is shown");
    let listed = cluster.client(1).list_join_tokens(v1::ListJoinTokensRequest {}).await?.join_tokens;
    assert_eq!(listed.iter().map(|token| token.used_by).collect::<Vec<_>>(), [2]);
    // Repeat the request of node 2, with a different key in the certificate request.
    let request = v1::JoinRequest {
        id: 2,
        peer: "127.0.0.1:1".to_owned(),
        client: "127.0.0.1:2".to_owned(),
        command_version: u32::MAX,
        idempotency_key: format!("join-{}-2", listed[0].id),
        certificate_request: portcullis_pki::PendingKey::new()?.request,
        token: token.clone(),
        ..v1::JoinRequest::default()
    };
    let refused = cluster.client(1).join(request.clone()).await.unwrap_err();
    assert!(refused.to_string().contains("was used for a different request"), "{refused}");
    let another = v1::JoinRequest { id: 7, idempotency_key: String::new(), ..request };
    let refused = cluster.client(1).join(another).await.unwrap_err();
    assert!(refused.to_string().contains("was used by node 2"), "{refused}");
    assert_eq!(refused.reason(), "CLUSTER_CHANGE_REFUSED");

    // A revoked token, a truncated one, and none.
    let revoked = cluster.client(1).create_join_token(v1::CreateJoinTokenRequest::default()).await?;
    let id = revoked.join_token.context("there is no token")?.id;
    cluster.client(1).revoke_join_token(v1::RevokeJoinTokenRequest { id, options: None }).await?;
    cluster.launch_with_token(4, 1, &revoked.token)?;
    assert!(wait_for_exit(&mut cluster, 4).await?.1.contains("or was revoked"));
    cluster.launch_with_token(5, 1, &token[..50])?;
    assert!(wait_for_exit(&mut cluster, 5).await?.1.contains("truncated or mistyped"));
    cluster.launch_flagged(6, Some(1), &["--tls"])?;
    assert!(wait_for_exit(&mut cluster, 6).await?.1.contains("there is no join token"));
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_reject_a_removed_node() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with_tls(3).await?;
    make_viewer(cluster.client(1)).await?;
    let leader = cluster.leader().await?;
    let removed = cluster.followers().await?[0];
    cluster.client(leader).remove_node(v1::RemoveNodeRequest { id: removed }).await?;
    cluster.client(leader).create_grant(may_view("alice", "plan")).await?;
    // The node restarts with its old certificate, which is valid for weeks.
    cluster.kill(removed)?;
    cluster.restart_unready(removed)?;
    let refused = format!("node {removed} is not a member");
    wait::until_true("the others to refuse it", WAIT_TIMEOUT, async || {
        Ok(cluster.up().into_iter().filter(|id| *id != removed).any(|id| cluster.node(id).log().contains(&refused)))
    })
    .await?;
    let asked = cluster.node(removed).client().check(views("alice", "plan")).await;
    assert!(asked.is_err(), "a node that was removed answered: {asked:?}");
    cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_authority_is_replaced_while_the_cluster_works() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with_tls(3).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    let old = cluster.client(1).list_authorities(v1::ListAuthoritiesRequest {}).await?.authorities;
    // A node that is down during the rotation learns of it from its peers.
    let down = cluster.followers().await?[0];
    cluster.kill(down)?;
    let up = cluster.up();
    let client = cluster.client(up[0]).clone();
    let new = client.rotate_authority(v1::RotateAuthorityRequest::default()).await?;
    let new = new.authority.context("there is no authority")?;
    assert_ne!(new.fingerprint, old[0].fingerprint);
    until_known(&cluster, &up, 2).await?;
    cluster.restart(down).await?;
    until_known(&cluster, &[down], 2).await?;
    assert_allowed(&cluster, &views("alice", "plan")).await;

    let drop = v1::DropAuthorityRequest { fingerprint: old[0].fingerprint.clone(), options: None };
    cluster.client(up[0]).drop_authority(drop).await?;
    until_known(&cluster, &[1, 2, 3], 1).await?;
    for id in [1, 2, 3] {
        cluster.reload_trust_bundle(id)?;
    }
    cluster.client(1).revoke_grants(requests::revoke("plan")).await?;
    assert_denied(&cluster, &views("alice", "plan")).await;
    for id in [1, 2, 3] {
        cluster.kill(id)?;
    }
    for id in [1, 2, 3] {
        cluster.restart_unready(id)?;
    }
    for id in [1, 2, 3] {
        cluster.until_ready(id).await?;
    }
    assert_denied(&cluster, &views("alice", "plan")).await;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_an_authority_closes_the_peer_connections_that_it_certified() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_tls(2).await?;
    let copied = NodeCredentials::read(&cluster.node(2).data_dir)?.context("node 2 has no credentials")?;
    let connector = TlsConnector::from(Credentials::new(copied)?.connect_peer(portcullis_model::NodeId(1))?);
    let stream = TcpStream::connect(&cluster.node(1).peer_address).await?;
    let mut stream = connector.connect(ServerName::try_from("node.portcullis")?, stream).await?;
    // The HTTP/2 preface, and an empty SETTINGS frame.
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await?;
    ping(&mut stream).await?;

    let client = cluster.client(1);
    let old = client.list_authorities(v1::ListAuthoritiesRequest {}).await?.authorities.remove(0);
    client.rotate_authority(v1::RotateAuthorityRequest::default()).await?;
    until_known(&cluster, &[1, 2], 2).await?;
    ping(&mut stream).await?;
    client.drop_authority(v1::DropAuthorityRequest { fingerprint: old.fingerprint, options: None }).await?;
    wait::until_true("the connection to be closed", WAIT_TIMEOUT, async || Ok(ping(&mut stream).await.is_err()))
        .await?;

    // A write needs both nodes, so they have reconnected with their new certificates.
    until_known(&cluster, &[1, 2], 1).await?;
    make_viewer(client).await?;
    cluster.finish()
}

/// Sends an HTTP/2 PING and waits for its acknowledgement. Answers the node's own, which would otherwise time out.
async fn ping(stream: &mut TlsStream<TcpStream>) -> std::io::Result<()> {
    const PING: u8 = 6;
    const ACK: u8 = 1;
    stream.write_all(&[0, 0, 8, PING, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8]).await?;
    loop {
        stream.flush().await?;
        let mut head = [0_u8; 9];
        stream.read_exact(&mut head).await?;
        let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        stream.read_exact(&mut payload).await?;
        match (head[3], head[4]) {
            (PING, ACK) => return Ok(()),
            (PING, _) => {
                head[4] = ACK;
                stream.write_all(&[head.as_slice(), &payload].concat()).await?;
            }
            _ => {}
        }
    }
}

/// Waits until the nodes trust `count` certificate authorities.
async fn until_known(cluster: &Cluster, nodes: &[u64], count: usize) -> anyhow::Result<()> {
    wait::until_true("nodes to have heard of authorities", WAIT_TIMEOUT, async || {
        let known = |id: &u64| std::fs::read_to_string(cluster.authorities(*id)).unwrap_or_default();
        Ok(nodes.iter().all(|id| known(id).matches("BEGIN CERTIFICATE").count() == count))
    })
    .await
}

/// Creates a folder with the node credentials of another cluster.
fn authority_of_somebody_else() -> anyhow::Result<tempfile::TempDir> {
    let (cluster, node) = (portcullis_model::ClusterId([7; 16]), portcullis_model::NodeId(1));
    let folder = tempfile::tempdir()?;
    NodeCredentials::found(cluster, node, &[], None, std::time::SystemTime::now())?.write(folder.path())?;
    Ok(folder)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tls_client_of_a_plaintext_node_gets_a_clear_error() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let stranger = authority_of_somebody_else()?;
    let authorities = stranger.path().join("tls/ca.crt").display().to_string();
    let address = &cluster.node(1).client_address;
    let flags = ["--endpoint", address, "--timeout", "2s", "--ca-file", &authorities, "cluster", "status"];
    run_in(&[], &flags).await?.assert_refused(&["the node does not speak TLS", "omit `--ca-file`"]);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tls_node_serves_nothing_in_plaintext() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with_tls(1).await?;
    let address = cluster.node(1).client_address.clone();
    let authorities = cluster.authorities(1).display().to_string();
    let flags = ["--endpoint", &address, "--timeout", "2s", "cluster", "status"];
    let plain = run_in(&[], &flags).await?;
    plain.assert_refused(&["the node speaks TLS only", "`--ca-file FILE`"]);
    for write in [["key", "create", "service:web"], ["tenant", "create", "acme"]] {
        let ran = run_in(&[], &[&flags[..4], &write[..]].concat()).await?;
        ran.assert_refused(&["the node speaks TLS only"]);
        assert!(!ran.stderr.contains("outcome is unknown"), "{ran:?}");
    }
    let status = run_in(&[("PORTCULLIS_CA_FILE", &authorities)], &flags).await?.done();
    assert!(status.contains("LEADER"), "{status}");
    let stranger = authority_of_somebody_else()?;
    let path = stranger.path().join("tls/ca.crt").display().to_string();
    let stranger = run_in(&[("PORTCULLIS_CA_FILE", &path)], &flags).await?;
    stranger.assert_refused(&["signed by an authority that is not trusted", "`tls/ca.crt`"]);
    let nothing = run_in(&[("PORTCULLIS_CA_FILE", "/nowhere")], &flags).await?;
    nothing.assert_refused(&["--ca-file: cannot read `/nowhere`"]);
    // Not even an HTTP error is sent in plaintext.
    let mut stream = TcpStream::connect(&address).await?;
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await?;
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer).await;
    assert!(!answer.windows(4).any(|window| window == b"HTTP"), "{answer:?}");

    // A node that was created with TLS cannot restart without it.
    cluster.kill(1)?;
    cluster.set_flags(1, &[]);
    cluster.restart_unready(1)?;
    let (status, output) = wait_for_exit(&mut cluster, 1).await?;
    assert_eq!(status.code(), Some(FAILED));
    assert!(output.contains("start it with `--tls`"), "{output}");
    cluster.finish_unchecked();
    Ok(())
}
