//! The rows in which both the command line and the console export access reviews and access requests.
//!
//! Scripts read columns by position, so a new one goes at the end.

use std::time::Duration;

use portcullis_wire::{self as wire, v1};

/// The columns of [`review_cells`].
pub const REVIEW_HEADER: [&str; 15] = [
    "review",
    "grant",
    "subject",
    "role",
    "scope",
    "granted at",
    "granted by",
    "reason",
    "end",
    "state",
    "decision",
    "decided by",
    "decided at",
    "comment",
    "revoked undecided",
];

/// The columns of [`request_cells`].
pub const REQUEST_HEADER: [&str; 23] = [
    "id",
    "beneficiary",
    "role",
    "scope",
    "state",
    "expires",
    "duration",
    "max total",
    "ticket",
    "permissions",
    "requester",
    "renews",
    "digest",
    "entitlement",
    "reason",
    "requested at",
    "closed at",
    "approved by",
    "approved at",
    "denied by",
    "denied at",
    "use reviewed by",
    "use reviewed at",
];

/// The columns of [`decision_cells`].
pub const DECISION_HEADER: [&str; 12] = [
    "time",
    "subject",
    "permission",
    "resource",
    "decision",
    "access",
    "grants",
    "purpose",
    "caller",
    "as",
    "node",
    "as of",
];

pub fn decision_cells(logged: &v1::LoggedDecision) -> [String; DECISION_HEADER.len()] {
    let decision = logged.decision().as_str_name().trim_start_matches("DECISION_").to_lowercase();
    [
        time_text(logged.time.as_ref()),
        logged.subject.clone(),
        logged.permission.clone(),
        logged.resource.clone(),
        if logged.locked { format!("{decision} (locked)") } else { decision },
        logged.access.clone(),
        logged.grants.join(" "),
        logged.purpose.clone(),
        logged.caller.clone(),
        logged.on_behalf_of.clone(),
        logged.node.to_string(),
        time_text(logged.as_of.as_ref()),
    ]
}

/// Describes a gap in the decision log, such as `node 2 from … until …: the node was killed (interrupted)`.
pub fn gap_text(gap: &v1::DecisionGap) -> String {
    let nodes = if gap.node == 0 { "all nodes".to_owned() } else { format!("node {}", gap.node) };
    let dropped = if gap.dropped == 0 { String::new() } else { format!(" {}", gap.dropped) };
    format!(
        "{nodes}{} ({}{dropped}): {}",
        period_text(gap.since.as_ref(), gap.until.as_ref()),
        gap.cause,
        gap.description
    )
}

/// The caveat of every answer about a grant.
pub const ONE_OF_SEVERAL: &str =
    "if another grant or a relationship gives the same access, a check may not name this grant";

/// Describes what the nodes recorded, in one line if they all had the same rules.
pub fn recording_text(all: &[v1::RecordingRules]) -> Vec<String> {
    let recorded = |rules: &str| match rules {
        "elevated" => "only allows through requested or emergency access, and denials by locks".to_owned(),
        "*" => "every check".to_owned(),
        rules => format!("allows through requested or emergency access, denials by locks, and what `{rules}` selects"),
    };
    match all {
        [first, rest @ ..] if rest.iter().all(|other| other.rules == first.rules) => {
            vec![format!("the nodes recorded {}", recorded(&first.rules))]
        }
        _ => all
            .iter()
            .map(|it| {
                format!(
                    "node {}{} recorded {}",
                    it.node,
                    period_text(it.since.as_ref(), it.until.as_ref()),
                    recorded(&it.rules)
                )
            })
            .collect(),
    }
}

fn period_text(since: Option<&wire::Timestamp>, until: Option<&wire::Timestamp>) -> String {
    let ends = [("from", since), ("until", until)].into_iter().filter(|(_, time)| time.is_some());
    ends.flat_map(|(word, time)| [" ".to_owned(), word.to_owned(), " ".to_owned(), time_text(time)]).collect()
}

pub fn review_cells(review: &v1::AccessReview, item: &v1::ReviewedGrant) -> [String; REVIEW_HEADER.len()] {
    let grant = item.grant.clone().unwrap_or_default();
    let state = grant.state().as_str_name().trim_start_matches("STATE_").to_lowercase();
    let decision = match item.decision() {
        v1::Fate::Keep => "keep",
        v1::Fate::Revoke => "revoke",
        v1::Fate::Unspecified => "",
    };
    [
        review.id.clone(),
        grant.id,
        grant.subject,
        grant.role,
        grant.scope,
        time_text(grant.granted_at.as_ref()),
        caller_text(grant.granted_by.as_ref()),
        grant.reason,
        time_text(grant.ended_at.or(grant.end).as_ref()),
        state,
        decision.to_owned(),
        caller_text(item.decided_by.as_ref()),
        time_text(item.decided_at.as_ref()),
        item.reason.clone(),
        if is_revoked_undecided(review, item) { "yes" } else { "no" }.to_owned(),
    ]
}

