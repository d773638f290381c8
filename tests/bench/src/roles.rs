//! The CPU time of links to folders in a tenant with roles and grants, against a twin without them.

use std::sync::Arc;

use anyhow::Result;
use portcullis_client::Client;
use portcullis_client::v1::relationship_update::Operation::{self, Delete, Touch};

use crate::Args;
use crate::cluster::{self, Cluster};
use crate::compare::{LONG_ROUNDS, alternate};
use crate::drive::Load;
use crate::production::{ROWS_PER_WRITE, Source};
use crate::report::{Report, Row};

const TENANT: &str = "docs";
const WRITES_PER_TURN: usize = 20;

pub(crate) async fn run(args: &Args, report: &mut Report) -> Result<()> {
    let source = Source::generate(&args.portcullis, args.docs_size()?).await?;
    // On a shared node, a compaction of both tenants' rows would be charged to one of them.
    let with_roles = Cluster::start(&args.portcullis, 1, false, &[]).await?;
    let twin = Cluster::start(&args.portcullis, 1, false, &[]).await?;
    let clients = [source.create_tenant(&with_roles, TENANT).await?, source.create_tenant(&twin, TENANT).await?];
    source.grant_roles(&with_roles, TENANT).await?;
    for (cluster, client) in [&with_roles, &twin].into_iter().zip(&clients) {
        source.write_relationships(client).await?;
        cluster.cpu_time_when_idle().await?;
    }
    let turn = async |cluster: &Cluster, load: &Load| cluster.cost(load, 1, args.scaled(WRITES_PER_TURN)).await;
    for (operation, name) in [(Touch, "loading"), (Delete, "deleting")] {
        let [ours, theirs] = clients.clone().map(|client| links(client, operation, Arc::clone(&source)));
        let rounds = args.rounds(LONG_ROUNDS);
        let costs =
            alternate(rounds, async || turn(&with_roles, &ours).await, async || turn(&twin, &theirs).await).await?;
        report.add(Row::cpu_times(&format!("CPU time of {name} 1,000 links, with roles"), &costs, "without roles"));
    }
    Ok(())
}

fn links(client: Client, operation: Operation, source: Arc<Source>) -> Load {
    Load::new(vec![client], move |client, nth| {
        let rows = nth * ROWS_PER_WRITE..(nth + 1) * ROWS_PER_WRITE;
        let links: Vec<_> = rows.map(|row| format!("document:l{row}#parent@{}", source.folder(row))).collect();
        async move { cluster::write(&client, operation, links).await }
    })
}
