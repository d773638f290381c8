//! Many concurrent writers of the same record.

use std::collections::BTreeSet;

use futures::future::{join_all, try_join_all};
use portcullis_client::{Client, Error, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, schedule, wait};

use crate::checks::{VIEWER, assert_allowed, assert_denied, make_viewer};

/// The number of writers that create the same grant id.
const CREATORS: usize = 1_000;
/// The number of writers that update the same role. At least one succeeds per round, so the work is quadratic.
const EDITORS: usize = 30;

#[tokio::test(flavor = "multi_thread")]
async fn one_of_a_thousand_concurrent_creations_of_a_grant_succeeds() -> anyhow::Result<()> {
    let _machine = schedule::busy().await;
    let cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    let clients = patient_clients(&cluster)?;
    let create = async |nth: usize| {
        let subject = format!("user:u{nth}");
        let request = requests::grant("the-one", &subject, VIEWER, "document:plan");
        create_admitted(&clients[nth % 3], request).await.map(|_| subject)
    };
    let (mut winners, mut refused) = (Vec::new(), 0);
    for outcome in join_all((0..CREATORS).map(create)).await {
        match outcome {
            Ok(subject) => winners.push(subject),
            Err(error) => {
                assert_eq!(error.reason(), "GRANT_EXISTS", "{error}");
                refused += 1;
            }
        }
    }
    assert_eq!((winners.len(), refused), (1, CREATORS - 1));
    let id = "the-one".to_owned();
    let grant = cluster.client(2).get_grant(v1::GetGrantRequest { id, ..v1::GetGrantRequest::default() }).await?;
    assert_eq!(grant.grant.unwrap_or_default().subject, winners[0]);
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_revocation_ends_a_thousand_concurrent_grants() -> anyhow::Result<()> {
    let _machine = schedule::busy().await;
    let cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    let clients = patient_clients(&cluster)?;
    let create = async |nth: usize| {
        let request = requests::grant("", &format!("user:u{nth}"), VIEWER, "document:plan");
        create_admitted(&clients[nth % 3], request).await
    };
    try_join_all((0..CREATORS).map(create)).await?;
    let everybody = requests::question("user:u999", "view", "document:plan");
    assert_allowed(&cluster, &everybody).await;
    let filter = Some(v1::GrantFilter { role: VIEWER.to_owned(), ..v1::GrantFilter::default() });
    let revoke = v1::RevokeGrantsByFilterRequest { filter, ..v1::RevokeGrantsByFilterRequest::default() };
    let ended = cluster.client(2).revoke_grants_by_filter(revoke).await?;
    assert_eq!(ended.ids.len(), CREATORS);
    assert_denied(&cluster, &everybody).await;
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_change_of_a_role_is_lost_when_many_change_it() -> anyhow::Result<()> {
    let _machine = schedule::busy().await;
    let cluster = Cluster::start(3).await?;
    cluster.client(1).create_role(requests::role(VIEWER, [])).await?;
    let clients = patient_clients(&cluster)?;
    let edits = (0..EDITORS).map(|nth| add_permission(&clients[nth % 3], nth));
    let attempts: usize = try_join_all(edits).await?.into_iter().sum();
    assert!(attempts > EDITORS, "no update was retried: the writers did not compete");
    let role = role(cluster.client(1)).await?;
    let expected: BTreeSet<String> = (0..EDITORS).map(permission).collect();
    assert_eq!(role.permissions.into_iter().collect::<BTreeSet<_>>(), expected);
    cluster.agreed_hash().await?;
    cluster.finish()
}

/// Returns a client of each node whose calls may wait behind all the others.
fn patient_clients(cluster: &Cluster) -> anyhow::Result<Vec<Client>> {
    cluster.up().into_iter().map(|id| cluster.node(id).client_within(WAIT_TIMEOUT)).collect()
}

/// Creates a grant. The call is repeated while the node refuses it because its queue is full.
async fn create_admitted(client: &Client, request: v1::CreateGrantRequest) -> Result<v1::CreateGrantResponse, Error> {
    let admitted = wait::until("room in the node's queue", WAIT_TIMEOUT, async || {
        let result = client.create_grant(request.clone()).await;
        Ok((!result.as_ref().is_err_and(|error| error.reason() == "TENANT_CROWDED")).then_some(result))
    });
    admitted.await.expect("the node admits the call")
}

/// Adds a permission to the role with compare-and-swap, and returns the number of attempts.
async fn add_permission(client: &Client, nth: usize) -> anyhow::Result<usize> {
    for attempt in 1.. {
        let mut role = role(client).await?;
        role.permissions.push(permission(nth));
        let unchanged = v1::Precondition {
            target: Some(v1::precondition::Target::Role(VIEWER.to_owned())),
            expectation: v1::precondition::Expectation::AtRevision.into(),
            revision: role.modified_revision,
        };
        let update = v1::EditRoleRequest {
            options: Some(v1::WriteOptions { preconditions: vec![unchanged], ..v1::WriteOptions::default() }),
            ..requests::edit_role(VIEWER, role.permissions.iter().map(String::as_str))
        };
        match client.edit_role(update).await {
            Ok(_) => return Ok(attempt),
            Err(error) if error.reason() == "PRECONDITION_FAILED" => {}
            Err(error) => return Err(error.into()),
        }
    }
    unreachable!("INVARIANT: the loop ends with an update")
}

async fn role(client: &Client) -> anyhow::Result<v1::Role> {
    let request = v1::GetRoleRequest { id: VIEWER.to_owned(), ..v1::GetRoleRequest::default() };
    Ok(client.get_role(request).await?.role.unwrap_or_default())
}

fn permission(nth: usize) -> String {
    format!("document#p{nth}")
}
