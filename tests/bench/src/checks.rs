//! Checks at a follower, against a gRPC service that does nothing.

use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use portcullis_client::{Client, Options, v1};
use portcullis_wire::authzed::v1 as authzed;
use portcullis_wire::v1::authorization_client::AuthorizationClient;
use tonic::Request;
use tonic::transport::Channel;

use crate::cluster::{Cluster, Dataset, parts};
use crate::compare::compare;
use crate::drive::{CALLERS, Load, channel, connections};
use crate::process::Process;
use crate::production::Source;
use crate::report::{Report, Row};
use crate::{Args, alternatives, gateway, json};

/// The number of relationships in the dataset `docs`.
pub(crate) const DOCS_SIZE: u32 = 153_000;
/// In a smaller one, every user may view nearly everything.
pub(crate) const DOCS_SIZE_MIN: usize = 5_000;
pub(crate) const BATCH: usize = 1_000;
pub(crate) const FOLLOWER: u16 = 2;
pub(crate) const EMPTY: &str = "an empty gRPC service";

/// Measures the calls of the client library, in the production tenant.
pub(crate) async fn run(args: &Args, report: &mut Report) -> Result<()> {
    let binary = &args.portcullis;
    let schedule = args.schedule();
    let source = Source::generate(binary, args.docs_size()?).await?;
    let cluster = Cluster::start(binary, 3, false, &[]).await?;
    let dataset = source.load(&cluster).await?;
    let (_empty, empty) = empty(binary, &dataset).await?;
    let clients = connections(|| cluster.client(FOLLOWER, &dataset.tenant))?;
    let rounds = schedule.compare(&single(clients.clone(), &dataset), &empty, CALLERS).await?;
    report.add(Row::rates("`Check`", rounds, EMPTY));

    let shared = Arc::clone(&dataset);
    let streamed = Load::new(clients.iter().map(Client::check_stream).collect(), move |stream, nth| {
        let dataset = Arc::clone(&shared);
        async move {
            dataset.nth(nth).verify(stream.check(dataset.nth(nth).request()).await?.decision() == v1::Decision::Allow)
        }
    });
    report.add(Row::rates("`StreamCheck`", schedule.compare(&streamed, &empty, CALLERS).await?, EMPTY));

    let batched = schedule.compare(&batches(clients, &dataset), &empty, CALLERS).await?;
    report.add(Row::rates("Checks in batches of 1,000", batched.of_items(BATCH, 1), EMPTY));

    drop(cluster);
    let cluster = Cluster::start(binary, 3, true, &[]).await?;
    source.load(&cluster).await?;
    let secured = single(connections(|| cluster.client(FOLLOWER, &dataset.tenant))?, &dataset);
    report.add(Row::rates(
        "`Check` with TLS and an API key",
        schedule.compare(&secured, &empty, CALLERS).await?,
        EMPTY,
    ));
    Ok(())
}

/// Measures the other protocols, each with generated stubs or a plain HTTP client.
pub(crate) async fn protocols(args: &Args) -> Result<Vec<Row>> {
    let (binary, schedule) = (&args.portcullis, args.schedule());
    let issuer = gateway::Issuer::new()?;
    let cluster = Cluster::start(binary, 3, false, &[("PORTCULLIS_GATEWAY_USERS_FILE", &issuer.users_file())]).await?;
    let dataset = Arc::new(cluster.load("docs", args.docs_size()?)?);
    let (_, relationships) = alternatives::export(&cluster, &dataset.tenant).await?;
    let openfga = alternatives::load_openfga(&cluster.endpoint(FOLLOWER), &relationships, &dataset).await?;
    let (_empty, address) = Process::listening(binary, "empty-service").await?;
    let shared = Arc::clone(&dataset);
    let empty = Load::new(connections(|| channel(&address))?, move |channel, nth| {
        let request = v1::CheckRequest { tenant: shared.tenant.clone(), ..shared.nth(nth).request() };
        async move { Ok(AuthorizationClient::new(channel).check(request).await.map(drop)?) }
    });
    let channels = connections(|| channel(&cluster.endpoint(FOLLOWER)))?;
    let spicedb = check_permissions(channels.clone(), &dataset, in_tenant);
    let envoy = gateway::load(&cluster, channels, &dataset, &issuer)?;
    let mut rows = vec![
        Row::rates("SpiceDB's `CheckPermission`", schedule.compare(&spicedb, &empty, CALLERS).await?, EMPTY),
        Row::rates("OpenFGA's `Check`", schedule.compare(&openfga, &empty, CALLERS).await?, EMPTY),
        Row::rates("Envoy's `ext_authz`", schedule.compare(&envoy, &empty, CALLERS).await?, EMPTY),
    ];
    rows.push(Row::rates(
        "`Check` with a caveat",
        schedule.compare(&caveated(&cluster).await?, &empty, CALLERS).await?,
        EMPTY,
    ));
    rows.extend(json::run(&cluster.http_endpoint(FOLLOWER), &dataset, schedule).await?);
    Ok(rows)
}