/// Returns whether the review's completion revoked the grant, because no reviewer had decided on it.
///
/// An undecided grant may instead have ended earlier, or have been spared as the last administrator's.
pub fn is_revoked_undecided(review: &v1::AccessReview, item: &v1::ReviewedGrant) -> bool {
    // Revisions cannot be compared once the tenant has moved. The reason, unless it was erased, distinguishes reviews that
    // completed at the same time.
    let ended_with_review = |grant: &v1::Grant| {
        grant.state() == v1::grant::State::Revoked
            && grant.ended_at == review.closed_at
            && grant.revoked_by == review.closed_by
            && grant.revoke_reason.rsplit_once(" access review ").is_none_or(|(_, id)| id == review.id)
    };
    may_have_revoked_undecided(review)
        && item.decision() == v1::Fate::Unspecified
        && item.grant.as_ref().is_some_and(ended_with_review)
}

/// Returns whether [`is_revoked_undecided`] can hold for any grant of the review.
pub fn may_have_revoked_undecided(review: &v1::AccessReview) -> bool {
    review.state() == v1::access_review::State::Completed
        && review.unanswered() == v1::Fate::Revoke
        && review.certified.saturating_add(review.revoked) < review.grants
}

pub fn request_cells(status: &v1::ApprovalStatus) -> [String; REQUEST_HEADER.len()] {
    let request = status.request.clone().unwrap_or_default();
    let state = approval_state_text(&request, status.obstacle.as_ref());
    let [approved_by, approved_at] = reviewer_cells(decisions(&request, v1::Verdict::Approve));
    let [denied_by, denied_at] = reviewer_cells(decisions(&request, v1::Verdict::Deny));
    let [use_reviewed_by, use_reviewed_at] = reviewer_cells(request.reviews.iter().filter(|_| is_emergency(&request)));
    let cells = [
        request.id,
        request.beneficiary,
        request.role,
        request.scope,
        state,
        time_text(request.expires.as_ref()),
        request.duration.as_ref().map_or_default(duration_text),
        request.max_total.as_ref().map_or_default(duration_text),
        request.ticket,
        request.role_permissions.join(" "),
        actor_text(request.requested_by.as_ref()),
        request.renews,
        status.permissions_digest.clone(),
        request.entitlement,
        request.reason,
        time_text(request.requested_at.as_ref()),
        time_text(request.closed_at.as_ref()),
        approved_by,
        approved_at,
        denied_by,
        denied_at,
        use_reviewed_by,
        use_reviewed_at,
    ];
    cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
}

/// Returns the reviews with this verdict. Emergency access has none, because its reviewers saw it only after its use.
pub fn decisions(request: &v1::AccessRequest, verdict: v1::Verdict) -> impl Iterator<Item = &v1::Review> {
    request.reviews.iter().filter(move |review| review.verdict() == verdict && !is_emergency(request))
}

pub fn is_emergency(request: &v1::AccessRequest) -> bool {
    request.r#use() != v1::access_request::Use::Unspecified
}

pub fn approval_state_text(request: &v1::AccessRequest, obstacle: Option<&v1::Objection>) -> String {
    match obstacle {
        Some(obstacle) if request.state() == v1::access_request::State::Pending => {
            format!("PENDING, cannot be approved ({})", obstacle.reason)
        }
        _ => request_state_text(request),
    }
}

pub fn request_state_text(request: &v1::AccessRequest) -> String {
    use v1::access_request::{State, Use};
    let state = match request.state() {
        State::Unspecified => "UNKNOWN",
        State::Pending => "PENDING",
        State::Approved => "APPROVED",
        State::Denied => "DENIED",
        State::Expired => "EXPIRED",
        State::Withdrawn => "WITHDRAWN",
        State::Cancelled => "CANCELLED",
    };
    let found = match request.r#use() {
        Use::Unspecified => "",
        Use::ToReview => ", use to be reviewed",
        Use::Right => ", use approved",
        Use::Wrong => ", use rejected",
    };
    format!("{state}{found}")
}

/// Formats an actor, with the caller that impersonated it, if any.
pub fn actor_text(actor: Option<&v1::Actor>) -> String {
    match actor {
        Some(actor) if actor.on_behalf_of.is_empty() => actor.caller.clone(),
        Some(actor) => format!("{} (impersonated by {})", actor.on_behalf_of, actor.caller),
        None => String::new(),
    }
}

/// Formats a caller, with the subject that it acted for, if any.
pub fn caller_text(actor: Option<&v1::Actor>) -> String {
    match actor {
        Some(actor) if actor.on_behalf_of.is_empty() => actor.caller.clone(),
        Some(actor) => format!("{} for {}", actor.caller, actor.on_behalf_of),
        None => String::new(),
    }
}

/// Formats a time as RFC 3339.
pub fn time_text(time: Option<&wire::Timestamp>) -> String {
    time.and_then(|time| wire::timestamp("time", time).ok()).map_or_default(|time| time.to_string())
}

pub fn duration_text(duration: &wire::Duration) -> String {
    match Duration::try_from(*duration) {
        Ok(duration) => humantime::format_duration(duration).to_string(),
        Err(_) => format!("{} s", duration.seconds),
    }
}

/// Returns the reviewers and the times of their reviews, in the same order.
fn reviewer_cells<'a>(reviews: impl Iterator<Item = &'a v1::Review>) -> [String; 2] {
    let (by, at): (Vec<_>, Vec<_>) =
        reviews.map(|review| (actor_text(review.by.as_ref()), time_text(review.at.as_ref()))).unzip();
    [by.join("; "), at.join("; ")]
}
