//! Reads request bodies within limits. A body is read before its sender is authenticated.

mod gzip;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use bytes::{Bytes, BytesMut};
use futures::TryStreamExt;
use futures::future::poll_immediate;
use portcullis_model::limit;
use portcullis_service::{error, reason};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::failure::Failure;
use gzip::Compressed;

/// A body up to this size is not charged to the budget, so large requests cannot crowd out checks. It is also converted
/// on the thread that serves the connection.
pub(crate) const SMALL_BYTES_MAX: usize = 16 * 1_024;
/// The total size of the larger bodies of all requests in progress.
const BUDGET_BYTES: usize = 64 * 1_024 * 1_024;
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum nesting of a JSON body. A level of a context becomes three protobuf messages, of which 100 may be nested.
const LEVELS_MAX: usize = 32;

/// The memory that request bodies may use.
pub(crate) struct Budget {
    bytes: Semaphore,
    /// Parsed JSON is many times larger than its text, so few large bodies are parsed at once.
    parsers: Arc<Semaphore>,
}

/// A share of the budget, which is returned when this is dropped.
pub(crate) type Charge<'a> = Option<SemaphorePermit<'a>>;

impl Default for Budget {
    fn default() -> Self {
        Self { bytes: Semaphore::new(BUDGET_BYTES), parsers: Arc::new(Semaphore::new(2)) }
    }
}

impl Budget {
    /// Reads a whole body, and decompresses it.
    pub(crate) async fn read(&self, headers: &HeaderMap, body: Body) -> Result<(Bytes, Charge<'_>), Failure> {
        let compressed = Compressed::of(headers)?;
        let (body, charge) = self.read_raw(body).await?;
        match compressed {
            None => Ok((body, charge)),
            Some(compressed) => Box::pin(self.inflate(compressed, body)).await,
        }
    }

    async fn inflate(&self, compressed: Compressed, body: Bytes) -> Result<(Bytes, Charge<'_>), Failure> {
        if body.len() <= SMALL_BYTES_MAX
            && let Some(plain) = compressed.inflate(&body, SMALL_BYTES_MAX)?
        {
            return Ok((plain, None));
        }
        let max = limit::MESSAGE_BYTES_MAX;
        let plain = self.convert(max, move || compressed.inflate(&body, max)).await?;
        let plain = plain.ok_or_else(|| too_large("the decompressed body"))?;
        let charge = u32::try_from(plain.len()).ok().and_then(|bytes| self.bytes.try_acquire_many(bytes).ok());
        Ok((plain, Some(charge.ok_or_else(crowded)?)))
    }

    async fn read_raw(&self, body: Body) -> Result<(Bytes, Charge<'_>), Failure> {
        if body.size_hint().lower() > limit::MESSAGE_BYTES_MAX as u64 {
            return Err(too_large("the body"));
        }
        // A small body has usually arrived with its headers, and then needs no timer.
        let mut received = pin!(self.receive(body));
        if let Some(received) = poll_immediate(received.as_mut()).await {
            return received;
        }
        tokio::time::timeout(RECEIVE_TIMEOUT, received).await.unwrap_or_else(|_| {
            let message = format!("the body did not arrive within {RECEIVE_TIMEOUT:?}: send a smaller one");
            Err(Failure::new(reason::MESSAGE_LATE, message).with_http(StatusCode::REQUEST_TIMEOUT))
        })
    }

    /// Converts a message of this size. A large one is converted on another thread, so that it delays no check.
    pub(crate) async fn convert<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if bytes <= SMALL_BYTES_MAX {
            return work();
        }
        // The work continues if the caller disconnects, so it must own its turn.
        let permit = Arc::clone(&self.parsers).acquire_owned().await;
        blocking(move || {
            let _permit = permit;
            work()
        })
        .await
    }

    async fn receive(&self, body: Body) -> Result<(Bytes, Charge<'_>), Failure> {
        let mut chunks = body.into_data_stream();
        let mut whole = BytesMut::new();
        let mut charge = Charge::None;
        let broken = |problem| error::invalid("body", &format!("it is incomplete ({problem}): send it again"));
        while let Some(chunk) = chunks.try_next().await.map_err(broken)? {
            let size = whole.len() + chunk.len();
            if size > limit::MESSAGE_BYTES_MAX {
                return Err(too_large("the body"));
            }
            if size > SMALL_BYTES_MAX {
                let more = u32::try_from(chunk.len()).ok().and_then(|more| self.bytes.try_acquire_many(more).ok());
                let more = more.ok_or_else(crowded)?;
                match &mut charge {
                    Some(charge) => charge.merge(more),
                    None => charge = Some(more),
                }
            }
            if whole.is_empty() && chunks.is_end_stream() {
                return Ok((chunk, charge));
            }
            whole.extend_from_slice(&chunk);
        }
        Ok((whole.freeze(), charge))
    }
}

/// Runs a computation on a thread that serves no connection.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(failed) if failed.is_panic() => std::panic::resume_unwind(failed.into_panic()),
        // The runtime is shutting down, and drops this task too.
        Err(_) => std::future::pending().await,
    }
}

/// Returns the position of the request's content type among the accepted ones.
pub(crate) fn content_type(headers: &HeaderMap, accepted: &[&str]) -> Result<usize, Failure> {
    let given = headers.get(CONTENT_TYPE).map_or_default(|given| String::from_utf8_lossy(given.as_bytes()));
    let mut parts = given.split(';').map(str::trim);
    let media_type = parts.next().unwrap_or_default();
    let is_utf8 = parts.filter_map(|parameter| parameter.split_once('=')).all(|(name, value)| {
        !name.eq_ignore_ascii_case("charset") || value.trim_matches('"').eq_ignore_ascii_case("utf-8")
    });
    accepted.iter().position(|one| is_utf8 && one.eq_ignore_ascii_case(media_type)).ok_or_else(|| {
        let accepted = accepted.join("` or `");
        unsupported(format!("the Content-Type `{given:.100}` is not supported here: send `{accepted}`, in UTF-8"))
    })
}

