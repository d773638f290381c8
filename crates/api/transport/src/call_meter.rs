//! The rate, errors and latency of client calls, by method.
//!
//! Every check passes through here, so the recorder is bypassed: it would look up labels and queue a sample for each
//! call. The methods are instead fixed at startup. A call finds its own in an immutable table, and adds to three atomics.

use std::fmt::Write;
use std::pin::Pin;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use foldhash::HashMap;
use http::HeaderMap;
use portcullis_node::span::{Span, Value};
use portcullis_wire::{MethodName, rpc};
use tonic::Code;

const REQUESTS: &str = "portcullis_rpc_requests_total";
const DURATION: &str = "portcullis_rpc_duration_seconds";

/// The upper bounds of the latency buckets: from a check in memory to a call that runs into its deadline.
const BOUNDS_US: [u32; 17] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    5_000_000, 10_000_000,
];

/// The names of the gRPC status codes, by number.
const CODES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

static METHODS: OnceLock<Methods> = OnceLock::new();

struct Methods {
    by_path: HashMap<String, Method>,
    /// Counts every other path, so that callers cannot create labels.
    unknown: Method,
}

struct Method {
    /// `service/method`.
    name: String,
    streams: bool,
    codes: [AtomicU64; CODES.len()],
    /// Not cumulative. The last one has no bound.
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

/// Starts to measure and trace calls. Only the first call has an effect.
pub fn meter_calls(methods: Vec<MethodName>) {
    METHODS.get_or_init(|| Methods::new(methods));
}

/// Renders the metrics of the methods that have been called, in the Prometheus text format.
pub fn render_calls() -> String {
    METHODS.get().map_or_default(Methods::render)
}

/// A call that is counted and traced when it ends. If it is dropped before that, it counts as cancelled.
#[derive(Default)]
pub struct MeasuredCall(Option<Running>);

struct Running {
    method: &'static Method,
    span: Span,
    begun: Instant,
    code: Code,
}

impl MeasuredCall {
    /// Begins a call of the method at `path`, which is `/SERVICE/METHOD`.
    pub fn begin(path: &str, headers: &HeaderMap) -> Self {
        Self(METHODS.get().map(|methods| {
            let method = methods.find(path);
            let span = Span::of_call(&method.name, || headers.get("traceparent")?.to_str().ok());
            Running { method, span, begun: Instant::now(), code: Code::Cancelled }
        }))
    }

    /// Runs the call, and ends it with the status that `code` reads from the result.
    pub async fn run<F: Future>(mut self, work: Pin<&mut F>, code: fn(&F::Output) -> Code) -> F::Output {
        let Some(running) = &mut self.0 else { return work.await };
        let output = running.span.within(work).await;
        running.code = code(&output);
        output
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The replica that answers a redirected call counts it.
        if portcullis_call::routing::requested().is_some() {
            return;
        }
        self.method.record(self.code, self.begun.elapsed());
        if self.span.context().is_some() {
            describe(&mut self.span, &self.method.name, self.code);
        }
    }
}

impl Methods {
    fn new(methods: Vec<MethodName>) -> Self {
        let by_path = methods.into_iter().map(|MethodName { service, method, streams }| {
            (format!("/{service}/{method}"), Method::new(format!("{service}/{method}"), streams))
        });
        Self { by_path: by_path.collect(), unknown: Method::new("unknown/unknown".to_owned(), false) }
    }

    fn find(&self, path: &str) -> &Method {
        self.by_path.get(rpc::method_path(path)).unwrap_or(&self.unknown)
    }

    fn render(&self) -> String {
        let mut methods: Vec<&Method> = self.by_path.values().chain([&self.unknown]).collect();
        methods.sort_by(|a, b| a.name.cmp(&b.name));
        let mut requests = format!("# TYPE {REQUESTS} counter\n");
        let mut durations = format!("# TYPE {DURATION} histogram\n");
        for method in methods {
            method.render(&mut requests, &mut durations).expect("INVARIANT: writing to a string never fails");
        }
        requests + &durations
    }
}

impl Method {
    fn new(name: String, streams: bool) -> Self {
        Self { name, streams, codes: <_>::default(), buckets: <_>::default(), sum_us: AtomicU64::new(0) }
    }

