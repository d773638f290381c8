//! Tests over real connections in which misbehaving clients must not keep others from being served.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use http::Response;
use portcullis_wire::v1;
use portcullis_wire::v1::authorization_client::AuthorizationClient;
use portcullis_wire::v1::authorization_server::AuthorizationServer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::Endpoint;

use super::*;
use crate::empty::Empty;
use crate::response_guard::ResponseGuard;

/// Timeout for anything that is expected to happen.
const PATIENCE: Duration = Duration::from_secs(20);

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW: u8 = 8;
const CONTINUATION: u8 = 9;

const END_STREAM: u8 = 1;
/// The flag that marks a ping as a reply.
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

const MEGABYTE: usize = 1_024 * 1_024;

/// The setting for the initial flow-control window of responses.
const INITIAL_WINDOW: u16 = 4;

/// A listener that runs until it is dropped.
struct Listener {
    address: SocketAddr,
    _stop: watch::Sender<bool>,
}

impl Listener {
    async fn start(limits: Limits, services: Routes) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, (stop, stopped)) = (listener.local_addr().unwrap(), watch::channel(false));
        let sources = Sources::new("test", limits.of_source);
        serve_grpc("test", accept(listener, sources), limits, services.into(), stopped);
        Self { address, _stop: stop }
    }

    async fn of_nothing(limits: Limits) -> Self {
        Self::start(limits, Routes::new(AuthorizationServer::new(Empty))).await
    }

    /// Asserts that a well-behaved client's check is served.
    async fn is_asked(&self) {
        let asked = async {
            let channel = Endpoint::from_shared(format!("http://{}", self.address)).unwrap().connect().await.unwrap();
            AuthorizationClient::new(channel).check(v1::CheckRequest::default()).await.unwrap();
        };
        tokio::time::timeout(PATIENCE, asked).await.expect("others are served");
    }
}

/// Builder for raw HTTP/2 frames.
#[derive(Default)]
struct Frames(Vec<u8>);

impl Frames {
    /// Starts with the connection preface and the initial window setting.
    fn hello(window: u32) -> Self {
        let setting = [&INITIAL_WINDOW.to_be_bytes()[..], &window.to_be_bytes()].concat();
        Self(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec()).and(SETTINGS, 0, 0, &setting)
    }

    fn and(mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Self {
        self.0.extend(&u32::try_from(payload.len()).unwrap().to_be_bytes()[1..]);
        self.0.extend([kind, flags]);
        self.0.extend(stream.to_be_bytes());
        self.0.extend(payload);
        self
    }

    /// Adds the headers of a call, without its message.
    fn call(self, stream: u32) -> Self {
        self.and(HEADERS, END_HEADERS, stream, &headers("/portcullis.v1.Authorization/Check"))
    }

    /// Adds a call whose response is one megabyte.
    fn megabyte(self, stream: u32) -> Self {
        self.and(HEADERS, END_HEADERS | END_STREAM, stream, &headers("/"))
    }

    /// Opens the connection and stream windows to their maximum.
    fn room(self, stream: u32) -> Self {
        let max = i32::MAX as u32 - 65_535;
        self.and(WINDOW, 0, 0, &max.to_be_bytes()).and(WINDOW, 0, stream, &max.to_be_bytes())
    }
}

/// Encodes a call's headers without using the HPACK dynamic table.
fn headers(path: &str) -> Vec<u8> {
    let text = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    [
        &[0x83, 0x86, 0x04][..],
        &text(path),
        &[0x01],
        &text("localhost"),
        &[0x0f, 0x10],
        &text("application/grpc"),
        &[0x00],
        &text("te"),
        &text("trailers"),
    ]
    .concat()
}

/// A frame received from the server.
#[derive(Debug)]
struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
}

/// A raw client connection.
struct RawClient {
    stream: TcpStream,
}

impl RawClient {
    async fn connect(listener: &Listener, frames: Frames) -> Self {
        let mut stream = TcpStream::connect(listener.address).await.unwrap();
        stream.write_all(&frames.0).await.unwrap();
        Self { stream }
    }

    async fn say(&mut self, frames: Frames) {
        self.stream.write_all(&frames.0).await.unwrap();
    }

    /// Reads until a frame matches, or returns `None` if the connection ends first.
    async fn until(&mut self, is_it: impl Fn(&Frame) -> bool) -> Option<Frame> {
        let found = async {
            loop {
                let frame = read(&mut self.stream).await?;
                if is_it(&frame) {
                    return Some(frame);
                }
            }
        };
        tokio::time::timeout(PATIENCE, found).await.expect("the frame, or the end of the connection")
    }

    /// Returns whether the server replies to a ping.
    async fn is_there(&mut self) -> bool {
        let ping = Frames::default().and(PING, 0, 0, &[7; 8]);
        // Require the ACK flag, because the server sends a ping of its own before it closes the connection.
        let is_answer = |frame: &Frame| frame.kind == PING && frame.flags & ACK != 0;
        self.stream.write_all(&ping.0).await.is_ok() && self.until(is_answer).await.is_some()
    }

