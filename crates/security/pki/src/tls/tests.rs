//! Real handshakes, in memory.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use portcullis_model::{ClusterId, NodeId};
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, ServerConnection};

use super::*;
use crate::authority::{NODE_VALID, found, issue};
use crate::{ClusterKey, NodeCredentials, NodeName, PendingKey};

const CLUSTER: ClusterId = ClusterId([1; 16]);

fn now() -> SystemTime {
    SystemTime::now()
}

/// A cluster whose first node holds the CA and can admit others.
struct Cluster {
    first: NodeCredentials,
}

impl Cluster {
    fn new(cluster: ClusterId) -> Self {
        Self { first: NodeCredentials::found(cluster, NodeId(1), &["127.0.0.1".to_owned()], None, now()).unwrap() }
    }

    fn admit(&self, node: u64, at: SystemTime) -> NodeCredentials {
        let (authority, key) = (self.first.founding.as_ref().unwrap(), &self.first.cluster_key);
        let (applicant, name) =
            (PendingKey::new().unwrap(), NodeName { cluster: self.first.name.cluster, node: NodeId(node) });
        let certificate = issue(authority, key, name, &[], &applicant.request, at).unwrap();
        applicant.admitted(name, certificate, std::slice::from_ref(authority), key.clone())
    }
}

fn everyone() -> Members {
    Arc::new(|_| true)
}

/// Runs a handshake until it completes or one end fails.
fn handshake(client: &Arc<ClientConfig>, server: &Arc<ServerConfig>) -> Result<(), String> {
    let name = ServerName::try_from("127.0.0.1").unwrap();
    let mut client = ClientConnection::new(Arc::clone(client), name).unwrap();
    let mut server = ServerConnection::new(Arc::clone(server)).unwrap();
    let mut wire = Vec::new();
    while client.is_handshaking() || server.is_handshaking() || client.wants_write() || server.wants_write() {
        wire.clear();
        while client.wants_write() {
            client.write_tls(&mut wire).unwrap();
        }
        server.read_tls(&mut wire.as_slice()).unwrap();
        server.process_new_packets().map_err(|error| format!("the server: {}", explain(&error)))?;
        wire.clear();
        while server.wants_write() {
            server.write_tls(&mut wire).unwrap();
        }
        client.read_tls(&mut wire.as_slice()).unwrap();
        client.process_new_packets().map_err(|error| format!("the client: {}", explain(&error)))?;
    }
    Ok(())
}

/// Connects one node to another, which it expects to be node `expected`.
fn call(from: &NodeCredentials, to: &NodeCredentials, expected: u64, members: Members) -> Result<(), String> {
    let server = Credentials::new(to.clone()).unwrap().accept_peers(members).unwrap();
    let client = Credentials::new(from.clone()).unwrap().connect_peer(NodeId(expected)).unwrap();
    handshake(&client, &server)
}

#[track_caller]
fn assert_refused(result: Result<(), String>, why: &str) {
    let refused = result.expect_err("the handshake succeeded");
    assert!(refused.contains(why), "{refused}");
}

#[test]
fn nodes_of_a_cluster_talk_to_each_other() {
    let cluster = Cluster::new(CLUSTER);
    let second = cluster.admit(2, now());
    call(&second, &cluster.first, 1, everyone()).unwrap();
    call(&cluster.first, &second, 2, everyone()).unwrap();
}

#[test]
fn a_node_of_another_cluster_is_refused_by_either_end() {
    let (ours, theirs) = (Cluster::new(CLUSTER), Cluster::new(ClusterId([2; 16])));
    assert_refused(call(&theirs.admit(2, now()), &ours.first, 1, everyone()), "the cluster identities differ");
    // Even if both clusters are configured to trust the same CA.
    let mut mixed = ours.first.clone();
    mixed.authorities = [ours.first.authorities.clone(), theirs.first.authorities.clone()].concat();
    let mut stranger = theirs.admit(2, now());
    stranger.authorities = mixed.authorities.iter().rev().cloned().collect();
    mixed.authorities.reverse();
    assert_refused(call(&stranger, &mixed, 1, everyone()), "another cluster");
    assert_refused(call(&mixed, &stranger, 2, everyone()), "another cluster");
}

#[test]
fn a_removed_node_is_refused_despite_a_valid_certificate() {
    let cluster = Cluster::new(CLUSTER);
    let second = cluster.admit(2, now());
    let removed = Arc::new(AtomicU64::new(0));
    let members: Members = Arc::new({
        let removed = Arc::clone(&removed);
        move |node| node.0 != removed.load(Ordering::SeqCst)
    });
    let server = Credentials::new(cluster.first.clone()).unwrap().accept_peers(members).unwrap();
    let client = Credentials::new(second).unwrap().connect_peer(NodeId(1)).unwrap();
    handshake(&client, &server).unwrap();
    removed.store(2, Ordering::SeqCst);
    // Reuse the same configurations, which could resume the earlier session.
    assert_refused(handshake(&client, &server), "node 2 is not a member");
}

