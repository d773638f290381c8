//! The sending end of `Peer.Exchange`: an ordered queue of calls to one node, over a connection of its own.
//!
//! Messages are cut into chunks, and the receiver acknowledges them as they arrive. The acknowledgements size the [`Window`], which
//! keeps router queues short for heartbeats and lease messages on the same link. They also keep the connection's HTTP/2 keepalive
//! from firing, so that keepalive is the only timeout, and it measures lack of progress rather than duration.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use portcullis_consensus::{InFlight, TargetDelay, Window};
use portcullis_wire::peer::exchange_response::Kind;
use portcullis_wire::peer::{Answer, CallRequest, ExchangeRequest, ExchangeResponse};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use super::client;

/// The largest chunk. At 2 Mbit/s it takes 130 ms.
const CHUNK_BYTES_MAX: usize = 32 * 1_024;
/// Small messages share one acknowledgement until they add up to this.
const RECEIPT_EVERY_BYTES: usize = 8 * 1_024;
/// How many calls may wait to be sent.
const QUEUED_MAX: usize = 16_384;

pub(super) type Reply = Result<Vec<u8>, Status>;

/// Sends calls to one node in order. Dropping it closes the stream.
pub(super) struct Queue {
    /// `None` asks for the stream to be opened.
    calls: mpsc::Sender<Option<Call>>,
    receipts: Arc<AtomicU64>,
}

struct Call {
    request: CallRequest,
    reply: oneshot::Sender<Reply>,
}

impl Queue {
    pub(super) fn start(runtime: &Handle, channel: Channel) -> Self {
        let (calls, queued) = mpsc::channel(QUEUED_MAX);
        let receipts = Arc::default();
        runtime.spawn(run(channel, queued, Arc::clone(&receipts)));
        Self { calls, receipts }
    }

    /// Returns the number of chunks that the node has acknowledged, on all streams so far.
    pub(super) fn receipts(&self) -> u64 {
        self.receipts.load(Ordering::Relaxed)
    }

    /// Queues a call. It is skipped if the returned receiver is dropped before its first byte is sent.
    pub(super) fn push(&self, request: CallRequest) -> oneshot::Receiver<Reply> {
        let (reply, replied) = oneshot::channel();
        if let Err(refused) = self.calls.try_send(Some(Call { request, reply })) {
            fail(refused.into_inner(), &Status::failed_precondition("the send queue for this peer is full"));
        }
        replied
    }

    pub(super) fn connect(&self) {
        // A queue that is full is already connecting.
        let _ = self.calls.try_send(None);
    }
}

async fn run(channel: Channel, mut queued: mpsc::Receiver<Option<Call>>, receipts: Arc<AtomicU64>) {
    while let Some(call) = queued.recv().await {
        // The window bounds what waits here.
        let (chunks, sent) = mpsc::unbounded_channel();
        match client(channel.clone()).exchange(UnboundedReceiverStream::new(sent)).await {
            Ok(responses) => {
                Stream::new(chunks, Arc::clone(&receipts)).run(call, responses.into_inner(), &mut queued).await;
            }
            Err(status) => {
                fail(call, &status);
                while let Ok(call) = queued.try_recv() {
                    fail(call, &status);
                }
            }
        }
    }
}

fn fail(call: Option<Call>, status: &Status) {
    if let Some(call) = call {
        // The caller may have stopped waiting.
        let _ = call.reply.send(Err(status.clone()));
    }
}

struct Stream {
    chunks: mpsc::UnboundedSender<ExchangeRequest>,
    window: Window,
    receipts: Arc<AtomicU64>,
    /// One for each receipt that is due, oldest first.
    in_flight: VecDeque<InFlight>,
    /// Bytes sent since a receipt was last requested.
    unreceipted_bytes: usize,
    /// The call being sent, and how much of its body has been.
    current: Option<(Call, usize)>,
    /// Calls that were sent whole, by their number in the stream.
    unanswered: BTreeMap<u64, oneshot::Sender<Reply>>,
    next_number: u64,
}

impl Stream {
    fn new(chunks: mpsc::UnboundedSender<ExchangeRequest>, receipts: Arc<AtomicU64>) -> Self {
        Self {
            chunks,
            receipts,
            window: Window::new(TargetDelay::RoundTrip),
            in_flight: VecDeque::new(),
            unreceipted_bytes: 0,
            current: None,
            unanswered: BTreeMap::new(),
            next_number: 0,
        }
    }

    /// Sends calls until the stream breaks or the queue is dropped.
    async fn run(
        mut self,
        first: Option<Call>,
        mut responses: Streaming<ExchangeResponse>,
        queued: &mut mpsc::Receiver<Option<Call>>,
    ) {
        self.current = first.map(|call| (call, 0));
        let status = loop {
            while self.current.is_some() && self.window.has_room(Instant::now()) {
                self.send_chunk();
            }
            tokio::select! {
                biased;
                response = responses.message() => match response {
                    Ok(Some(response)) => self.receive(response),
                    Ok(None) => break Status::unavailable("the node is stopping"),
                    // Always `UNAVAILABLE`: a refusal would imply that the peer did nothing, which is not known for
                    // calls already sent.
                    Err(status) => break Status::unavailable(status.message()),
                },
                call = queued.recv(), if self.current.is_none() => match call {
                    Some(call) => self.current = call.map(|call| (call, 0)),
                    None => return,
                },
            }
        };
        fail(self.current.map(|(call, _)| call), &status);
        for reply in self.unanswered.into_values() {
            // The caller may have stopped waiting.
            let _ = reply.send(Err(status.clone()));
        }
    }

    fn send_chunk(&mut self) {
        let Some((call, start)) = self.current.take().filter(|(call, sent)| *sent > 0 || !call.reply.is_closed())
        else {
            return;
        };
        let CallRequest { cluster, group, from, to, body } = &call.request;
        let end = body.len().min(start + CHUNK_BYTES_MAX);
        let chunk = CallRequest {
            cluster: cluster.clone(),
            group: *group,
            from: *from,
            to: *to,
            body: body[start..end].to_vec(),
        };
        self.unreceipted_bytes += end - start;
        let last = end == body.len();
        let wants_receipt = self.unreceipted_bytes >= RECEIPT_EVERY_BYTES;
        if wants_receipt {
            self.in_flight.push_back(self.window.send(Instant::now(), std::mem::take(&mut self.unreceipted_bytes)));
        }
        // A broken stream is detected when reading its responses.
        let _ = self.chunks.send(ExchangeRequest { chunk: Some(chunk), last, wants_receipt });
        if last {
            self.unanswered.insert(self.next_number, call.reply);
            self.next_number += 1;
        } else {
            self.current = Some((call, end));
        }
    }

    fn receive(&mut self, response: ExchangeResponse) {
        match response.kind {
            Some(Kind::Receipt(_)) => {
                self.receipts.fetch_add(1, Ordering::Relaxed);
                if let Some(sent) = self.in_flight.pop_front() {
                    self.window.delivered(Instant::now(), sent);
                }
            }
            Some(Kind::Answer(Answer { number, body, code, message })) => {
                let reply = match Code::from(code) {
                    Code::Ok => Ok(body),
                    code => Err(Status::with_details(code, message, body.into())),
                };
                // The caller may have stopped waiting.
                let _ = self.unanswered.remove(&number).map(|waiting| waiting.send(reply));
            }
            // A response kind from a newer version.
            None => {}
        }
    }
}
