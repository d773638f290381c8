//! The records of a tenant export as lines of JSON, as `docs/operate/tenants.md` describes them.
//!
//! INVARIANT: the same record always gives the same line, and every name here is part of the released format.

use portcullis_machine::command::{CreateWebhook, WriteAssertions, WriteSchema};
use portcullis_machine::elevation::{ApprovalRules, CallerGroups, RequestGroups, RequestTerms, StrictRequest};
use portcullis_machine::import::{GrantRecord, Record, RecordKind, RequestRecord};
use portcullis_machine::openfga::{Assertion, Model, Store};
use portcullis_model::{
    AccessRequest, AccessReview, AccessReviewState, Actor, ApprovalRule, Deactivation, DurationLimits, Entitlement,
    External, Grant, GrantConstraints, GrantFilter, GrantId, GrantState, Justification, Lock, NarrowingPolicy, Policy,
    Quota, Quotas, Renewal, RequestState, Review, ReviewDecision, ReviewOutcome, ReviewedGrant, Risk, Role, Route,
    RouteSpec, Separation, SeparationKind, Step, Verdict, Verified, Window,
};
use portcullis_wire::openfga;
use serde_json::Value;

use super::json::{Fields, Json, Reader, RecordError, Writer, objects, unknown, variants, write_text};

/// Returns a record's line, without a line ending.
pub(crate) fn to_line(record: &Record) -> String {
    let mut line = String::new();
    Writer::object(&mut line, &|out| {
        out.text("type", record.kind().name());
        match record {
            Record::Schema(schema) => schema.write_fields(out),
            Record::Role(role, elevated_only) => {
                role.write_fields(out);
                out.field("elevated_only", elevated_only);
            }
            Record::Separation(separation) => separation.write_fields(out),
            Record::Entitlement(entitlement, is_strict) => {
                entitlement.write_fields(out);
                out.field("strict", is_strict);
            }
            Record::Lock(lock) => lock.write_fields(out),
            Record::Route(route) => route.spec().write_fields(out),
            Record::Deactivation(deactivation) => deactivation.write_fields(out),
            Record::External(external) => external.write_fields(out),
            Record::Risk(risk) => risk.write_fields(out),
            Record::ScimSettings(settings) => settings.write_fields(out),
            Record::ScimResource(entry) => entry.write_fields(out),
            Record::DeactivationOwner(ownership) => ownership.write_fields(out),
            Record::ScimAlias(alias) => alias.write_fields(out),
            Record::Transmitter(transmitter) => transmitter.write_fields(out),
            Record::Relationship(tuple) => out.field("relationship", &**tuple),
            Record::Grant(record) => record.write_fields(out),
            Record::Request(record) => record.write_fields(out),
            Record::RequestGroups(row) => row.write_fields(out),
            Record::RequestTerms(terms) => terms.write_fields(out),
            Record::ReviewedGrant(item) => item.write_fields(out),
            Record::AccessReview(review) => review.write_fields(out),
            Record::Quotas(quotas) => quotas.iter().for_each(|(quota, max)| out.field(quota.name(), max)),
            Record::Webhook(webhook) => webhook.write_fields(out),
            Record::Store(store) => store.write_fields(out),
            Record::Model(model) => model.write_fields(out),
            Record::Assertions(assertions) => assertions.write_fields(out),
        }
    });
    line
}

