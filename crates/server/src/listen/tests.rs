//! Bounds the allocations of a check, from the bytes of the request to those of the response.

use portcullis_consensus::Timing;
use portcullis_decisions::Log;
use portcullis_model::{Authority, Fingerprint, GroupId, NodeId, Token, limit};
use portcullis_node::{ClockSync, Config, Databases, Freshness, ReplicaConfig, ViewError};
use portcullis_service::{Backups, Callers, Webhooks};
use portcullis_transport::GrpcTransport;
use portcullis_wire::v1;
use portcullis_wire::v1::authorization_client::AuthorizationClient;
use portcullis_wire::v1::relationships_client::RelationshipsClient;
use portcullis_wire::v1::schemas_client::SchemasClient;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};

use super::*;

/// Raise this only for an allocation that every check needs.
const ALLOCATIONS_PER_CHECK_MAX: u64 = 16;
const CHECKS: u64 = 500;
const SCHEMA: &str = "definition user {} definition group { relation member: user }
    definition folder { relation viewer: group#member }
    definition document { relation parent: folder relation banned: user permission view = parent->viewer - banned }";
const RELATIONSHIPS: [&str; 3] =
    ["group:g#member@user:ann", "folder:f#viewer@group:g#member", "document:d#parent@folder:f"];

#[test]
fn a_check_makes_a_bounded_number_of_allocations() {
    // Allocations are counted for each thread, so only the client listener runs on this one.
    let (others, listening) = (Runtime::new().unwrap(), Builder::new_current_thread().enable_all().build().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let node = others.block_on(start_node(folder.path()));
    let (_stop, stopped) = watch::channel(false);
    let address = listening.block_on(serve(&node, stopped));
    let channel = others.block_on(async { Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy() });
    listening.block_on(others.spawn(load(channel.clone()))).unwrap();
    let run = || listening.block_on(others.spawn(check_repeatedly(channel.clone()))).unwrap();
    run();
    let per_check = allocation_counter::measure(run).count_total / CHECKS;
    assert!((1..=ALLOCATIONS_PER_CHECK_MAX).contains(&per_check), "a check makes {per_check} allocations");
    others.block_on(node.stop());
}

pub(crate) async fn start_node(folder: &std::path::Path) -> Arc<Node> {
    let config = Config {
        id: NodeId(1),
        data_dir: folder.to_owned(),
        region: None,
        peer: "127.0.0.1:1".to_owned(),
        client: "127.0.0.1:2".to_owned(),
        max_clock_error_ms: 250,
        clock_sync: ClockSync::Ignore,
        history_retention: Duration::MAX,
        is_history_retention_set: false,
        active_version_max: None,
        disk_reserve_bytes: 0,
        memory_budget_bytes: u64::MAX,
        watchers_max: limit::WATCHERS_MAX,
        watcher_patience: Duration::from_secs(limit::WATCHER_PATIENCE_S),
        timing: Timing::LAN,
        snapshot_every: u64::MAX,
        databases: Databases::default(),
    };
    let node = Node::start(config, portcullis_node::Dependencies::system(GrpcTransport::new(NodeId(1)))).await.unwrap();
    node.admin().initialise(None, None, Instant::now() + Duration::from_mins(1)).await.unwrap();
    node
}

async fn serve(node: &Arc<Node>, stopped: watch::Receiver<bool>) -> SocketAddr {
    let dependencies = Dependencies {
        backups: Backups::new(<_>::default(), None),
        callers: Callers::unauthenticated(),
        gateway_users: Callers::unauthenticated(),
        credentials: None,
        decisions: Log::default(),
        denials: None,
        post: EventSender::new(node, Webhooks::default(), None),
        stopped: stopped.clone(),
    };
    let services = api_services(node, Routes::default(), &Service::new(node, dependencies), None);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    serve_clients(listener, None, limit::SOURCE_CONNECTIONS, services, stopped);
    address
}

async fn load(channel: Channel) {
    let schema = v1::WriteSchemaRequest { schema: SCHEMA.to_owned(), ..<_>::default() };
    SchemasClient::new(channel.clone()).write_schema(schema).await.unwrap();
    let operation = v1::relationship_update::Operation::Touch.into();
    let updates = RELATIONSHIPS.map(|text| v1::RelationshipUpdate { operation, relationship: text.to_owned() }).into();
    let request = v1::WriteRelationshipsRequest { updates, ..<_>::default() };
    RelationshipsClient::new(channel).write_relationships(request).await.unwrap();
}

async fn check_repeatedly(channel: Channel) {
    let [subject, permission, resource] = ["user:ann", "view", "document:d"].map(str::to_owned);
    let item = Some(v1::CheckItem { subject, permission, resource, context: String::new() });
    let (mut client, request) = (AuthorizationClient::new(channel), v1::CheckRequest { item, ..<_>::default() });
    for _ in 0..CHECKS {
        assert_eq!(client.check(request.clone()).await.unwrap().get_ref().decision(), v1::Decision::Allow);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_of_one_process_share_its_identity_and_no_data() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let deadline = Instant::now() + Duration::from_mins(1);
    let root = start_node(folders[0].path()).await;
    let replica = |group, folder: &tempfile::TempDir| ReplicaConfig {
        group,
        folder: folder.path().to_owned(),
        transport: GrpcTransport::new(NodeId(1)),
    };
    let second = Node::start_in(Arc::clone(root.process()), replica(GroupId(7), &folders[1])).await.unwrap();
    let authority = Authority {
        fingerprint: Fingerprint([1; 32]),
        certificate: vec![1],
        cross_certificate: Vec::new(),
        sealed_key: vec![2],
    };
    let cluster = second.cluster().unwrap();
    assert_eq!(root.cluster(), Some(cluster));
    second.admin().initialise(Some((cluster, authority)), None, deadline).await.unwrap();

    for (node, authorities) in [(&root, 0), (&second, 1)] {
        assert_eq!(node.admin().trust(deadline).await.unwrap().authorities.len(), authorities);
    }
    let token = Token { group: second.group_id(), revision: second.visible() };
    let refused = root.reads().source(Freshness::AtLeast(token), deadline).await;
    assert!(matches!(refused, Err(ViewError::OtherGroup { .. })));
    root.stop().await;
    assert!(second.reads().source(Freshness::Linearizable, deadline).await.is_ok());
    second.stop().await;
}
