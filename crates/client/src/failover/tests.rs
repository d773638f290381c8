//! Calls in simulated time. Nothing is sent: the test supplies the result of each attempt.

use std::future::pending;
use std::sync::Mutex;

use tokio::time::advance;
use tonic::Response;

use super::*;
use crate::Options;

const HEDGED: Policy = Policy { is_hedged: true, ..Policy::UNARY };

fn three_nodes() -> Client {
    Client::new(Options::new(["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"])).unwrap()
}

fn port(attempt: &Attempt) -> char {
    attempt.node.label.chars().last().unwrap()
}

/// Advances to the next attempt and starts it.
async fn next(call: &mut Call<'_>) -> Attempt {
    advance(call.next.unwrap().saturating_duration_since(Instant::now())).await;
    call.start_if_due().unwrap()
}

async fn first_choice(client: &Client) -> char {
    port(&next(&mut Call::new(client, Policy::UNARY)).await)
}

#[tokio::test(start_paused = true)]
async fn a_hung_node_is_not_retried_even_if_it_is_named_as_the_leader() {
    let client = three_nodes();
    let mut call = Call::new(&client, Policy::UNARY);
    let hung = next(&mut call).await;
    assert_eq!((port(&hung), call.next), ('1', None), "only decisions are hedged");
    advance(hung.share).await;
    assert!(call.finish(hung, Err(Status::deadline_exceeded(""))).is_none());
    assert_eq!(call.next, Some(Instant::now()), "an untried node is asked without backoff");
    let mut order = String::new();
    for _ in 0..6 {
        let attempt = next(&mut call).await;
        order.push(port(&attempt));
        let mut status = Status::unavailable("");
        status.metadata_mut().insert(LEADER_HEADER, "127.0.0.1:1".parse().unwrap());
        assert!(call.finish(attempt, Err(status)).is_none());
    }
    assert_eq!(order, "232323");
}

#[tokio::test(start_paused = true)]
async fn the_nearest_node_is_first_and_a_named_leader_is_next() {
    let client = three_nodes();
    for (node, ms) in client.endpoints.nodes().iter().zip([30, 1, 10]) {
        node.answered_in(Duration::from_millis(ms), false);
    }
    let mut call = Call::new(&client, Policy::UNARY);
    let nearest = next(&mut call).await;
    assert_eq!(port(&nearest), '2');
    let mut status = Status::unavailable("");
    status.metadata_mut().insert(LEADER_HEADER, "127.0.0.1:1".parse().unwrap());
    assert!(call.finish(nearest, Err(status)).is_none());
    assert_eq!(port(&next(&mut call).await), '1');
}

#[tokio::test(start_paused = true)]
async fn a_node_that_forwards_the_calls_of_a_tenant_is_last_for_that_tenant_for_a_while() {
    let client = three_nodes();
    for (node, ms) in client.endpoints.nodes().iter().zip([1, 10, 30]) {
        node.answered_in(Duration::from_millis(ms), false);
    }
    let acme = client.about("acme");
    let mut order = String::new();
    for _ in 0..4 {
        let mut call = Call::new(&acme, Policy::UNARY);
        let attempt = next(&mut call).await;
        order.push(port(&attempt));
        let mut response = MetadataMap::new();
        if port(&attempt) != '3' {
            response.insert(FORWARDED_HEADER, "true".parse().unwrap());
        }
        assert!(call.finish(attempt, Ok(response)).is_some());
    }
    assert_eq!(order, "1233");
    assert_eq!(first_choice(&client.about("other")).await, '1');
    advance(Duration::from_mins(5)).await;
    assert_eq!(first_choice(&acme).await, '1', "it may have joined the shard");
}

#[tokio::test(start_paused = true)]
async fn a_failed_node_gets_one_trial_and_a_response_clears_its_failure() {
    let client = three_nodes();
    let node = Arc::clone(&client.endpoints.nodes()[0]);
    node.failed();
    assert_eq!(first_choice(&client).await, '2');
    advance(Duration::from_secs(2)).await;
    assert_eq!([first_choice(&client).await, first_choice(&client).await], ['1', '2']);
    node.refused();
    assert_eq!([first_choice(&client).await, first_choice(&client).await], ['1', '1']);
}