pub fn from_line(line: &str) -> Result<Record, RecordError> {
    let mut reader = Reader::new(serde_json::from_str(line).map_err(RecordError::Syntax)?)?;
    let fields = &mut reader;
    let kind: String = fields.field("type")?;
    let record = match kind.parse::<RecordKind>().map_err(|_| RecordError::unknown(&kind, "a type of record"))? {
        RecordKind::Schema => Record::Schema(Fields::read_fields(fields)?),
        RecordKind::Role => Record::Role(boxed(fields)?, fields.field("elevated_only")?),
        RecordKind::Separation => Record::Separation(boxed(fields)?),
        RecordKind::Entitlement => Record::Entitlement(boxed(fields)?, fields.field("strict")?),
        RecordKind::Lock => Record::Lock(boxed(fields)?),
        RecordKind::Route => {
            Record::Route(Route::try_from(RouteSpec::read_fields(fields)?).map_err(RecordError::invalid)?.into())
        }
        RecordKind::Deactivation => Record::Deactivation(boxed(fields)?),
        RecordKind::External => Record::External(boxed(fields)?),
        RecordKind::Risk => Record::Risk(boxed(fields)?),
        RecordKind::ScimSettings => super::idp::scim_settings(fields)?,
        RecordKind::ScimResource => Record::ScimResource(boxed(fields)?),
        RecordKind::DeactivationOwner => Record::DeactivationOwner(Fields::read_fields(fields)?),
        RecordKind::ScimAlias => Record::ScimAlias(boxed(fields)?),
        RecordKind::Transmitter => super::idp::transmitter(fields)?,
        RecordKind::Relationship => Record::Relationship(Box::new(fields.field("relationship")?)),
        RecordKind::Grant => Record::Grant(boxed(fields)?),
        RecordKind::Request => Record::Request(boxed(fields)?),
        RecordKind::RequestGroups => Record::RequestGroups(boxed(fields)?),
        RecordKind::RequestTerms => Record::RequestTerms(boxed(fields)?),
        RecordKind::ReviewedGrant => Record::ReviewedGrant(boxed(fields)?),
        RecordKind::AccessReview => Record::AccessReview(boxed(fields)?),
        RecordKind::Quotas => {
            let mut quotas = Quotas::new();
            for quota in Quota::ALL {
                quotas.extend(fields.field::<Option<u64>>(quota.name())?.map(|max| (quota, max)));
            }
            Record::Quotas(quotas)
        }
        RecordKind::Webhook => Record::Webhook(boxed(fields)?),
        RecordKind::Store => Record::Store(boxed(fields)?),
        RecordKind::Model => Record::Model(model(fields)?),
        RecordKind::Assertions => Record::Assertions(boxed(fields)?),
    };
    reader.finish().map(|()| record)
}

/// Reads a model. The state machine does not know the format of its definition, so that is checked here.
fn model(fields: &mut Reader) -> Result<Box<Model>, RecordError> {
    let model: Box<Model> = boxed(fields)?;
    let parsed = openfga::from_json::<openfga::v1::AuthorizationModel>(&model.definition);
    parsed.map(|_| model).map_err(RecordError::Syntax)
}

fn boxed<T: Fields>(fields: &mut Reader) -> Result<Box<T>, RecordError> {
    T::read_fields(fields).map(Box::new)
}

objects! {
    WriteSchema { text: "text" };
    Store { name: "name", created_at: "created_at", newest: "newest_model" } reset(exclusions, conditional);
    Model { id: "id", previous: "previous", schema: "schema", definition: "definition" };
    WriteAssertions { model: "model", assertions: "assertions" };
    Assertion { check: "check", is_allowed: "allowed", contextual: "contextual", context: "context" };
    RouteSpec { id: "id", host: "host", methods: "methods", path: "path", permission: "permission", resource: "resource" };
    Role { id: "id", permissions: "permissions", inherits: "inherits" } reset(created, modified);
    Separation { id: "id", roles: "roles", most: "max"; flat kind } reset(created);
    Entitlement { id: "id"; flat policy } reset(created, modified);
    Policy {
        role: "role", scope: "scope", who: "who", total_ms: "total_ms", steps: "steps", emergency: "emergency",
        approve_if: "approve_if", deny_if: "deny_if", require: "require", justification: "justification",
        request_ttl_ms: "request_ttl_ms", holders_max: "holders_max", cool_down_ms: "cool_down_ms", uses_max: "uses_max",
        keep_alive_ms: "keep_alive_ms", schedule: "schedule"; flat duration, narrowed
    };
    DurationLimits { least_ms: "min_duration_ms", usual_ms: "default_duration_ms", most_ms: "max_duration_ms" };
    Step { alternatives: "rules" };
    ApprovalRule { approvals: "approvals", denials: "denials", reviewers: "reviewers" };
    Actor { caller: "caller", on_behalf_of: "on_behalf_of", verified: "verified" };
    Lock { id: "id", target: "target", end: "end", reason: "reason", locked_by: "created_by", locked_at: "created_at" }
        reset(created);
    Deactivation { subject: "subject", reason: "reason", deactivated_by: "created_by", deactivated_at: "created_at" }
        reset(created);
    External {
        subject: "subject", sponsor: "sponsor", until: "until", reason: "reason", registered_by: "created_by",
        registered_at: "created_at"
    } reset(created, modified);
    Risk { subject: "subject", score: "score", scored_at: "scored_at" };
    Grant {
        id: "id", subject: "subject", role: "role", scope: "scope", reason: "reason", granted_by: "created_by",
        granted_at: "created_at"; flat window, state
    } reset(created, modified);
    Window { start: "start", end: "end" };
    Renewal { most_ms: "max_ms", latest: "latest_end" };
    AccessRequest {
        id: "id", entitlement: "entitlement", beneficiary: "beneficiary", role: "role", scope: "scope",
        duration_ms: "duration_ms", start: "start", reason: "reason", ticket: "ticket", identity: "identity",
        session: "session", requested_by: "created_by", requested_at: "created_at", expires: "expires", reviews: "reviews";
        flat state
    } reset(entitlement_version, created, modified);
    Review { by: "by", at: "at", reason: "reason", step: "step", counts_for: "rules", shortened: "shortened"; flat verdict };
    RequestTerms { request: "request", total_ms: "total_ms", approval: "approval" };
    RequestGroups { request: "request", callers: "callers" };
    CallerGroups { caller: "caller", groups: "groups" };
    ApprovalRules { steps: "steps", is_strict: "strict" };
    ReviewedGrant { review: "review", grant: "grant", decision: "decision" };
    ReviewDecision { by: "by", at: "at", reason: "reason"; flat fate };
    AccessReview {
        id: "id", filter: "filter", reviewers: "reviewers", due: "due", unanswered: "undecided", reason: "reason",
        created_by: "created_by", created_at: "created_at", grants: "grants", kept: "kept", revoked: "revoked"; flat state
    } reset(created, modified);
    GrantFilter { subject: "subject", role: "role", scope: "scope" };
    CreateWebhook { id: "id", url: "url", events: "events", confirms: "confirms" } reset(sealed_secret);
}