    /// Sends frames up to `max` times without reading, until the connection closes or blocks.
    async fn flood(self, frames: impl Fn(u32) -> Frames, max: u32) -> OwnedReadHalf {
        let (read, mut write) = self.stream.into_split();
        for index in 0..max {
            let received = tokio::time::timeout(Duration::from_millis(200), write.write_all(&frames(index).0)).await;
            if !matches!(received, Ok(Ok(()))) {
                break;
            }
        }
        read
    }
}

async fn read(stream: &mut (impl AsyncReadExt + Unpin)) -> Option<Frame> {
    let mut head = [0; 9];
    stream.read_exact(&mut head).await.ok()?;
    let [a, b, c, kind, flags, stream_id @ ..] = head;
    let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
    stream.read_exact(&mut payload).await.ok()?;
    Some(Frame { kind, flags, stream: u32::from_be_bytes(stream_id) })
}

/// Returns the stream id of the `index` call.
fn nth_stream(index: u32) -> u32 {
    2 * index + 1
}

fn is_answer(frame: &Frame) -> bool {
    frame.kind == HEADERS && frame.flags & END_STREAM != 0
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_refused_by_its_length_alone() {
    let listener = Listener::of_nothing(Limits::of_clients()).await;
    let prefix = [0, 0xff, 0xff, 0xff, 0xff];
    let frames = Frames::hello(65_535).call(1).and(DATA, 0, 1, &prefix);
    let mut stranger = RawClient::connect(&listener, frames).await;
    assert_eq!(stranger.until(is_answer).await.map(|frame| frame.stream), Some(1));
    // Each message is within the size limit, but together they exceed the connection's limit.
    let limits = Limits { request_bytes: 100, ..Limits::of_clients() };
    let listener = Listener::of_nothing(limits).await;
    let part = [0, 0, 0, 0, 80];
    let frames = Frames::hello(65_535).call(1).and(DATA, 0, 1, &part).call(3).and(DATA, 0, 3, &part);
    let mut stranger = RawClient::connect(&listener, frames).await;
    assert!(stranger.until(is_answer).await.is_some(), "one of the two exceeds the limit");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_message_times_out() {
    let listener =
        Listener::of_nothing(Limits { message_within: Duration::from_millis(50), ..Limits::of_clients() }).await;
    // One message is truncated, and the other never starts.
    let frames = Frames::hello(65_535).call(1).and(DATA, 0, 1, &[0, 0, 0, 0, 9, 1, 2, 3]).call(3);
    let mut stranger = RawClient::connect(&listener, frames).await;
    let mut given_up =
        [stranger.until(is_answer).await, stranger.until(is_answer).await].map(|frame| frame.unwrap().stream);
    given_up.sort_unstable();
    assert_eq!(given_up, [1, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_connection_is_closed() {
    let limits = Limits { first_call_within: Duration::from_millis(50), ..Limits::of_clients() };
    let listener = Listener::of_nothing(limits).await;
    let mut silent = TcpStream::connect(listener.address).await.unwrap();
    let mut received = Vec::new();
    let ended = tokio::time::timeout(PATIENCE, silent.read_to_end(&mut received)).await;
    let _ = ended.expect("the connection ends");
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_do_not_exhaust_the_listener() {
    let listener = Listener::of_nothing(Limits { connections: 8, ..Limits::of_clients() }).await;
    let mut resting = Vec::new();
    for _ in 0..100 {
        resting.push(RawClient::connect(&listener, Frames::hello(65_535)).await);
    }
    listener.is_asked().await;
    let mut open = 0;
    for stranger in &mut resting {
        open += usize::from(stranger.is_there().await);
    }
    assert!(open <= 8, "{open} are open");
}

/// Calls that are reset immediately are cheap for the client and expensive for the node.
#[tokio::test(flavor = "multi_thread")]
async fn rapid_resets_do_not_block_other_clients() {
    let listener = Listener::of_nothing(Limits::of_clients()).await;
    let given_up = |index: u32| {
        (index * 100..(index + 1) * 100)
            .map(nth_stream)
            .fold(Frames::default(), |frames, stream| frames.call(stream).and(RESET, 0, stream, &8_u32.to_be_bytes()))
    };
    let stranger = RawClient::connect(&listener, Frames::hello(65_535)).await;
    let flood = tokio::spawn(stranger.flood(given_up, 2_000));
    while !flood.is_finished() {
        listener.is_asked().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_that_do_not_end_close_their_connection() {
    let listener = Listener::of_nothing(Limits::of_clients()).await;
    let frames = Frames::hello(65_535).and(HEADERS, 0, 1, &headers("/"));
    let stranger = RawClient::connect(&listener, frames).await;
    // Each frame carries a header of 1,000 bytes.
    let header = [&[0x00, 0x01, b'a', 0x7f, 0xe9, 0x06][..], &[b'a'; 1_000]].concat();
    let flood = stranger.flood(|_| Frames::default().and(CONTINUATION, 0, 1, &header), 100_000);
    let mut answer = tokio::time::timeout(PATIENCE, flood).await.expect("the connection is closed");
    let mut last = None;
    while let Some(frame) = read(&mut answer).await {
        last = Some(frame.kind);
    }
    assert!(matches!(last, Some(GO_AWAY) | None), "{last:?}");
    listener.is_asked().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ping_and_settings_floods_do_not_block_other_clients() {
    let listener = Listener::of_nothing(Limits::of_clients()).await;
    for (kind, payload) in [(PING, &[0; 8][..]), (SETTINGS, &[])] {
        let many = move |_| (0..100).fold(Frames::default(), |frames, _| frames.and(kind, 0, 0, payload));
        let stranger = RawClient::connect(&listener, Frames::hello(65_535)).await;
        let flood = tokio::spawn(stranger.flood(many, 2_000));
        while !flood.is_finished() {
            listener.is_asked().await;
        }
    }
}

/// Returns a service with one-megabyte responses that pass revalidation while `holds` is true.
fn megabytes(holds: &Arc<AtomicBool>) -> Routes {
    let holds = Arc::clone(holds);
    let answer = move || {
        let holds = Arc::clone(&holds);
        async move {
            let mut response = Response::new(Body::new("7".repeat(MEGABYTE)));
            response.extensions_mut().insert(ResponseGuard::new(move || holds.load(Ordering::Relaxed)));
            response.map(axum::body::Body::new)
        }
    };
    Routes::from(Router::new().route("/", post(answer)))
}

#[tokio::test]
async fn an_allow_revoked_while_blocked_by_flow_control_fails_only_its_stream() {
    // With a window of 0 nothing has been sent, so the stream can still end with a status.
    for (window, is_revoked, expected) in [(0, false, DATA), (0, true, HEADERS), (100, false, DATA), (100, true, RESET)]
    {
        let holds = Arc::new(AtomicBool::new(true));
        let listener = Listener::start(Limits::of_clients(), megabytes(&holds)).await;
        let mut client = RawClient::connect(&listener, Frames::hello(window).megabyte(1)).await;
        let last = if window == 0 { HEADERS } else { DATA };
        assert!(client.until(|frame| frame.kind == last).await.is_some(), "the response begins");
        holds.store(!is_revoked, Ordering::Relaxed);
        client.say(Frames::default().room(1)).await;
        assert_eq!(client.until(|frame| frame.stream == 1).await.map(|frame| frame.kind), Some(expected));
        assert!(client.is_there().await, "the connection stays open");
    }
}

#[tokio::test]
async fn decompressed_bytes_count_towards_the_limit_of_the_connection() {
    let listener = Listener::of_nothing(Limits { request_bytes: 1_000, ..Limits::of_clients() }).await;
    // A request whose tenant, field 1, has 2,048 bytes.
    let request = [&[0x0a, 0x80, 0x10][..], &[b'a'; 2_048]].concat();
    let mut message = Vec::new();
    let mut encoder = flate2::bufread::GzEncoder::new(&request[..], flate2::Compression::best());
    std::io::Read::read_to_end(&mut encoder, &mut message).unwrap();
    let message = [&[1][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), &message].concat();
    let headers = [&headers("/portcullis.v1.Authorization/Check")[..], b"\x00\x0dgrpc-encoding\x04gzip"].concat();
    let frames = Frames::hello(65_535).and(HEADERS, END_HEADERS, 1, &headers).and(DATA, END_STREAM, 1, &message);
    for (listener, expected) in [(listener, HEADERS), (Listener::of_nothing(Limits::of_clients()).await, DATA)] {
        let mut client = RawClient::connect(&listener, Frames(frames.0.clone())).await;
        let first = client.until(|frame| frame.kind == DATA || is_answer(frame)).await;
        assert_eq!(first.map(|frame| frame.kind), Some(expected));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_responses_are_limited() {
    let limits = Limits { unread_bytes: 4 * MEGABYTE, ..Limits::of_clients() };
    let listener = Listener::start(limits, megabytes(&Arc::new(AtomicBool::new(true)))).await;
    let calls = (0..64).map(nth_stream).fold(Frames::hello(0), Frames::megabyte);
    let mut stranger = RawClient::connect(&listener, calls).await;
    let mut refused = 0;
    // Five responses start before the limit of four megabytes is exceeded.
    while refused < 64 - 5 {
        assert!(stranger.until(is_answer).await.is_some(), "{refused} were refused");
        refused += 1;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_ignores_pings_or_reads_nothing_is_disconnected() {
    let silent = Limits { silent: (Duration::from_millis(50), Duration::from_millis(50)), ..Limits::of_clients() };
    let unread = Limits { unread_timeout: Duration::from_millis(50), ..Limits::of_clients() };
    for limits in [silent, unread] {
        let listener = Listener::start(limits, megabytes(&Arc::new(AtomicBool::new(true)))).await;
        let mut stranger = RawClient::connect(&listener, Frames::hello(0).megabyte(1)).await;
        assert!(stranger.until(|_| false).await.is_none());
    }
}
