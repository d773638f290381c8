//! Guarded writes at a follower of three nodes, against a check that is followed by the same write.

use std::cell::Cell;
use std::sync::Arc;

use anyhow::Result;
use portcullis_client::v1::relationship_update::Operation::{Delete, Touch};
use portcullis_client::{Client, only_if, v1};

use crate::Args;
use crate::cluster::{self, Cluster};
use crate::drive::{CALLERS, Load, connections};
use crate::production::Source;
use crate::report::{Report, Row};

const REFERENCE: &str = "a check and a write";
const DELETIONS_PER_S: usize = 500;

pub(crate) async fn run(args: &Args, report: &mut Report) -> Result<()> {
    let source = Source::generate(&args.portcullis, args.docs_size()?).await?;
    let cluster = Cluster::start(&args.portcullis, 3, false, &[]).await?;
    let dataset = source.load(&cluster).await?;
    let allowed: Arc<[v1::CheckItem]> =
        dataset.checks.iter().filter(|it| it.allowed).map(cluster::Check::item).collect();
    let clients = connections(|| cluster.client(2, &dataset.tenant))?;
    let load = |is_guarded| {
        let allowed = Arc::clone(&allowed);
        Load::new(clients.clone(), move |client, nth| share(client, allowed[nth % allowed.len()].clone(), is_guarded))
    };
    let (guarded, checked) = (load(true), load(false));
    let rounds = args.schedule().compare(&guarded, &checked, 1).await?;
    report.add(Row::latencies("A lone guarded write, median", rounds, REFERENCE));

    let deletions = Load::new(clients.clone(), |client, nth| async move {
        cluster::write(&client, Delete, vec![format!("document:gone{nth}#viewer@user:gone")]).await
    });
    let has_ended = Cell::new(false);
    let compared = async {
        let rounds = args.schedule().compare(&guarded, &checked, CALLERS).await;
        has_ended.set(true);
        rounds
    };
    let (rounds, reached) = tokio::try_join!(compared, deletions.pace(DELETIONS_PER_S, &has_ended))?;
    let beside = format!("{REFERENCE}, beside {reached:.0} deletions a second");
    report.add(Row::rates("Guarded writes beside deletions, none failing", rounds, &beside));
    Ok(())
}

async fn share(client: Client, item: v1::CheckItem, is_guarded: bool) -> Result<()> {
    let relationship = format!("{}#viewer@user:{}", item.resource, rand::random::<u64>());
    let mut options = v1::WriteOptions::default();
    if is_guarded {
        options
            .preconditions
            .push(only_if(&format!("{} {} {}", item.subject, item.permission, item.resource).parse()?));
    } else {
        client.check(v1::CheckRequest { item: Some(item), ..<_>::default() }).await?;
    }
    let updates = vec![v1::RelationshipUpdate { operation: Touch.into(), relationship }];
    client
        .write_relationships(v1::WriteRelationshipsRequest { updates, options: Some(options), ..<_>::default() })
        .await?;
    Ok(())
}
