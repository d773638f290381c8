//! Bounds the allocations of a check and of a write, from the bytes of the request to those of the response.

use portcullis_consensus::Timing;
use portcullis_decisions::Log;
use portcullis_model::{NodeId, limit};
use portcullis_node::{ClockSync, Config, Databases};
use portcullis_service::{Backups, Callers, Dependencies, EventSender, Service, Webhooks};
use portcullis_transport::Services;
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
/// Raise this only for an allocation that every write needs. About an eighth is left for the node's timers on a slow machine.
const ALLOCATIONS_PER_WRITE_MAX: u64 = 300;
const WRITES: u64 = 200;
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

#[test]
fn a_write_makes_a_bounded_number_of_allocations() {
    // The listener, consensus and the state machine run on this thread. The log writer and RocksDB are not counted.
    let (others, serving) = (Runtime::new().unwrap(), Builder::new_current_thread().enable_all().build().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let node = serving.block_on(start_node(folder.path()));
    let (_stop, stopped) = watch::channel(false);
    let address = serving.block_on(serve(&node, stopped));
    let channel = others.block_on(async { Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy() });
    serving.block_on(others.spawn(load(channel.clone()))).unwrap();
    let run = |first| serving.block_on(others.spawn(write_repeatedly(channel.clone(), first))).unwrap();
    run(0);
    let per_write = allocation_counter::measure(|| run(WRITES)).count_total / WRITES;
    assert!((1..=ALLOCATIONS_PER_WRITE_MAX).contains(&per_write), "a write makes {per_write} allocations");
    serving.block_on(node.stop());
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
        log_retention: std::time::Duration::ZERO,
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
        readiness: <_>::default(),
        stopped: stopped.clone(),
    };
    let service = Service::new(node, dependencies);
    let dispatcher = Dispatcher::new(node, GrpcTransport::new(node.id()), Handle::current());
    let inline = portcullis_api_grpc::INLINE_PATHS.into_iter().zip(portcullis_api_grpc::inline_methods(&service, None));
    let routes = dispatcher.grpc(portcullis_api_grpc::add_to(Routes::default(), &service, None));
    let services = Services::of_clients(node, routes, dispatcher.inline(inline.collect()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    serve_clients(listener, None, limit::SOURCE_CONNECTIONS, services, <_>::default(), stopped);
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

async fn write_repeatedly(channel: Channel, first: u64) {
    let (mut client, operation) = (RelationshipsClient::new(channel), v1::relationship_update::Operation::Touch.into());
    for nth in first..first + WRITES {
        let updates =
            vec![v1::RelationshipUpdate { operation, relationship: format!("document:w{nth}#banned@user:ann") }];
        client.write_relationships(v1::WriteRelationshipsRequest { updates, ..<_>::default() }).await.unwrap();
    }
}
