//! `portcullis.v1.Reports`.
//!
//! A report is assembled from ordinary reads of one revision, each authorized as the caller. It is computed once its stream is
//! polled, so that a long report does not look like a node that fails to respond.

pub(crate) mod access;
mod orphans;
mod snapshot;
pub(crate) mod token_groups;
mod unused;

use futures::stream::{self, StreamExt, TryStreamExt};
use portcullis_model::TenantId;
use portcullis_wire::v1::report_access_request::About;
use portcullis_wire::{self as wire, v1};

use crate::call::freshness;
use crate::{CallContext, Error, Freshness, Guarded, Request, Service, Stream, error, size};
use snapshot::TenantSnapshot;

impl Service {
    pub async fn report_unused(
        &self,
        request: Request<v1::ReportUnusedRequest>,
    ) -> Result<Stream<v1::ReportFindingsResponse>, Error> {
        let v1::ReportUnusedRequest { period, .. } = request.message.clone();
        let then = TenantSnapshot::pin(self, request, None).await?;
        let period = period.ok_or_else(|| error::invalid("period", "a value is required"))?;
        let since = self.node.wall().reading.minus_ms(wire::duration_ms("period", &period)?.get());
        let caller = then.call.context();
        let findings = async move {
            if then.tenant == TenantId::system() {
                unused::keys(&then, since).await
            } else {
                unused::records(&then, since).await
            }
        };
        Ok(in_parts(&caller, findings, |findings| v1::ReportFindingsResponse { findings }))
    }

    pub async fn report_orphans(
        &self,
        request: Request<v1::ReportOrphansRequest>,
    ) -> Result<Stream<v1::ReportFindingsResponse>, Error> {
        let v1::ReportOrphansRequest { consistency, .. } = request.message.clone();
        let is_past = freshness(consistency.as_ref())
            .is_ok_and(|it| matches!(it, Freshness::Exactly(_) | Freshness::ExactlyAt(_)));
        let then = TenantSnapshot::pin(self, request, consistency).await?;
        let caller = then.call.context();
        Ok(in_parts(&caller, async move { orphans::find(&then, is_past).await }, |findings| {
            v1::ReportFindingsResponse { findings }
        }))
    }

    pub async fn report_access(
        &self,
        request: Request<v1::ReportAccessRequest>,
    ) -> Result<Stream<Guarded<v1::ReportAccessResponse>>, Error> {
        if request.message.include_held_back {
            // It is no decision, so there is nothing to revalidate.
            return Ok(self.report_held_access(request).await?.map_ok(|part| Guarded::new(part, || true)).boxed());
        }
        let v1::ReportAccessRequest { consistency, about, .. } = request.message.clone();
        let then = TenantSnapshot::pin(self, request, consistency).await?;
        match about {
            Some(About::Subject(subject)) => access::of_subject(then, wire::field("subject", &subject)?).await,
            Some(About::Resource(resource)) => access::to_resource(then, wire::field("resource", &resource)?).await,
            None => Err(error::invalid("about", "a value is required: specify a subject or a resource")),
        }
    }
}

pub(crate) fn in_parts<T: wire::Message + 'static, R: Send + 'static>(
    caller: &CallContext,
    items: impl Future<Output = Result<Vec<T>, Error>> + Send + 'static,
    response: fn(Vec<T>) -> R,
) -> Stream<R> {
    let parts = move |items: Vec<T>| stream::iter(size::split(items)).map(move |part| Ok(response(part)));
    caller.while_admitted(stream::once(items).map_ok(parts).try_flatten().boxed())
}

fn finding(kind: &str, id: &str, problem: impl Into<String>) -> v1::ReportFinding {
    v1::ReportFinding { kind: kind.to_owned(), id: id.to_owned(), last_used_at: None, problem: problem.into() }
}
