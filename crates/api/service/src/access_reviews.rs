//! `portcullis.v1.AccessReviews`.

pub(crate) mod sheet;

use std::collections::BTreeSet;

use portcullis_machine::elevation::access_review::{CreateReview, DecideReview, Due, EndReview, ReviewEnd};
use portcullis_machine::{Operation, PLACEHOLDER_ID};
use portcullis_model::{AccessReview, AccessReviewId, GrantId, ReviewOutcome, TenantId, limit};
use portcullis_node::{Node, Written};
use portcullis_wire::v1::create_access_review_request::Until;
use portcullis_wire::{self as wire, FieldError, v1};

use crate::call::{Call, CallContext, position};
use crate::{Error, Request, Service, error, grants, paging, reason};

impl Service {
    pub async fn create_access_review(
        &self,
        request: Request<v1::CreateAccessReviewRequest>,
    ) -> Result<v1::CreateAccessReviewResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let step = Box::new(create(&call.message)?);
        let command = step.proposal().generating_id(call.message.id.is_empty());
        let (review, position) =
            decided(&self.node, &call.write(tenant, call.message.options.as_ref(), command).await?);
        Ok(v1::CreateAccessReviewResponse { review, position })
    }

    pub async fn get_access_review(
        &self,
        request: Request<v1::GetAccessReviewRequest>,
    ) -> Result<v1::GetAccessReviewResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant)?;
        let id: AccessReviewId = wire::field("id", &message.id)?;
        let list = paging::list("reviewed-grants", &[tenant.as_str(), id.as_str()]);
        let (max, after) = paging::parse(&list, message.page_size, &message.page_token)?;
        let source = call.source(&tenant, message.consistency.as_ref()).await?;
        let read = call.node.reads().access_review(&source, &tenant, &id)?;
        let review = read.found.ok_or_else(|| missing(&id))?;
        let page = call.node.reads().reviewed_grants(&source, &tenant, &id, after.as_deref(), max)?;
        let (items, grants): (Vec<_>, Vec<_>) = page.items.into_iter().unzip();
        let grants = grants::shown(&call, &source, &tenant, &grants).await?;
        Ok(v1::GetAccessReviewResponse {
            review: Some(wire::wire_access_review(&review)),
            grants: items.iter().zip(grants).map(|(item, grant)| wire::wire_reviewed_grant(item, grant)).collect(),
            next_page_token: paging::token(&list, page.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }

    pub async fn list_access_reviews(
        &self,
        request: Request<v1::ListAccessReviewsRequest>,
    ) -> Result<v1::ListAccessReviewsResponse, Error> {
        let call = Call::new(self, request).await?;
        let message = &call.message;
        let tenant = wire::tenant(&message.tenant)?;
        let state = wire::wanted_review_state(message.state)?;
        let list =
            paging::list("access-reviews", &[tenant.as_str(), &format!("{} {}", message.state, message.to_review)]);
        let (max, after) = paging::parse(&list, message.page_size, &message.page_token)?;
        let source = call.source(&tenant, message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let is_selected = |review: &AccessReview| {
            state.is_none_or(|state| wire::wire_access_review(review).state() == state)
                // A review that cannot be examined stays listed, and reading it reports the error.
                && (!message.to_review || sheet::has_work(&call, &source, &tenant, review).unwrap_or(true))
        };
        let open_only = message.to_review || state == Some(v1::access_review::State::Open);
        let read =
            call.node.reads().access_reviews(&source, &tenant, open_only, &is_selected, after.as_deref(), max)?;
        Ok(v1::ListAccessReviewsResponse {
            reviews: read.found.items.iter().map(wire::wire_access_review).collect(),
            next_page_token: paging::token(&list, read.found.next.as_deref()),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }

    pub async fn decide_access_review(
        &self,
        request: Request<v1::DecideAccessReviewRequest>,
    ) -> Result<v1::DecideAccessReviewResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let decision = decide(&call.message)?;
        let (review, position) =
            decided(&self.node, &call.write(tenant, call.message.options.as_ref(), decision).await?);
        Ok(v1::DecideAccessReviewResponse { review, position })
    }

    pub async fn complete_access_review(
        &self,
        request: Request<v1::CompleteAccessReviewRequest>,
    ) -> Result<v1::CompleteAccessReviewResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let command = end(&call.message.id, ReviewEnd::Complete)?;
        let (review, position) = ended(&call, &tenant, call.message.options.as_ref(), command).await?;
        Ok(v1::CompleteAccessReviewResponse { review, position })
    }

    pub async fn cancel_access_review(
        &self,
        request: Request<v1::CancelAccessReviewRequest>,
    ) -> Result<v1::CancelAccessReviewResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let command = end(&call.message.id, ReviewEnd::Cancel)?;
        let (review, position) = ended(&call, &tenant, call.message.options.as_ref(), command).await?;
        Ok(v1::CancelAccessReviewResponse { review, position })
    }
}

fn create(message: &v1::CreateAccessReviewRequest) -> Result<CreateReview, FieldError> {
    let filter = wire::grant_filter(message.filter.as_ref())?;
    if let Some(v1::GrantFilter { session, tag, .. }) = &message.filter
        && !(session.is_empty() && tag.is_empty())
    {
        return Err(FieldError::new(
            "filter",
            "filtering by session or tag is not supported: specify a subject, a role or a scope",
        ));
    }
    if filter.is_everything() != message.all {
        let problem = "either specify a subject, a role or a scope, or set `all`, but not both";
        return Err(FieldError::new("filter", problem));
    }
    let id = if message.id.is_empty() { PLACEHOLDER_ID } else { &message.id };
    Ok(CreateReview {
        id: wire::field("id", id)?,
        filter,
        reviewers: wire::fields("reviewers", &message.reviewers)?,
        due: match &message.until {
            None => return Err(FieldError::new("due", "a value is required: specify a time or a duration")),
            Some(Until::Due(due)) => Due::At(wire::timestamp("due", due)?),
            Some(Until::Duration(duration)) => Due::After(wire::duration_ms("duration", duration)?.get()),
        },
        unanswered: wire::fate("unanswered", message.unanswered)?.unwrap_or(ReviewOutcome::Keep),
    })
}

fn decide(message: &v1::DecideAccessReviewRequest) -> Result<DecideReview, Error> {
    let given = &message.grants;
    if given.is_empty() {
        return Err(error::invalid("grants", "at least one grant id is required"));
    }
    if given.len() > limit::UPDATES_MAX {
        return Err(error::too_many("grant ids", given.len(), limit::UPDATES_MAX));
    }
    let grants: BTreeSet<GrantId> = wire::fields("grants", given)?;
    let fate = wire::fate("decision", message.decision)?;
    let fate = fate.ok_or_else(|| error::invalid("decision", "a value is required: specify keep or revoke"))?;
    Ok(DecideReview { review: wire::field("id", &message.id)?, grants, fate })
}

fn missing(id: &AccessReviewId) -> Error {
    reason::ACCESS_REVIEW_NOT_FOUND.error(format!("access review `{id}` does not exist: see `access-review list`"))
}

fn end(id: &str, how: ReviewEnd) -> Result<EndReview, Error> {
    Ok(EndReview { review: wire::field("id", id)?, how })
}

type Decided = (Option<v1::AccessReview>, Option<v1::Position>);

/// Ends an access review. A caller without `read` learns only its state.
async fn ended(
    call: &CallContext,
    tenant: &TenantId,
    options: Option<&v1::WriteOptions>,
    command: EndReview,
) -> Result<Decided, Error> {
    let (review, position) = decided(&call.node, &call.write(tenant.clone(), options, command).await?);
    let state_only = |v1::AccessReview { id, state, .. }| v1::AccessReview { id, state, ..<_>::default() };
    Ok((if call.may_read(tenant).await { review } else { review.map(state_only) }, position))
}

fn decided(node: &Node, written: &Written<Box<AccessReview>>) -> Decided {
    (Some(wire::wire_access_review(&written.outcome)), Some(position(node, written)))
}
