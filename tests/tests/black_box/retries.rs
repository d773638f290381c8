//! A write with an unknown outcome is retried with its idempotency key, and applied once. One without a key is not repeated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt;
use futures::future::{join_all, try_join_all};
use portcullis_client::{Client, Options, v1};
use portcullis_tests::{Cluster, requests};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::checks::{VIEWER, grant_ids, make_viewer};

/// The number of writes in flight when the leader is killed.
const WRITES: usize = 40;

#[tokio::test(flavor = "multi_thread")]
async fn a_write_sent_to_every_node_under_one_key_happens_once() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    let request = keyed("key-1");
    let sent = (0..9).map(|nth| cluster.client(1 + nth % 3).create_grant(request.clone()));
    let answers = try_join_all(sent).await?;
    let ids: BTreeSet<String> = answers.iter().map(id).collect();
    assert_eq!(ids.len(), 1, "{ids:?}");
    let tokens: BTreeSet<String> =
        answers.iter().filter_map(|answer| Some(answer.position.as_ref()?.token.clone())).collect();
    assert_eq!(tokens.len(), 1, "{tokens:?}");
    assert_eq!(grant_ids(cluster.client(2), v1::GrantFilter::default()).await?, Vec::from_iter(ids));

    // A refusal is recorded too, and a key cannot be reused for another request.
    let missing = v1::CreateGrantRequest { role: "editor".to_owned(), ..keyed("key-2") };
    for node in 1..=3 {
        let refused = cluster.client(node).create_grant(missing.clone()).await.unwrap_err();
        assert_eq!(refused.reason(), "ROLE_NOT_FOUND");
    }
    cluster.client(1).create_role(requests::role("editor", ["document#edit"])).await?;
    let refused = cluster.client(2).create_grant(missing).await.unwrap_err();
    assert_eq!(refused.reason(), "ROLE_NOT_FOUND", "the outcome under the key stays what it was");
    let other = v1::CreateGrantRequest { scope: "document:other".to_owned(), ..keyed("key-1") };
    let refused = cluster.client(3).create_grant(other).await.unwrap_err();
    assert_eq!(refused.reason(), "IDEMPOTENCY_KEY_REUSED");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_retried_across_a_leader_crash_are_applied_once() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    let leader = cluster.leader().await?;
    let followers = cluster.followers().await?;
    let [first, second] = [0, 1].map(|nth| cluster.client(followers[nth]).clone());
    let sending = tokio::spawn({
        let first = first.clone();
        async move { join_all((0..WRITES).map(|nth| first.create_grant(keyed(&format!("key-{nth}"))))).await }
    });
    // Wait until some writes are acknowledged while others are in flight.
    let seen = second.clone();
    portcullis_tests::wait::until_true(
        "the first of the writes",
        portcullis_tests::cluster::WAIT_TIMEOUT,
        async || Ok(!grant_ids(&seen, v1::GrantFilter::default()).await?.is_empty()),
    )
    .await?;
    cluster.kill(leader)?;
    let sent = sending.await?;
    let again = try_join_all((0..WRITES).map(|nth| second.create_grant(keyed(&format!("key-{nth}"))))).await?;
    for (nth, (before, after)) in sent.iter().zip(&again).enumerate() {
        if let Ok(before) = before {
            assert_eq!(id(before), id(after), "write {nth}");
        }
    }
    let found: BTreeSet<String> = grant_ids(&second, v1::GrantFilter::default()).await?.into_iter().collect();
    assert_eq!(found, again.iter().map(id).collect());
    assert_eq!(found.len(), WRITES);
    cluster.restart(leader).await?;
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_sends_a_write_once_if_a_repetition_could_undo_a_later_change() -> anyhow::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let received = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&received);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(lose_response(stream, Arc::clone(&counter)));
        }
    });
    let client = Client::new(Options::new([address.as_str()]))?;
    let chosen = client.openfga().with_id("01HV000000000000000000000A".parse()?);
    for (name, call) in [
        ("tuples", client.openfga().write(<_>::default()).map(Result::err).boxed()),
        ("tuples with an ID", chosen.write(<_>::default()).map(Result::err).boxed()),
        ("assertions", client.openfga().write_assertions(<_>::default()).map(Result::err).boxed()),
        ("store", chosen.create_store(<_>::default()).map(Result::err).boxed()),
        ("node", client.update_node(<_>::default()).map(Result::err).boxed()),
        ("leader", client.transfer_leader(<_>::default()).map(Result::err).boxed()),
        ("move", client.cancel_tenant_move(<_>::default()).map(Result::err).boxed()),
    ] {
        let error = call.await.expect("nothing answers");
        assert_eq!((received.swap(0, Ordering::SeqCst), error.reason()), (1, "OUTCOME_UNKNOWN"), "{name}: {error}");
    }
    Ok(())
}

/// Counts each HTTP/2 request, and resets its stream.
async fn lose_response(mut stream: TcpStream, received: Arc<AtomicUsize>) -> anyhow::Result<()> {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    const CANCEL: u8 = 8;
    let mut preface = [0; 24];
    stream.read_exact(&mut preface).await?;
    stream.write_all(&[0, 0, 0, SETTINGS, 0, 0, 0, 0, 0]).await?;
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await?;
        let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        stream.read_exact(&mut payload).await?;
        if head[3] == HEADERS {
            received.fetch_add(1, Ordering::SeqCst);
            stream.write_all(&[&[0, 0, 4, RESET, 0][..], &head[5..], &[0, 0, 0, CANCEL][..]].concat()).await?;
        }
    }
}

/// A grant with a generated id, so that applying it twice would create two grants.
fn keyed(key: &str) -> v1::CreateGrantRequest {
    let options = requests::idempotency_key(key);
    v1::CreateGrantRequest { options, ..requests::grant("", "user:alice", VIEWER, "document:plan") }
}

fn id(answer: &v1::CreateGrantResponse) -> String {
    answer.grant.as_ref().map_or_default(|grant| grant.id.clone())
}