/// Returns checks of one relationship, whose caveat has stored and given parameters.
async fn caveated(cluster: &Cluster) -> Result<Load> {
    let clients = connections(|| cluster.client(FOLLOWER, "default"))?;
    let schema = "caveat near(ip ipaddress, range string, hour int) { ip.in_cidr(range) && hour < 12 }
        definition user {} definition document { relation viewer: user with near  permission view = viewer }";
    clients[0].write_schema(v1::WriteSchemaRequest { schema: schema.to_owned(), ..<_>::default() }).await?;
    let relationship = r#"document:plan#viewer@user:ann[near:{"range":"10.0.0.0/8"}]"#.to_owned();
    crate::cluster::write(&clients[0], v1::relationship_update::Operation::Touch, vec![relationship]).await?;
    Ok(Load::new(clients, |client, nth| async move {
        let item = v1::CheckItem {
            subject: "user:ann".to_owned(),
            permission: "view".to_owned(),
            resource: "document:plan".to_owned(),
            context: format!(r#"{{"ip":"10.0.0.{}","hour":{}}}"#, nth % 256, nth % 24),
        };
        let answer = client.check(v1::CheckRequest { item: Some(item), ..<_>::default() }).await?;
        anyhow::ensure!((answer.decision() == v1::Decision::Allow) == (nth % 24 < 12), "wrong decision for a caveat");
        Ok(())
    }))
}

/// Measures checks of large datasets, on one node.
pub(crate) async fn large(binary: &Path) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    // Two fifths of the dataset `grants` are grants.
    for (name, world, size) in
        [("`Check`, 10 million relationships", "docs", 10_000_000), ("`Check`, a million grants", "grants", 2_450_000)]
    {
        let cluster = Cluster::start(binary, 1, false, &[]).await?;
        let dataset = Arc::new(cluster.load(world, size)?);
        let (_empty, empty) = empty(binary, &dataset).await?;
        let load = single(connections(|| cluster.client(1, &dataset.tenant))?, &dataset);
        rows.push(Row::rates(name, compare(&load, &empty, CALLERS).await?, EMPTY));
    }
    Ok(rows)
}

pub(crate) async fn empty(binary: &Path, dataset: &Arc<Dataset>) -> Result<(Process, Load)> {
    let (process, address) = Process::listening(binary, "empty-service").await?;
    let clients = connections(|| Ok(Client::new(Options::new([&address]))?.for_tenant(&dataset.tenant)))?;
    let dataset = Arc::clone(dataset);
    let send = move |client: Client, nth| {
        let request = dataset.nth(nth).request();
        async move { Ok(client.check(request).await.map(drop)?) }
    };
    Ok((process, Load::new(clients, send)))
}

pub(crate) fn single(clients: Vec<Client>, dataset: &Arc<Dataset>) -> Load {
    let dataset = Arc::clone(dataset);
    Load::new(clients, move |client, nth| {
        let dataset = Arc::clone(&dataset);
        async move {
            dataset.nth(nth).verify(client.check(dataset.nth(nth).request()).await?.decision() == v1::Decision::Allow)
        }
    })
}

pub(crate) fn batches(clients: Vec<Client>, dataset: &Arc<Dataset>) -> Load {
    let dataset = Arc::clone(dataset);
    Load::new(clients, move |client, nth| batch(client, Arc::clone(&dataset), nth * BATCH))
}

async fn batch(client: Client, dataset: Arc<Dataset>, first: usize) -> Result<()> {
    let items = (first..first + BATCH).map(|nth| dataset.nth(nth).item()).collect();
    let response = client.batch_check(v1::BatchCheckRequest { items, ..<_>::default() }).await?;
    let mut results = response.results.iter().zip(first..);
    results.try_for_each(|(result, nth)| dataset.nth(nth).verify(result.decision() == v1::Decision::Allow))
}

/// Returns fully consistent calls of SpiceDB's `CheckPermission`. `address` adds the metadata for a tenant.
pub(crate) fn check_permissions(
    channels: Vec<Channel>,
    dataset: &Arc<Dataset>,
    address: fn(authzed::CheckPermissionRequest, &str) -> Result<Request<authzed::CheckPermissionRequest>>,
) -> Load {
    let dataset = Arc::clone(dataset);
    Load::new(channels, move |channel, nth| {
        let dataset = Arc::clone(&dataset);
        async move {
            let check = dataset.nth(nth);
            let request = authzed::CheckPermissionRequest {
                consistency: Some(fully_consistent()),
                resource: Some(object(&check.resource)),
                permission: "view".to_owned(),
                subject: Some(subject(&check.subject)),
                ..<_>::default()
            };
            let mut client = authzed::permissions_service_client::PermissionsServiceClient::new(channel);
            let response = client.check_permission(address(request, &dataset.tenant)?).await?.into_inner();
            check.verify(response.permissionship() == authzed::check_permission_response::Permissionship::HasPermission)
        }
    })
}

pub(crate) fn in_tenant<T>(message: T, tenant: &str) -> Result<Request<T>> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("portcullis-tenant", tenant.parse()?);
    Ok(request)
}

pub(crate) fn fully_consistent() -> authzed::Consistency {
    authzed::Consistency { requirement: Some(authzed::consistency::Requirement::FullyConsistent(true)) }
}

pub(crate) fn object(name: &str) -> authzed::ObjectReference {
    let (object_type, object_id) = parts(name);
    authzed::ObjectReference { object_type: object_type.to_owned(), object_id: object_id.to_owned() }
}

pub(crate) fn subject(name: &str) -> authzed::SubjectReference {
    authzed::SubjectReference { object: Some(object(name)), optional_relation: String::new() }
}
