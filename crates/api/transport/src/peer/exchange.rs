//! The receiving end of `Peer.Exchange`: reassembles messages, starts them in order, and answers each when it is done.

use futures::future::{self, BoxFuture};
use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use portcullis_model::NodeId;
use portcullis_wire::peer::exchange_response::Kind;
use portcullis_wire::peer::{Answer, CallRequest, ExchangeRequest, ExchangeResponse, Receipt};
use tonic::{Code, Status, Streaming};

use super::Service;
use crate::serving::PEER_MESSAGE_BYTES_MAX;

/// How many messages of one stream may be in progress before no more are read.
const IN_PROGRESS_MAX: usize = 4_096;

pub(super) type Responses = BoxStream<'static, Result<ExchangeResponse, Status>>;

struct Exchange {
    service: Service,
    /// The node whose certificate the connection presented.
    certified: Option<NodeId>,
    chunks: Streaming<ExchangeRequest>,
    /// `false` once the sender has finished or this node is stopping. Messages in progress are still answered.
    is_open: bool,
    /// The chunks of the current message so far.
    body: Vec<u8>,
    next_number: u64,
    in_progress: FuturesUnordered<BoxFuture<'static, Answer>>,
}

pub(super) fn serve(service: Service, certified: Option<NodeId>, chunks: Streaming<ExchangeRequest>) -> Responses {
    let in_progress = FuturesUnordered::new();
    let exchange =
        Exchange { service, certified, chunks, is_open: true, body: Vec::new(), next_number: 0, in_progress };
    let responses = stream::try_unfold(exchange, async |mut exchange| {
        let kind = exchange.next_response().await?;
        Ok(kind.map(|kind| (ExchangeResponse { kind: Some(kind) }, exchange)))
    });
    responses.boxed()
}

impl Exchange {
    async fn next_response(&mut self) -> Result<Option<Kind>, Status> {
        loop {
            let has_room = self.in_progress.len() < IN_PROGRESS_MAX;
            let request = tokio::select! {
                biased;
                Some(answer) = self.in_progress.next() => return Ok(Some(Kind::Answer(answer))),
                () = self.service.stopped.wait_for(|stopped| *stopped).map(drop), if self.is_open => None,
                request = self.chunks.message(), if self.is_open && has_room => request?,
                else => return Ok(None),
            };
            let Some(ExchangeRequest { chunk, last, wants_receipt }) = request else {
                self.is_open = false;
                continue;
            };
            let chunk = chunk.unwrap_or_default();
            self.service.check_certificate(self.certified, chunk.from)?;
            if self.body.len() + chunk.body.len() > PEER_MESSAGE_BYTES_MAX {
                return Err(Status::resource_exhausted(format!("a message exceeds {PEER_MESSAGE_BYTES_MAX} bytes")));
            }
            self.body.extend_from_slice(&chunk.body);
            if last {
                let request = CallRequest { body: std::mem::take(&mut self.body), ..chunk };
                self.start(request).await;
            }
            if wants_receipt {
                return Ok(Some(Kind::Receipt(Receipt {})));
            }
        }
    }

    async fn start(&mut self, request: CallRequest) {
        let service = self.service.clone();
        let certified = self.certified;
        let number = self.next_number;
        self.next_number += 1;
        let mut answer = async move {
            match service.answer(certified, request).await {
                Ok(body) => Answer { number, body, code: Code::Ok.into(), message: String::new() },
                Err(status) => {
                    let body = status.details().to_vec();
                    let message = status.message().to_owned();
                    Answer { number, body, code: status.code().into(), message }
                }
            }
        }
        .boxed();
        // The first poll hands an append to Raft. It must happen before the next message is read, and must not be deferred by the
        // task's budget, or appends could overtake each other.
        match futures::poll!(tokio::task::unconstrained(&mut answer)) {
            std::task::Poll::Ready(answer) => self.in_progress.push(future::ready(answer).boxed()),
            std::task::Poll::Pending => self.in_progress.push(answer),
        }
    }
}
