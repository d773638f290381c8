//! A lookup of 100,000 resources, against SpiceDB on PostgreSQL. Both are loaded through SpiceDB's API.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use portcullis_client::{Client, v1};
use portcullis_wire::authzed::v1 as authzed;
use portcullis_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use portcullis_wire::v1::authorization_client::AuthorizationClient;
use tonic::transport::Channel;

use crate::Args;
use crate::checks::{fully_consistent, object, subject};
use crate::cluster::Cluster;
use crate::compare::{LONG_ROUNDS, repeat};
use crate::drive::{Sample, channel};
use crate::report::{Report, Row};
use crate::servers::{SPICEDB, Server, authorized, write_schema};

const SCHEMA: &str = "definition user {}
definition folder {
  relation viewer: user
}
definition document {
  relation parent: folder
  permission view = parent->viewer
}";
pub(crate) const NATIVE: &str = "Results of a lookup of 100,000 resources";
pub(crate) const COMPATIBLE: &str = "The same lookup through SpiceDB's API";
pub(crate) const FOLDERS: usize = 200;
const DOCUMENTS_PER_FOLDER: usize = 500;

pub(crate) async fn run(args: &Args, report: &mut Report) -> Result<()> {
    let folders = args.scaled(FOLDERS);
    let cluster = Cluster::start(&args.portcullis, 3, false, &[]).await?;
    let spicedb = args.spicedb.as_deref().context("`lookups` needs `--spicedb`")?;
    let spicedb = Server::spicedb(spicedb).await?;
    let (ours, theirs) = (channel(&cluster.endpoint(2))?, channel(&spicedb.address)?);
    load(&ours, folders).await?;
    load(&theirs, folders).await?;
    spicedb.analyze()?;
    let (client, mut user) = (cluster.client(2, "default")?, 0);
    let native = repeat(args.rounds(LONG_ROUNDS), async || {
        user += 1;
        Ok((look_up_natively(&client, user, folders).await?, look_up(&theirs, user, folders).await?))
    });
    report.add(Row::rates(NATIVE, native.await?, SPICEDB));
    let compatible = repeat(args.rounds(LONG_ROUNDS), async || {
        user += 1;
        Ok((look_up(&ours, user, folders).await?, look_up(&theirs, user, folders).await?))
    });
    report.add(Row::rates(COMPATIBLE, compatible.await?, SPICEDB));
    Ok(())
}

pub(crate) async fn load(channel: &Channel, folders: usize) -> Result<()> {
    write_schema(channel, SCHEMA).await?;
    let touch = |resource: &str, relation: &str, to: &str| authzed::RelationshipUpdate {
        operation: authzed::relationship_update::Operation::Touch.into(),
        relationship: Some(authzed::Relationship {
            resource: Some(object(resource)),
            relation: relation.to_owned(),
            subject: Some(subject(to)),
            ..<_>::default()
        }),
    };
    for nth in 0..folders {
        let folder = format!("folder:f{nth}");
        let documents = (0..DOCUMENTS_PER_FOLDER).map(|at| touch(&format!("document:d{nth}-{at}"), "parent", &folder));
        // Each round asks for another user, so that no result is cached.
        let viewers = (1..=2 * LONG_ROUNDS).map(|user| touch(&folder, "viewer", &format!("user:u{user}")));
        let request =
            authzed::WriteRelationshipsRequest { updates: documents.chain(viewers).collect(), ..<_>::default() };
        PermissionsServiceClient::new(channel.clone()).write_relationships(authorized(request)).await?;
    }
    Ok(())
}

pub(crate) async fn look_up(channel: &Channel, user: usize, folders: usize) -> Result<Sample> {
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
    sample(count, folders, started)
}

pub(crate) async fn look_up_natively(client: &Client, user: usize, folders: usize) -> Result<Sample> {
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
    sample(count, folders, started)
}

fn sample(count: usize, folders: usize, started: Instant) -> Result<Sample> {
    ensure!(count == folders * DOCUMENTS_PER_FOLDER, "the lookup returned {count} resources");
    Ok(Sample { rate: count as f64 / started.elapsed().as_secs_f64(), median: started.elapsed() })
}
