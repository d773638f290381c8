//! Writes at the leader of three nodes, against the leader of three etcd nodes and against OpenFGA.
//!
//! Those have no roles or locks, so they are compared with the plain tenant, and that with the production tenant.

use std::path::Path;

use anyhow::{Context, Result, bail};
use http::uri::PathAndQuery;
use portcullis_client::Client;
use portcullis_client::v1::relationship_update::Operation::Touch;
use tonic::transport::Channel;

use crate::cluster::{self, Cluster};
use crate::compare::Schedule;
use crate::drive::{CALLERS, Load, channel, connections};
use crate::process::{self, Process};
use crate::production::Source;
use crate::report::{Report, Row};
use crate::servers::{OPENFGA, Server};
use crate::{Args, alternatives};

const ETCD: &str = "etcd";
pub(crate) const MANY_CALLERS: usize = 256;
const BATCH: usize = 100;

/// `etcdserverpb.PutRequest`.
#[derive(prost::Message)]
struct Put {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

/// `etcdserverpb.TxnRequest`.
#[derive(prost::Message)]
struct Transaction {
    #[prost(message, repeated, tag = "2")]
    success: Vec<Operation>,
}

/// `etcdserverpb.RequestOp`.
#[derive(prost::Message)]
struct Operation {
    #[prost(message, required, tag = "2")]
    put: Put,
}

/// `etcdserverpb.StatusResponse`.
#[derive(prost::Message)]
struct Status {
    #[prost(message, required, tag = "1")]
    header: Header,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

/// `etcdserverpb.ResponseHeader`.
#[derive(prost::Message)]
struct Header {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

pub(crate) async fn run(args: &Args, report: &mut Report) -> Result<()> {
    let openfga = args.openfga.as_deref().context("`writes` needs `--openfga`")?;
    let etcd = args.etcd.as_deref().context("`writes` needs `--etcd`")?;
    let schedule = schedule(args);
    let cluster = Cluster::start(&args.portcullis, 3, false, &[]).await?;
    let tenant = cluster.load("docs", args.docs_size()?)?.tenant;
    let ours = load(connections(|| cluster.client(1, &tenant))?);
    report.add(in_production(args, &ours).await?);

    let folder = tempfile::tempdir()?;
    let (_etcd, leader) = start_etcd(etcd, folder.path()).await?;
    let theirs = Load::new(connections(|| channel(&leader))?, |channel, nth| {
        call::<_, ()>(channel, "/etcdserverpb.KV/Put", Put { key: relationship(nth), value: String::new() })
    });
    report.add(Row::rates("Single writes, plain tenant", schedule.compare(&ours, &theirs, CALLERS).await?, ETCD));
    let crowded = schedule.compare(&ours, &theirs, MANY_CALLERS).await?;
    report.add(Row::rates("Single writes, plain tenant, 256 callers", crowded, ETCD));
    report.add(Row::latencies("A lone write, plain tenant, median", schedule.compare(&ours, &theirs, 1).await?, ETCD));

    let hundreds = batches(connections(|| cluster.client(1, &tenant))?);
    let theirs = Load::new(connections(|| channel(&leader))?, |channel, nth| {
        let success = batch(nth).map(|key| Operation { put: Put { key, value: String::new() } }).collect();
        call::<_, ()>(channel, "/etcdserverpb.KV/Txn", Transaction { success })
    });
    let rounds = schedule.compare(&hundreds, &theirs, CALLERS).await?;
    report.add(Row::rates("Writes of 100 relationships, plain tenant", rounds, ETCD));

    cluster.cpu_time_when_idle().await?;
    let server = Server::openfga(openfga).await?;
    let unreplicated = schedule.compare(&ours, &alternatives::openfga_writes(&server).await?, CALLERS).await?;
    report.add(Row::rates("Single writes, plain tenant, against OpenFGA", unreplicated, OPENFGA));
    Ok(())
}

/// Returns twice the usual rounds, because the first compaction follows about 120,000 single writes.
pub(crate) fn schedule(args: &Args) -> Schedule {
    Schedule { rounds: 2 * args.schedule().rounds, ..args.schedule() }
}

/// The production tenant has a cluster of its own, because tenants that write to the same one limit each other's concurrency.
async fn in_production(args: &Args, plain: &Load) -> Result<Row> {
    let source = Source::generate(&args.portcullis, args.docs_size()?).await?;
    let cluster = Cluster::start(&args.portcullis, 3, false, &[]).await?;
    let dataset = source.load(&cluster).await?;
    let ours = load(connections(|| cluster.client(1, &dataset.tenant))?);
    Ok(Row::rates("Single writes", args.schedule().compare(&ours, plain, CALLERS).await?, "the plain tenant"))
}

/// Returns calls that each create one relationship.
pub(crate) fn load(clients: Vec<Client>) -> Load {
    Load::new(clients, |client, nth| async move { cluster::write(&client, Touch, vec![relationship(nth)]).await })
}

/// Returns calls that each create 100 relationships.
pub(crate) fn batches(clients: Vec<Client>) -> Load {
    Load::new(clients, |client, nth| async move { cluster::write(&client, Touch, batch(nth).collect()).await })
}

fn relationship(nth: usize) -> String {
    format!("document:w{nth}#viewer@user:w{}", nth % 1_000)
}

fn batch(nth: usize) -> impl Iterator<Item = String> {
    (nth * BATCH..(nth + 1) * BATCH).map(|nth| format!("document:b{nth}#viewer@user:w{}", nth % 1_000))
}

/// Starts three nodes, and returns the leader's address.
async fn start_etcd(etcd: &Path, folder: &Path) -> Result<(Vec<Process>, String)> {
    let addresses = process::addresses::<6>();
    let (clients, peers) = addresses.split_at(3);
    let members: Vec<_> = peers.iter().enumerate().map(|(name, peer)| format!("{name}=http://{peer}")).collect();
    let start = |(name, (client, peer))| {
        let arguments = format!(
            "--name {name} --data-dir {name} --listen-client-urls http://{client} --advertise-client-urls http://{client} \
             --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer} --initial-cluster {}",
            members.join(",")
        );
        Process::start(process::command(etcd, &arguments).current_dir(folder), &folder.join(format!("{name}.log")))
    };
    let nodes = clients.iter().zip(peers).enumerate().map(start).collect::<Result<_>>()?;
    let find_leader = async || {
        for client in clients {
            let status: Status = call(channel(client)?, "/etcdserverpb.Maintenance/Status", ()).await?;
            if status.leader == status.header.member_id {
                return Ok(client.clone());
            }
        }
        bail!("there is no leader")
    };
    Ok((nodes, process::until(ETCD, find_leader).await?))
}

async fn call<M, R>(channel: Channel, path: &'static str, message: M) -> Result<R>
where
    M: prost::Message + 'static,
    R: prost::Message + Default + 'static,
{
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await?;
    let codec = tonic_prost::ProstCodec::<M, R>::default();
    Ok(grpc.unary(tonic::Request::new(message), PathAndQuery::from_static(path), codec).await?.into_inner())
}