/// Removes the byte order mark that some Windows tools write.
pub(crate) fn json_text(body: &[u8]) -> &[u8] {
    body.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(body)
}

/// Refuses JSON that is nested too deeply, and names the outermost field. Other defects are left to the parser.
pub(crate) fn check_nesting(text: &[u8]) -> Result<(), Failure> {
    if text.iter().filter(|byte| matches!(byte, b'{' | b'[')).count() <= LEVELS_MAX {
        return Ok(());
    }
    let mut levels = 0_usize;
    let mut field = &b"body"[..];
    let mut bytes = text.iter().enumerate();
    while let Some((start, byte)) = bytes.next() {
        match byte {
            b'"' => {
                let mut is_escaped = false;
                let end = bytes.find(|(_, byte)| {
                    let ends = **byte == b'"' && !is_escaped;
                    is_escaped = **byte == b'\\' && !is_escaped;
                    ends
                });
                if levels == 1
                    && let Some((end, _)) = end
                {
                    field = &text[start + 1..end];
                }
            }
            b'{' | b'[' if levels == LEVELS_MAX => {
                let problem = format!("the body has more than {LEVELS_MAX} levels of nesting: flatten this value");
                return Err(error::invalid(&format!("{:.80}", String::from_utf8_lossy(field)), &problem).into());
            }
            b'{' | b'[' => levels += 1,
            b'}' | b']' => levels = levels.saturating_sub(1),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the error for JSON that does not match its schema.
pub(crate) fn malformed(problem: &serde_path_to_error::Error<serde_json::Error>) -> Failure {
    let path = problem.path().to_string();
    let field = if path == "." || path == "?" { "body" } else { &path };
    error::invalid(field, &problem.inner().to_string()).into()
}

pub(crate) fn too_large(what: &str) -> Failure {
    let message = format!("{what} exceeds the limit of {} bytes: split the request", limit::MESSAGE_BYTES_MAX);
    Failure::new(reason::MESSAGE_TOO_LARGE, message).with_http(StatusCode::PAYLOAD_TOO_LARGE)
}

fn unsupported(message: String) -> Failure {
    Failure::new(reason::MEDIA_TYPE_UNSUPPORTED, message).with_http(StatusCode::UNSUPPORTED_MEDIA_TYPE)
}

fn crowded() -> Failure {
    let message = format!("the HTTP requests in progress exceed {BUDGET_BYTES} bytes: retry later");
    Failure::new(reason::CONNECTION_CROWDED, message)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn an_abandoned_conversion_keeps_its_permit() {
        let (budget, (finish, finished)) = (Budget::default(), std::sync::mpsc::channel::<()>());
        assert!(budget.convert(usize::MAX, move || finished.recv()).now_or_never().is_none());
        assert_eq!(budget.parsers.available_permits(), 1);
        drop(finish);
    }

    #[tokio::test]
    async fn compressed_bodies_count_with_their_full_size() {
        use std::io::Write;
        let gzip = |bytes: usize| {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
            encoder.write_all(&vec![7; bytes]).unwrap();
            encoder.finish().unwrap()
        };
        let budget = Budget::default();
        let read = async |name: &'static str, body: Vec<u8>| {
            let headers = HeaderMap::from_iter([(name.parse().unwrap(), "gzip".parse().unwrap())]);
            let read = budget.read(&headers, body.into()).await.map_err(|failure| failure.http.as_u16())?;
            Ok::<_, u16>((read.0.len(), BUDGET_BYTES - budget.bytes.available_permits()))
        };
        let max = limit::MESSAGE_BYTES_MAX;
        assert_eq!(read("content-encoding", gzip(100)).await, Ok((100, 0)));
        assert_eq!(read("content-encoding", gzip(max)).await, Ok((max, max)));
        assert_eq!(read("content-encoding", gzip(max + 1)).await, Err(413));
        assert_eq!(read("content-encoding", gzip(100)[..15].to_vec()).await, Err(400));
        let stream = |bytes: usize| {
            let mut body = Vec::new();
            for (flags, message) in [(1, gzip(bytes)), (0, vec![7; 3]), (1, gzip(bytes))] {
                crate::envelope::envelop(&mut body, flags, &message);
            }
            body
        };
        assert_eq!(read("connect-content-encoding", stream(10)).await, Ok((38, 0)));
        assert_eq!(read("connect-content-encoding", stream(max / 2)).await, Err(413));
    }

    #[tokio::test]
    async fn large_bodies_share_a_budget_that_small_ones_do_not_need() {
        let (budget, headers) = (Budget::default(), HeaderMap::new());
        let read = |bytes: usize| budget.read(&headers, Body::from(vec![0; bytes]));
        let mut charges = Vec::new();
        for _ in 0..BUDGET_BYTES / limit::MESSAGE_BYTES_MAX {
            charges.push(read(limit::MESSAGE_BYTES_MAX).await.unwrap().1);
        }
        assert_eq!(read(SMALL_BYTES_MAX + 1).await.unwrap_err().http, StatusCode::TOO_MANY_REQUESTS);
        assert!(read(SMALL_BYTES_MAX).await.is_ok());
        charges.clear();
        assert!(read(SMALL_BYTES_MAX + 1).await.is_ok());
        assert_eq!(read(limit::MESSAGE_BYTES_MAX + 1).await.unwrap_err().http, StatusCode::PAYLOAD_TOO_LARGE);
    }
}
