//! A node that cannot answer lets its clients go. `cargo xtask interop sdk`, `sync` and `broker` repeat this with other programs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use portcullis_client::{Client, Options, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::dev::Dev;
use portcullis_tests::wait;
use portcullis_wire::v1::authorization_client::AuthorizationClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::checks::{make_viewer, may_view, views};
use crate::curl::send;
use crate::shell::run_in;

/// Starts one address that, like a Kubernetes Service, sends a new connection to the last ready node and leaves open ones alone.
/// Returns it with the number of its connections so far.
async fn balancer(dev: &Dev) -> anyhow::Result<(String, Arc<AtomicUsize>)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (address, opened) = (listener.local_addr()?.to_string(), Arc::new(AtomicUsize::new(0)));
    let nodes: Vec<_> = dev.nodes.iter().rev().map(|node| (node.client.clone(), node.http.clone())).collect();
    let counted = Arc::clone(&opened);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            counted.fetch_add(1, Ordering::Relaxed);
            for (address, http) in &nodes {
                if send(&format!("http://{http}/readyz"), &[], None).await?.status == 200 {
                    let mut node = TcpStream::connect(address).await?;
                    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut node).await });
                    break;
                }
            }
        }
        anyhow::Ok(())
    });
    Ok((address, opened))
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_one_balanced_address_leave_a_node_that_is_cut_off() -> anyhow::Result<()> {
    let dev = Dev::start(&["--regions", "us-east,us-east,us-east"]).await?;
    let (address, opened) = balancer(&dev).await?;
    let ours = Client::new(Options { timeout: Duration::from_secs(2), ..Options::new([&address]) })?;
    let first = Client::new(Options { timeout: WAIT_TIMEOUT, ..Options::new([&dev.nodes[0].client]) })?;
    make_viewer(&first).await?;
    first.create_grant(may_view("alice", "plan")).await?;
    let stock = AuthorizationClient::connect(format!("http://{address}")).await?;
    let answering = async || {
        let mut stock = stock.clone();
        let (ours, stock) = futures::join!(ours.check(views("alice", "plan")), stock.check(views("alice", "plan")));
        [ours.ok(), stock.ok().map(tonic::Response::into_inner)].map(|answer| Some(answer?.evaluation?.node))
    };
    wait::until_true("node 3 to answer", WAIT_TIMEOUT, async || Ok(answering().await == [Some(3); 2])).await?;
    let check = v1::StreamCheckRequest { item: views("alice", "plan").item, ..<_>::default() };
    let (asking, asked) = futures::channel::mpsc::unbounded();
    asking.unbounded_send(check.clone())?;
    let mut stream = stock.clone().stream_check(asked).await?.into_inner();
    let mut http = TcpStream::connect(&dev.nodes[2].http).await?;
    assert!(!head_of_probe(&mut http).await?.contains("connection: close"));

    run_in(&[("PORTCULLIS_ENDPOINT", dev.nodes[0].client.as_str())], &["dev", "partition", "3"]).await?.done();
    let have_left = async || Ok(answering().await.iter().all(|node| node.is_some_and(|node| node != 3)));
    // An idle connection would be closed without a response.
    let closes = async || Ok(head_of_probe(&mut http).await?.contains("connection: close"));
    futures::try_join!(
        wait::until_true("both clients to reach another node", WAIT_TIMEOUT, have_left),
        wait::until_true("the HTTP connection to be drained", WAIT_TIMEOUT, closes),
    )?;
    assert_eq!(opened.load(Ordering::Relaxed), 4, "each client reconnects once");

    asking.unbounded_send(check)?;
    assert!(stream.next().await.is_some_and(|answer| answer.is_ok()), "the answer from before the cut");
    assert_eq!(stream.next().await.and_then(Result::err).map(|status| status.code()), Some(tonic::Code::Unavailable));
    let operator = Client::new(Options { timeout: WAIT_TIMEOUT, ..Options::new([&dev.nodes[2].client]) })?;
    operator.status(v1::StatusRequest {}).await?;
    Ok(())
}

/// Requests `/livez` on an open connection, and returns the head of the response.
async fn head_of_probe(connection: &mut TcpStream) -> anyhow::Result<String> {
    connection.write_all(b"GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n").await?;
    let mut response = String::new();
    while !response.ends_with("\r\n\r\nok\n") {
        response.push(connection.read_u8().await?.into());
    }
    Ok(response)
}
