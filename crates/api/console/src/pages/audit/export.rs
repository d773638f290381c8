//! Downloads a verifiable export of the audit log.

use axum::body::Bytes;
use futures::channel::mpsc;
use futures::{FutureExt, SinkExt, StreamExt, TryStreamExt, stream};
use maud::{Html, html};
use portcullis_service::audit_export::{self, Io, Pending};
use portcullis_service::{Code, Error, Request, Service, Stream};
use portcullis_wire::v1;

use super::{failed, head, page};
use crate::pages::download::{self, DEADLINE, unguarded};
use crate::pages::parameters::number;
use crate::{Context, Outcome, Page, ui};

/// The size at which a chunk is sent.
const CHUNK_BYTES: usize = 64 * 1_024;

/// Makes the calls of an export as the user, and sends its lines in chunks.
struct ToBrowser {
    service: Service,
    caller: Request<()>,
    chunk: Vec<u8>,
    chunks: mpsc::Sender<Result<Bytes, Error>>,
}

pub(super) async fn show(cx: &Context) -> Outcome {
    let head = match head(cx).await {
        Ok(head) => head,
        Err(error) if error.details().code == Code::PermissionDenied && cx.may("audit") => {
            return Ok(of_tenant(cx).into());
        }
        Err(error) => return failed(cx, &Html::default(), error),
    };
    let export = html! {
        p { "The export covers all tenants. Anyone with the public key can verify it offline:" }
        pre.code.wrapped { "portcullis audit verify audit.jsonl --key '" (head.public_key) "'" }
        (form(cx))
        p.muted.small { "With summaries only, that command says that the export omits the records. It still verifies every summary." }
    };
    let signed = html! {
        p { "Keep this head and the key outside the cluster, to prove later that the first " (head.tree_size) " records have not changed." }
        pre.code.wrapped { (head.checkpoint) }
    };
    Ok(page(cx, &html! { (ui::card("Verifiable export", &export)) (ui::card("Signed head", &signed)) }).into())
}

fn form(cx: &Context) -> Html {
    let contents = [("", "Summaries"), ("yes", "With values before and after")];
    let fields = html! {
        (ui::field("First record", "from", cx.param("from")).placeholder("0"))
        (ui::field("Stop before", "to", cx.param("to")).placeholder("the end"))
        (ui::field("Contents", "records", cx.param("records")).options(&contents))
        button.primary { "Download" }
    };
    ui::search(cx, "/ui/audit/export.jsonl", &fields)
}

/// Returns the page for an auditor of one tenant.
fn of_tenant(cx: &Context) -> Page {
    let body = html! {
        p { "The file has every record of this tenant. To export fewer, filter them on the Records tab." }
        a.button.primary href=(cx.url("/ui/audit/records.csv", &[])) download { "Download CSV" }
        p.muted { (ui::prose("An export that can be verified offline covers all tenants, so it needs the right `audit` over the tenant `system`")) }
    };
    page(cx, &ui::card("Export", &body))
}

pub(super) async fn download(cx: &Context) -> Outcome {
    let range = (number(cx, "from")?.unwrap_or_default(), number(cx, "to")?);
    let size = head(cx).await?.tree_size;
    if range.0 > size || range.1 > Some(size) {
        let field = if range.0 > size { "First record" } else { "Stop before" };
        let problem = format!("the log has {size} records, numbered from 0: give a lower number as “{field}”");
        return failed(cx, &form(cx), Error::without_reason(Code::InvalidArgument, problem));
    }
    let with_records = !cx.param("records").is_empty();
    let (chunks, received) = mpsc::channel(1);
    let mut io =
        ToBrowser { service: cx.service.clone(), caller: cx.request_within((), DEADLINE), chunk: Vec::new(), chunks };
    let work = async move {
        let written = audit_export::write::<Error>(&mut io, range, with_records).await;
        // Sending fails only if the browser has gone.
        let _ = io.chunks.send(written.map(|_| Bytes::from(io.chunk))).await;
        None::<Result<Bytes, Error>>
    };
    // The response drives the work, so it stops with the download.
    let work = work.boxed().into_stream().filter_map(std::future::ready);
    let mut chunks = stream::select(received, work).map_ok(unguarded).boxed();
    let first = chunks.try_next().await?;
    Ok(download::reply("audit.jsonl", "application/jsonl", stream::iter(first).map(Ok).chain(chunks).boxed()))
}

impl ToBrowser {
    fn request<T>(&self, message: T) -> Request<T> {
        Request { headers: self.caller.headers.clone(), connection: self.caller.connection.clone(), message }
    }
}

impl Io<Error> for ToBrowser {
    fn get_tree_head(&self) -> Pending<'_, v1::GetTreeHeadResponse, Error> {
        self.service.get_tree_head(self.request(v1::GetTreeHeadRequest::default())).boxed()
    }

    fn read_leaves(&self, request: v1::ReadLeavesRequest) -> Pending<'_, Stream<v1::ReadLeavesResponse>, Error> {
        self.service.read_leaves(self.request(request)).boxed()
    }

    fn read_records(&self, request: v1::ReadRecordsRequest) -> Pending<'_, Stream<v1::ReadRecordsResponse>, Error> {
        self.service.read_records(self.request(request)).boxed()
    }

    fn prove_inclusion(&self, request: v1::ProveInclusionRequest) -> Pending<'_, v1::ProveInclusionResponse, Error> {
        self.service.prove_inclusion(self.request(request)).boxed()
    }

    fn write(&mut self, line: Vec<u8>) -> Pending<'_, (), Error> {
        self.chunk.extend(line);
        Box::pin(async move {
            if self.chunk.len() < CHUNK_BYTES {
                return Ok(());
            }
            let sent = self.chunks.send(Ok(Bytes::from(std::mem::take(&mut self.chunk)))).await;
            sent.map_err(|_| Error::without_reason(Code::Unavailable, "the download was cancelled"))
        })
    }
}