#[tokio::test(start_paused = true)]
async fn a_hedge_that_fails_does_not_fail_the_call() {
    let client = three_nodes();
    let mut call = Call::new(&client, HEDGED);
    let (slow, second) = (next(&mut call).await, next(&mut call).await);
    assert_eq!((second.began - slow.began, call.next), (HEDGE_DELAY_MIN, None));
    assert!(call.finish(second, Err(Status::unavailable(""))).is_none());
    let third = next(&mut call).await;
    assert_eq!(port(&third), '3');
    assert!(call.finish(third, Err(Status::resource_exhausted(""))).is_none());
    assert!(call.finish(slow, Ok(MetadataMap::new())).unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn hedges_stop_when_the_budget_is_spent() {
    let client = three_nodes();
    let mut hedges = 0;
    for _ in 0..1_000 {
        let mut call = Call::new(&client, HEDGED);
        next(&mut call).await;
        advance(HEDGE_DELAY_MIN).await;
        hedges += u32::from(call.start_if_due().is_some());
    }
    assert_eq!(hedges, HEDGE_BURST + 999 / HEDGE_COST);
}

#[tokio::test(start_paused = true)]
async fn a_decision_is_hedged_with_the_same_message_and_a_write_is_not() {
    for is_write in [false, true] {
        let (client, sent) = (three_nodes(), Mutex::new(Vec::new()));
        let began = Instant::now();
        let first_hangs = |_: Channel, request: Request<u8>| {
            let mut sent = sent.lock().unwrap();
            sent.push((request.into_inner(), began.elapsed()));
            let attempt = sent.len();
            async move {
                if attempt == 1 {
                    pending::<()>().await;
                }
                Ok::<_, Status>(Response::new(attempt))
            }
        };
        let answer = if is_write { client.write(7, first_hangs).await } else { client.decide(7, first_hangs).await };
        assert_eq!(answer, Ok(2));
        let delay = if is_write { Duration::from_millis(2_500) } else { HEDGE_DELAY_MIN };
        assert_eq!(*sent.lock().unwrap(), [(7, Duration::ZERO), (7, delay)]);
        assert_eq!(first_choice(&client).await, '2', "the hung node is avoided");
    }
}

/// Returns whether a write succeeds if every attempt hangs until the cluster recovers.
async fn outlasts(client: &Client, is_removal: bool, outage: Duration) -> bool {
    let recovered = Instant::now() + outage;
    let send = |_: Channel, _: Request<u8>| async move {
        if Instant::now() < recovered {
            pending::<()>().await;
        }
        Ok::<_, Status>(Response::new(()))
    };
    if is_removal { client.remove(7, send).await.is_ok() } else { client.write(7, send).await.is_ok() }
}

#[tokio::test(start_paused = true)]
async fn only_a_removal_with_the_default_timeout_outlasts_a_leader_that_gives_way() {
    let outage = Duration::from_millis(14_500);
    let one_node = || Options::new(["127.0.0.1:1"]);
    for client in [three_nodes(), Client::new(one_node()).unwrap()] {
        assert!(outlasts(&client, true, outage).await);
        assert!(!outlasts(&client, true, Duration::from_secs(21)).await);
        assert!(!outlasts(&client, false, outage).await);
        assert!(!outlasts(&client.with_removal_timeout(Duration::from_secs(5)), true, outage).await);
    }
    let chosen = Client::new(Options { timeout: Duration::from_secs(6), ..one_node() }).unwrap();
    assert!(!outlasts(&chosen, true, outage).await);
}

#[tokio::test(start_paused = true)]
async fn a_write_without_a_key_is_repeated_only_if_it_changed_nothing() {
    let with = |reason: &str| {
        let details = tonic_types::ErrorDetails::with_error_info(reason, "portcullis", []);
        <Status as tonic_types::StatusExt>::with_error_details(Code::Unavailable, "failed", details)
    };
    for (first, expected) in [
        (Some(with("NO_LEADER")), Ok(2)),
        (Some(with("OUTCOME_UNKNOWN")), Err("OUTCOME_UNKNOWN")),
        (Some(with("SHARD_UNCONFIRMED")), Err("SHARD_UNCONFIRMED")),
        (Some(Status::unavailable("the connection broke")), Err("OUTCOME_UNKNOWN")),
        (None, Err("OUTCOME_UNKNOWN")),
    ] {
        let (client, attempts, first) = (three_nodes(), &AtomicU32::new(0), &first);
        let send = |_: Channel, _: Request<u8>| async move {
            match (attempts.fetch_add(1, Ordering::Relaxed) + 1, first) {
                (1, Some(status)) => Err(status.clone()),
                (1, None) => pending().await,
                (attempt, _) => Ok(Response::new(attempt)),
            }
        };
        let result = client.write_once(7, send).await;
        assert_eq!(result.as_ref().copied().map_err(Error::reason), expected);
        assert_eq!(first_choice(&client).await, '2', "the failed node is avoided");
    }
}