variants! {
    SeparationKind by "kind" { Static: "static", Dynamic: "dynamic" }
    NarrowingPolicy by "on_narrow" { Keep: "keep", Clamp: "clamp", Revoke: "revoke" }
    Verdict by "verdict" { Approve: "approve", Deny: "deny" }
    ReviewOutcome by "outcome" { Keep: "keep", Revoke: "revoke" }
    GrantState by "state" {
        Scheduled: "scheduled",
        Active: "active",
        Dormant: "dormant",
        Ended: "ended" { at: "ended_at" },
        Revoked: "revoked" { at: "ended_at", by: "ended_by", reason: "end_reason" },
        Relinquished: "relinquished" { at: "ended_at" },
        Lapsed: "lapsed" { at: "ended_at" },
        Consumed: "consumed" { at: "ended_at" },
    }
    AccessReviewState by "state" {
        Open: "open",
        Completed: "completed" { at: "ended_at", by: "ended_by" },
        Cancelled: "cancelled" { at: "ended_at", by: "ended_by" },
    }
}

/// The retrospective review of emergency access, by name.
const EMERGENCY_REVIEWS: [(&str, Option<Verdict>); 3] =
    [("pending", None), ("approved", Some(Verdict::Approve)), ("denied", Some(Verdict::Deny))];

impl Fields for RequestState {
    fn write_fields(&self, out: &mut Writer<'_>) {
        out.text("state", self.name());
        match self {
            Self::Pending => {}
            Self::Denied { at } | Self::Expired { at } | Self::Withdrawn { at } => out.field("ended_at", at),
            Self::Approved { at, use_found } => {
                out.field("ended_at", at);
                if let Some((name, _)) = EMERGENCY_REVIEWS.iter().find(|(_, verdict)| Some(*verdict) == *use_found) {
                    out.text("emergency_review", name);
                }
            }
            Self::Cancelled { at, by, reason } => {
                out.field("ended_at", at);
                out.field("ended_by", by);
                out.field("end_reason", reason);
            }
        }
    }

    fn read_fields(fields: &mut Reader) -> Result<Self, RecordError> {
        Ok(match fields.field::<String>("state")?.as_str() {
            "pending" => Self::Pending,
            "denied" => Self::Denied { at: fields.field("ended_at")? },
            "expired" => Self::Expired { at: fields.field("ended_at")? },
            "withdrawn" => Self::Withdrawn { at: fields.field("ended_at")? },
            "approved" => {
                let verdict = |given: String| {
                    let known =
                        EMERGENCY_REVIEWS.into_iter().find(|(name, _)| *name == given).map(|(_, verdict)| verdict);
                    known.ok_or_else(|| unknown("emergency_review", &given, &EMERGENCY_REVIEWS.map(|(name, _)| name)))
                };
                let use_found = fields.field::<Option<String>>("emergency_review")?.map(verdict).transpose()?;
                Self::Approved { at: fields.field("ended_at")?, use_found }
            }
            "cancelled" => Self::Cancelled {
                at: fields.field("ended_at")?,
                by: fields.field("ended_by")?,
                reason: fields.field("end_reason")?,
            },
            other => {
                return Err(unknown(
                    "state",
                    other,
                    &["pending", "approved", "denied", "expired", "withdrawn", "cancelled"],
                ));
            }
        })
    }
}

