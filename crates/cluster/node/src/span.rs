//! The spans of distributed traces. The server converts finished spans to OpenTelemetry's and exports them.
//!
//! Until [`install`] is called, opening a span reads one static and does nothing else. A span that is not sampled
//! allocates nothing. Spans name methods, nodes and revisions, and never a tenant, a subject or an object.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::OnceLock;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

static TRACER: OnceLock<Tracer> = OnceLock::new();

tokio::task_local! {
    /// The sampled span that the task is working for.
    static CURRENT: Context;
}

pub struct Tracer {
    /// The share of calls without a `traceparent` that start a trace, from 0 to 1.
    pub sample_ratio: f64,
    /// Receives each finished span. It must not block.
    pub export: Box<dyn Fn(Box<Record>) + Send + Sync>,
}

/// Identifies a sampled span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Context {
    pub trace: [u8; 16],
    pub span: [u8; 8],
}

/// A span's relation to other processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It handles a request, so its parent is in another process.
    Server,
    /// It sends a request.
    Client,
    /// It stays within this process.
    Internal,
}

#[derive(Clone, Copy, Debug)]
pub enum Value {
    /// A fixed text, which cannot hold a caller's data.
    Text(&'static str),
    Number(u64),
}

/// What is known about a sampled span.
#[derive(Debug)]
pub struct Record {
    pub context: Context,
    /// Its parent's id, unless it is the root.
    pub parent: Option<[u8; 8]>,
    pub name: &'static str,
    pub kind: Kind,
    pub start: SystemTime,
    pub attributes: Vec<(&'static str, Value)>,
    pub error: Option<&'static str>,
}

/// An operation in progress. It ends when it is dropped.
pub struct Span(Option<Box<Record>>);

/// Turns tracing on for this process. Only the first call has an effect.
pub fn install(tracer: Tracer) {
    TRACER.get_or_init(|| tracer);
}

impl Span {
    /// Opens the span of a client's call. A valid W3C `traceparent` decides whether it is sampled, and otherwise chance does.
    #[inline]
    pub fn of_call<'a>(name: &'static str, traceparent: impl FnOnce() -> Option<&'a str>) -> Self {
        let Some(tracer) = TRACER.get() else { return Self(None) };
        match traceparent().and_then(parse_traceparent) {
            Some((parent, true)) => Self::open(name, Kind::Server, Some(parent)),
            None if rand::random::<f64>() < tracer.sample_ratio => Self::open(name, Kind::Server, None),
            Some((_, false)) | None => Self(None),
        }
    }

    /// Opens the span of a request from another node.
    pub(crate) fn of_peer(name: &'static str, parent: Context) -> Self {
        TRACER.get().map_or(Self(None), |_| Self::open(name, Kind::Server, Some(parent)))
    }

    /// Opens a child of the span that this task is [polled within](Self::within), if there is one.
    pub(crate) fn child(name: &'static str, kind: Kind) -> Self {
        let parent = if TRACER.get().is_some() { CURRENT.try_with(|current| *current).ok() } else { None };
        parent.map_or(Self(None), |parent| Self::open(name, kind, Some(parent)))
    }

    fn open(name: &'static str, kind: Kind, parent: Option<Context>) -> Self {
        let context = Context { trace: parent.map_or_else(rand::random, |parent| parent.trace), span: rand::random() };
        let parent = parent.map(|parent| parent.span);
        let start = SystemTime::now();
        Self(Some(Box::new(Record { context, parent, name, kind, start, attributes: Vec::new(), error: None })))
    }

    /// Returns the span's identity, if it is sampled.
    #[inline]
    pub fn context(&self) -> Option<Context> {
        self.0.as_ref().map(|record| record.context)
    }

    pub fn set(&mut self, key: &'static str, value: Value) {
        if let Some(record) = &mut self.0 {
            record.attributes.push((key, value));
        }
    }

    pub fn fail(&mut self, why: &'static str) {
        if let Some(record) = &mut self.0 {
            record.error = Some(why);
        }
    }

    /// Runs `work` so that the spans that it opens are children of this one.
    pub fn within<F: Future>(&self, mut work: Pin<&mut F>) -> impl Future<Output = F::Output> {
        let context = self.context();
        poll_fn(move |task| match context {
            None => work.as_mut().poll(task),
            Some(context) => CURRENT.sync_scope(context, || work.as_mut().poll(task)),
        })
    }
}

impl Drop for Span {
    #[inline]
    fn drop(&mut self) {
        if let Some(record) = self.0.take()
            && let Some(tracer) = TRACER.get()
        {
            (tracer.export)(record);
        }
    }
}

/// Returns the caller's span and whether it is sampled. W3C Trace Context requires an invalid header to be ignored.
fn parse_traceparent(header: &str) -> Option<(Context, bool)> {
    let mut fields = header.split('-');
    let mut field = |digits: usize| {
        let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        let text = fields.next().filter(|text| text.len() == digits && text.bytes().all(is_digit))?;
        u128::from_str_radix(text, 16).ok()
    };
    let version = field(2)?;
    let trace = field(32)?;
    let span = u64::try_from(field(16)?).ok()?;
    let flags = field(2)?;
    // Later versions may append fields.
    let is_valid = version != 0xff && (version != 0 || fields.next().is_none()) && trace != 0 && span != 0;
    is_valid.then(|| (Context { trace: trace.to_be_bytes(), span: span.to_be_bytes() }, flags & 1 == 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_traceparent_is_followed() {
        let (trace, span) = ("ab".repeat(16), "0c".repeat(8));
        for (header, sampled) in [
            (format!("00-{trace}-{span}-01"), Some(true)),
            (format!("00-{trace}-{span}-03"), Some(true)),
            (format!("00-{trace}-{span}-02"), Some(false)),
            (format!("01-{trace}-{span}-01-more"), Some(true)),
            (format!("00-{trace}-{span}-01-more"), None),
            (format!("ff-{trace}-{span}-01"), None),
            (format!("00-{}-{span}-01", trace.to_uppercase()), None),
            (format!("00-{}-{span}-01", "0".repeat(32)), None),
            (format!("00-{trace}-{}-01", "0".repeat(16)), None),
            (format!("00-{trace}-{span}-+1"), None),
            (format!("00-{trace}-{span}"), None),
            (String::new(), None),
        ] {
            let expected = sampled.map(|sampled| (Context { trace: [0xab; 16], span: [0x0c; 8] }, sampled));
            assert_eq!(parse_traceparent(&header), expected, "{header}");
        }
    }
}