    fn record(&self, code: Code, took: Duration) {
        let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_US.iter().take_while(|bound| u64::from(**bound) < took_us).count();
        self.codes[code as usize].fetch_add(1, Ordering::Relaxed);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(took_us, Ordering::Relaxed);
    }

    fn render(&self, requests: &mut String, durations: &mut String) -> std::fmt::Result {
        let buckets = self.buckets.each_ref().map(|bucket| bucket.load(Ordering::Relaxed));
        let count: u64 = buckets.iter().sum();
        if count == 0 {
            return Ok(());
        }
        let (service, method) = self.name.rsplit_once('/').unwrap_or_default();
        let kind = if self.streams { "stream" } else { "unary" };
        let labels = format!("service=\"{service}\",method=\"{method}\",type=\"{kind}\"");
        for (code, calls) in CODES.iter().zip(&self.codes) {
            let calls = calls.load(Ordering::Relaxed);
            if calls > 0 {
                writeln!(requests, "{REQUESTS}{{{labels},code=\"{code}\"}} {calls}")?;
            }
        }
        let mut below = 0;
        for (bound, calls) in BOUNDS_US.into_iter().zip(buckets) {
            below += calls;
            writeln!(durations, "{DURATION}_bucket{{{labels},le=\"{}\"}} {below}", f64::from(bound) / 1e6)?;
        }
        writeln!(durations, "{DURATION}_bucket{{{labels},le=\"+Inf\"}} {count}")?;
        let sum = Duration::from_micros(self.sum_us.load(Ordering::Relaxed));
        writeln!(durations, "{DURATION}_sum{{{labels}}} {}", sum.as_secs_f64())?;
        writeln!(durations, "{DURATION}_count{{{labels}}} {count}")
    }
}

/// Adds a call's outcome to its span. Only a failure of the server marks the span as failed.
fn describe(span: &mut Span, name: &'static str, code: Code) {
    let (service, method) = name.rsplit_once('/').unwrap_or_default();
    span.set("rpc.system", Value::Text("grpc"));
    span.set("rpc.service", Value::Text(service));
    span.set("rpc.method", Value::Text(method));
    span.set("rpc.grpc.status_code", Value::Number(code as u64));
    let failures =
        [Code::Unknown, Code::DeadlineExceeded, Code::Unimplemented, Code::Internal, Code::Unavailable, Code::DataLoss];
    if failures.contains(&code) {
        span.fail(CODES[code as usize]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_counted_by_code_and_latency_under_fixed_labels() {
        let name = |method: &str| MethodName { service: "a.B".to_owned(), method: method.to_owned(), streams: false };
        let methods = Methods::new(vec![name("Used"), name("Unused")]);
        for (path, code, took_us) in [
            ("/a.B/Used", Code::Ok, 50),
            ("/a.B/Used.strict", Code::Ok, 51),
            ("/a.B/Used", Code::Unauthenticated, 60_000_000),
            ("/a.B/Invented", Code::Unimplemented, 1),
        ] {
            methods.find(path).record(code, Duration::from_micros(took_us));
        }
        let text = methods.render().replace("service=\"a.B\",method=\"Used\",type=\"unary\"", "USED");
        for line in [
            "_total{USED,code=\"OK\"} 2\n",
            "_total{USED,code=\"UNAUTHENTICATED\"} 1\n",
            "_bucket{USED,le=\"0.00005\"} 1\n",
            "_bucket{USED,le=\"0.0001\"} 2\n",
            "_bucket{USED,le=\"10\"} 2\n",
            "_bucket{USED,le=\"+Inf\"} 3\n",
            "_sum{USED} 60.000101\n",
            "_count{USED} 3\n",
            "{service=\"unknown\",method=\"unknown\",type=\"unary\",code=\"UNIMPLEMENTED\"} 1\n",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
        assert!(!text.contains("Unused") && !text.contains("Invented"), "{text}");
    }
}