#[test]
fn the_server_must_be_the_expected_node() {
    let cluster = Cluster::new(CLUSTER);
    let (second, third) = (cluster.admit(2, now()), cluster.admit(3, now()));
    assert_refused(call(&second, &third, 1, everyone()), "connected to node 3 instead of node 1");
}

#[test]
fn a_certificate_is_accepted_only_within_its_validity_period() {
    let cluster = Cluster::new(CLUSTER);
    let day = Duration::from_hours(24);
    let over = cluster.admit(2, now() - NODE_VALID - day);
    assert_refused(call(&over, &cluster.first, 1, everyone()), "certificate expired");
    assert_refused(call(&cluster.first, &over, 2, everyone()), "certificate expired");
    let early = cluster.admit(2, now() + day);
    assert_refused(call(&early, &cluster.first, 1, everyone()), "certificate not valid yet");
}

#[test]
fn a_peer_without_a_certificate_is_refused() {
    let cluster = Cluster::new(CLUSTER);
    let credentials = Credentials::new(cluster.first.clone()).unwrap();
    let server = credentials.accept_peers(everyone()).unwrap();
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().unwrap();
    let mut client = builder.with_root_certificates(credentials.material().roots.clone()).with_no_client_auth();
    client.alpn_protocols = vec![H2.to_vec()];
    let client = Arc::new(client);
    assert_refused(handshake(&client, &server), "sent no certificates");
    // Clients need no certificate, and receive one that is valid for the host they connected to.
    handshake(&client, &credentials.accept_clients(&[]).unwrap()).unwrap();
}

#[test]
fn versions_before_tls_1_3_are_refused() {
    let cluster = Cluster::new(CLUSTER);
    let credentials = Credentials::new(cluster.first).unwrap();
    let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&rustls::version::TLS12]);
    let client = builder.unwrap().with_root_certificates(credentials.material().roots.clone()).with_no_client_auth();
    let client = Arc::new(client);
    for server in [credentials.accept_peers(everyone()), credentials.accept_clients(&[]), credentials.accept_http(&[])]
    {
        assert_refused(handshake(&client, &server.unwrap()), "incompatible");
    }
}

#[test]
fn nodes_keep_connecting_while_the_authority_is_rotated() {
    let cluster = Cluster::new(CLUSTER);
    let (first, second) = (cluster.first.clone(), cluster.admit(2, now()));
    let key: &ClusterKey = &first.cluster_key;
    let old = first.founding.clone().unwrap();
    let new = found(CLUSTER, key, Some(&old), now()).unwrap();
    let both = [old.clone(), new.clone()];
    // Only one node knows the new CA, and the other must learn of it over this connection.
    let renewed = first.renewed(&both, &[], now()).unwrap().unwrap();
    call(&renewed, &second, 2, everyone()).unwrap();
    call(&second, &renewed, 1, everyone()).unwrap();
    let second = second.renewed(&both, &[], now()).unwrap().unwrap();
    call(&renewed, &second, 2, everyone()).unwrap();
    call(&second, &renewed, 1, everyone()).unwrap();
    // The old CA is not trusted once it is dropped.
    let alone = renewed.renewed(&both[1..], &[], now()).unwrap().unwrap();
    call(&second, &alone, 1, everyone()).unwrap();
    assert_refused(call(&cluster.admit(3, now()), &alone, 1, everyone()), "UnknownIssuer");
    assert_eq!(alone.renewed(&both[1..], &[], now()).unwrap(), None, "nothing has changed");
    let late = now() + NODE_VALID;
    assert!(alone.renewed(&both[1..], &[], late).unwrap().is_some(), "the certificate has expired");
    assert!(alone.renewed(&both[1..], &["node.example".to_owned()], now()).unwrap().is_some(), "a host is new");
}

#[test]
fn credentials_round_trip_and_only_the_owner_can_read_them() {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(NodeCredentials::read(folder.path()).unwrap(), None);
    let node_credentials = Cluster::new(CLUSTER).first;
    node_credentials.write(folder.path()).unwrap();
    assert_eq!(NodeCredentials::read(folder.path()).unwrap(), Some(node_credentials.clone()));
    let mode = |name: &str| folder.path().join(name).metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!((mode("tls"), mode("tls/papers.json")), (0o700, 0o600));
    assert!(!format!("{node_credentials:?}").contains(&format!("{:?}", node_credentials.reveal_private())));
    std::fs::write(folder.path().join("tls/papers.json"), "{}").unwrap();
    assert!(NodeCredentials::read(folder.path()).unwrap_err().to_string().contains("is damaged"));
}
