//! A lookup of 100,000 resources, against SpiceDB on PostgreSQL. Both are loaded through SpiceDB's API.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use nix::unistd::{Uid, User};
use portcullis_client::{Client, v1};
use portcullis_wire::authzed::v1 as authzed;
use portcullis_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use portcullis_wire::authzed::v1::schema_service_client::SchemaServiceClient;
use portcullis_wire::v1::authorization_client::AuthorizationClient;
use tonic::transport::Channel;

use crate::Args;
use crate::checks::{fully_consistent, object, subject};
use crate::cluster::Cluster;
use crate::drive::{Sample, channel, median_round};
use crate::process::{self, Process};
use crate::report::Row;

const SCHEMA: &str = "definition user {}
definition folder {
  relation viewer: user
}
definition document {
  relation parent: folder
  permission view = parent->viewer
}";
const FOLDERS: usize = 200;
const DOCUMENTS_PER_FOLDER: usize = 500;
const SPICEDB: &str = "SpiceDB on PostgreSQL";
const KEY: &str = "bench";

pub(crate) async fn run(args: &Args) -> Result<Vec<Row>> {
    let cluster = Cluster::start(&args.portcullis, 3, false, &[]).await?;
    let folder = tempfile::tempdir()?;
    let spicedb = args.spicedb.as_deref().context("`lookups` needs `--spicedb`")?;
    let (_servers, address) = start_spicedb(spicedb, folder.path()).await?;
    let (ours, theirs) = (channel(&Cluster::endpoint(2))?, channel(&address)?);
    load(&ours).await?;
    load(&theirs).await?;
    let (client, mut user) = (cluster.client(2, "default")?, 0);
    let native = median_round(async || {
        user += 1;
        Ok((look_up_natively(&client, user).await?, look_up(&theirs, user).await?))
    });
    let native = Row::rates("Results of a lookup of 100,000 resources", native.await?, SPICEDB, 20.0);
    let compatible = median_round(async || {
        user += 1;
        Ok((look_up(&ours, user).await?, look_up(&theirs, user).await?))
    });
    Ok(vec![native, Row::rates("The same lookup through SpiceDB's API", compatible.await?, SPICEDB, 20.0)])
}

fn authorized<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {KEY}").parse().expect("INVARIANT: it is ASCII"));
    request
}

async fn load(channel: &Channel) -> Result<()> {
    let schema = || authorized(authzed::WriteSchemaRequest { schema: SCHEMA.to_owned() });
    process::until("the schema", async || Ok(SchemaServiceClient::new(channel.clone()).write_schema(schema()).await?))
        .await?;
    let touch = |resource: &str, relation: &str, to: &str| authzed::RelationshipUpdate {
        operation: authzed::relationship_update::Operation::Touch.into(),
        relationship: Some(authzed::Relationship {
            resource: Some(object(resource)),
            relation: relation.to_owned(),
            subject: Some(subject(to)),
            ..<_>::default()
        }),
    };
    for nth in 0..FOLDERS {
        let folder = format!("folder:f{nth}");
        let documents = (0..DOCUMENTS_PER_FOLDER).map(|at| touch(&format!("document:d{nth}-{at}"), "parent", &folder));
        // Each round asks for another user, so that no result is cached.
        let viewers = (1..=6).map(|user| touch(&folder, "viewer", &format!("user:u{user}")));
        let request =
            authzed::WriteRelationshipsRequest { updates: documents.chain(viewers).collect(), ..<_>::default() };
        PermissionsServiceClient::new(channel.clone()).write_relationships(authorized(request)).await?;
    }
    Ok(())
}

async fn look_up(channel: &Channel, user: usize) -> Result<Sample> {
    let request = authzed::LookupResourcesRequest {
        consistency: Some(fully_consistent()),
        resource_object_type: "document".to_owned(),
        permission: "view".to_owned(),
        subject: Some(subject(&format!("user:u{user}"))),
        ..<_>::default()
    };
    let (started, mut count) = (Instant::now(), 0_usize);
    let mut results =
        PermissionsServiceClient::new(channel.clone()).lookup_resources(authorized(request)).await?.into_inner();
    while results.message().await?.is_some() {
        count += 1;
    }
    sample(count, started)
}

async fn look_up_natively(client: &Client, user: usize) -> Result<Sample> {
    let request = v1::LookupResourcesRequest {
        subject: format!("user:u{user}"),
        permission: "view".to_owned(),
        resource_type: "document".to_owned(),
        ..<_>::default()
    };
    let (started, mut count) = (Instant::now(), 0);
    let mut results = AuthorizationClient::new(client.channel()).lookup_resources(request).await?.into_inner();
    while let Some(message) = results.message().await? {
        count += message.resources.len();
    }
    sample(count, started)
}

fn sample(count: usize, started: Instant) -> Result<Sample> {
    ensure!(count == FOLDERS * DOCUMENTS_PER_FOLDER, "the lookup returned {count} resources");
    Ok(Sample { rate: count as f64 / started.elapsed().as_secs_f64(), median: started.elapsed() })
}

/// Starts SpiceDB and its database, in the order in which to stop them.
async fn start_spicedb(spicedb: &Path, folder: &Path) -> Result<([Process; 2], String)> {
    let [database, address] = process::addresses();
    let port = database.rsplit_once(':').context("the address has no port")?.1;
    process::output(&mut postgres("initdb", "-A trust -U postgres -D data", folder)?)?;
    let mut server =
        postgres("postgres", &format!("-D data -h 127.0.0.1 -p {port} -c track_commit_timestamp=on"), folder)?;
    let server = Process::start(server.args(["-k", ""]), &folder.join("postgres.log"))?;
    let store = format!(
        "--skip-release-check --datastore-engine postgres --datastore-conn-uri postgres://postgres@{database}/postgres?sslmode=disable"
    );
    let migrate = async || process::output(&mut process::command(spicedb, &format!("datastore migrate head {store}")));
    process::until("PostgreSQL", migrate).await?;
    let serve = format!(
        "serve {store} --grpc-preshared-key {KEY} --grpc-addr {address} --metrics-enabled=false --telemetry-endpoint= --log-level warn"
    );
    Ok(([Process::start(&mut process::command(spicedb, &serve), &folder.join("spicedb.log"))?, server], address))
}

/// Returns a command of PostgreSQL, which refuses to run as root.
fn postgres(program: &str, arguments: &str, folder: &Path) -> Result<Command> {
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let debian = versions.map(|version| version.path().join("bin").join(program)).filter(|path| path.exists()).max();
    let mut command = process::command(debian.unwrap_or_else(|| PathBuf::from(program)), arguments);
    command.current_dir(folder);
    if Uid::effective().is_root() {
        let user = User::from_name("nobody")?.context("there is no user `nobody` to run PostgreSQL")?;
        nix::unistd::chown(folder, Some(user.uid), Some(user.gid))?;
        command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
    }
    Ok(command)
}