impl Fields for GrantRecord {
    fn write_fields(&self, out: &mut Writer<'_>) {
        let Self { grant, terms, entitlement_deleted } = self;
        grant.write_fields(out);
        let Some(GrantConstraints {
            grant: _,
            entitlement,
            session,
            tags,
            renewal,
            agreed_end,
            keep_alive_ms,
            uses_left,
        }) = terms
        else {
            return;
        };
        out.field("tags", tags);
        out.field("session", session);
        out.field("entitlement", entitlement);
        out.field("entitlement_deleted", &entitlement.as_ref().map(|_| *entitlement_deleted));
        out.field("renewal", renewal);
        out.field("agreed_end", agreed_end);
        out.field("keep_alive_ms", keep_alive_ms);
        out.field("uses_left", uses_left);
    }

    fn read_fields(fields: &mut Reader) -> Result<Self, RecordError> {
        let grant = Grant::read_fields(fields)?;
        // Without `tags` there are no constraints, and their other fields are refused as unknown.
        let Some(tags) = fields.field("tags")? else {
            return Ok(Self { grant, terms: None, entitlement_deleted: false });
        };
        let terms = GrantConstraints {
            grant: grant.id.clone(),
            tags,
            session: fields.field("session")?,
            entitlement: fields.field("entitlement")?,
            renewal: fields.field("renewal")?,
            agreed_end: fields.field("agreed_end")?,
            keep_alive_ms: fields.field("keep_alive_ms")?,
            uses_left: fields.field("uses_left")?,
        };
        let entitlement_deleted = terms.entitlement.is_some() && fields.field::<bool>("entitlement_deleted")?;
        Ok(Self { grant, terms: Some(terms), entitlement_deleted })
    }
}

impl Fields for RequestRecord {
    fn write_fields(&self, out: &mut Writer<'_>) {
        let Self { request, strict, entitlement_changed } = self;
        request.write_fields(out);
        out.field("entitlement_changed", entitlement_changed);
        if let Some(StrictRequest { request: _, permissions, renews, renewal }) = strict {
            out.field("approved_permissions", permissions);
            out.field("renews", renews);
            out.field("renewed_by", renewal);
        }
    }

    fn read_fields(fields: &mut Reader) -> Result<Self, RecordError> {
        let request = AccessRequest::read_fields(fields)?;
        let strict = match fields.field("approved_permissions")? {
            Some(permissions) => {
                let renews: Option<GrantId> = fields.field("renews")?;
                let renewal = fields.field("renewed_by")?;
                Some(StrictRequest { request: request.id.clone(), permissions, renews, renewal })
            }
            None => None,
        };
        Ok(Self { request, strict, entitlement_changed: fields.field("entitlement_changed")? })
    }
}

impl Json for Verified {
    fn write(&self, out: &mut String) {
        write_text(&self.to_string(), out);
    }

    fn read(value: Value) -> Result<Self, RecordError> {
        let text = String::read(value)?;
        let key = text.strip_prefix("api-key:").and_then(|id| id.parse().ok()).map(Self::ApiKey);
        let mut known = [Self::Internal, Self::Assumed, Self::Certificate, Self::Token].into_iter().chain(key);
        known
            .find(|known| known.to_string() == text)
            .ok_or_else(|| RecordError::unknown(&text, "a way to authenticate"))
    }
}

impl Json for Justification {
    fn write(&self, out: &mut String) {
        write_text(&self.to_string(), out);
    }

    fn read(value: Value) -> Result<Self, RecordError> {
        let text = String::read(value)?;
        Self::parse(&text).ok_or_else(|| RecordError::unknown(&text, "one of none, text, ticket:PATTERN"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The file has every field and every state. Its lines are the released format, and never change.
    #[test]
    fn the_lines_of_version_1_round_trip() {
        for line in include_str!("version_1.jsonl").lines() {
            assert_eq!(to_line(&from_line(line).unwrap()), line);
            let extended = line.replacen('{', r#"{"ned":1,"#, 1);
            assert_eq!(from_line(&extended).unwrap_err().to_string(), "`ned` is not a known field");
        }
    }
}
