//! Script syntax for elevation commands and their effects.
//!
//! - `create-entitlement ID ROLE SCOPE WHO` and `update-entitlement` take `least`, `usual`, `max`, `total`, `ttl`,
//!   `cool-down` and `keep-alive` with a duration; `holders` and `uses` with a number; `step` and `schedule` with text
//!   that has `_` for spaces; `approve-if`, `deny-if` and `require` with text without spaces; `justify`, `narrowed
//!   keep|clamp|revoke` and `emergency`.
//! - `request ID ENTITLEMENT BENEFICIARY ROLE SCOPE` takes `for`, `from`, `ticket`, `identity` and `session`.
//! - `approve REQUEST` and `deny REQUEST` take the beneficiary, role and scope, and `for`.
//! - `renew GRANT` and `keep-alive GRANT` take the subject, role and scope.
//! - `withdraw`, `cancel`, `relinquish` and `consume` take an id; the last two also accept `by-right`.
//! - `expire-requests` takes the tenant, id and version of each request.
//! - `register-external SUBJECT SPONSOR TIME`, `change-contract SUBJECT` with `until` and `sponsor`, and
//!   `remove-external SUBJECT` manage external subjects.
//! - `elevated-only yes|no` precedes a `create-role` or `update-role` command.
//! - `strict yes|no` precedes a `create-entitlement` or `update-entitlement` command.
//! - `edit-entitlement ID` takes `who`, `max`, `total`, `step` and `strict`, each with a value.
//! - `edit-role ID` takes permissions, each preceded by `+` or `-`.
//! - `renewal GRANT` precedes an `approve` or `deny` command; `retract` takes a request.
//! - `separate ID static|dynamic MOST ROLE,…` and `join ID` create and delete a separation of duty.
//! - `with-keep-alive MILLISECONDS` precedes a `request` command.
//! - `report-target ID` takes grants, each followed by `adding`, `added` or `removed`; `delete-target` takes an id.
//! - `grant-labelled SESSION TAGS` takes a grant as `create-grant` does; `revoke-labelled` takes `session`, `tag` and a
//!   filter.

use std::collections::BTreeSet;

use portcullis_model::{
    AccessRequest, Close, DurationLimits, Entitlement, GrantConstraints, Justification, Label, NarrowingPolicy,
    PermissionPattern, Policy, Renewal, RequestState, Revision, SeparationKind, Verdict,
};

use super::arguments::{create_grant, grant_filter, milliseconds, role};
use super::{LineError, number};
use crate::Command;
use crate::elevation::{
    ChangeContract, CloseRequest, CreateSeparation, DeleteEntitlement, DeleteSeparation, DeleteTarget, DueRequest,
    EditEntitlement, EditRole, Elevation, EndGrant, Ending, ExpireRequests, ExtendGrant, Extension, GrantLabelled,
    Progress, Put, PutEntitlement, RegisterExternal, RemoveExternal, ReportTarget, RequestAccess, RequestWithKeepAlive,
    RetractReview, ReviewRenewal, ReviewRequest, RevokeLabelled, RoleContents, SetEdit, Setting, Sight,
    WriteEntitlement, WriteRole,
};

/// The placeholder for an absent value.
const NOTHING: &str = "-";
const HOUR_MS: u64 = 3_600_000;

/// Parses an elevation command, if the words are one.
pub(super) fn step(words: &[&str]) -> Result<Option<Elevation>, LineError> {
    Ok(Some(match words {
        [verb @ ("create-entitlement" | "update-entitlement"), id, role, scope, who, rest @ ..] => {
            let policy = policy([role, scope, who], rest)?;
            let replaces = *verb == "update-entitlement";
            Elevation::PutEntitlement(Box::new(PutEntitlement { id: id.parse()?, policy, replaces }))
        }
        ["delete-entitlement", id] => Elevation::DeleteEntitlement(DeleteEntitlement { id: id.parse()? }),
        ["request", id, entitlement, beneficiary, role, scope, rest @ ..] => {
            Elevation::Request(Box::new(request([id, entitlement, beneficiary, role, scope], rest)?))
        }
        [verb @ ("approve" | "deny"), request, beneficiary, role, scope, rest @ ..] => {
            Elevation::Review(ReviewRequest {
                request: request.parse()?,
                beneficiary: beneficiary.parse()?,
                role: role.parse()?,
                scope: scope.parse()?,
                verdict: if *verb == "approve" { Verdict::Approve } else { Verdict::Deny },
                shorter_ms: duration(rest)?,
            })
        }
        ["withdraw", request] => Elevation::Close(CloseRequest { request: request.parse()?, how: Close::Withdraw }),
        ["cancel", request] => Elevation::Close(CloseRequest { request: request.parse()?, how: Close::Cancel }),
        ["expire-requests", due @ ..] => Elevation::ExpireRequests(ExpireRequests { due: due_requests(due)? }),
        ["renew", grant, subject, role, scope, rest @ ..] => {
            extend([grant, subject, role, scope], Extension::Renew(duration(rest)?))?
        }
        ["keep-alive", grant, subject, role, scope] => extend([grant, subject, role, scope], Extension::KeepAlive)?,
        [verb @ ("relinquish" | "consume"), grant, rest @ ..] => {
            let how = if *verb == "relinquish" { Ending::Relinquish } else { Ending::Consume };
            let by_right = match rest {
                [] => false,
                ["by-right"] => true,
                _ => return Err(LineError::Unclear),
            };
            Elevation::End(EndGrant { grant: grant.parse()?, how, by_right })
        }
        ["grant-labelled", session, tags, id, subject, role, scope, window @ ..] => {
            Elevation::Grant(Box::new(GrantLabelled {
                grant: create_grant([id, subject, role, scope], window)?,
                session: label(session)?,
                tags: tags.split(',').filter(|tag| *tag != NOTHING).map(str::parse).collect::<Result<_, _>>()?,
            }))
        }
        ["revoke-labelled", words @ ..] => {
            let pairs = words.as_chunks::<2>().0;
            let of = |name: &str| pairs.iter().find(|[part, _]| *part == name).map(|[_, label]| *label);
            let is_label = |pair: &&[&str; 2]| ["session", "tag"].contains(&pair[0]);
            let rest: Vec<&str> = pairs.iter().filter(|pair| !is_label(pair)).flatten().copied().collect();
            Elevation::Revoke(RevokeLabelled {
                filter: grant_filter(&rest)?,
                session: of("session").map(str::parse).transpose()?,
                tag: of("tag").map(str::parse).transpose()?,
            })
        }
        ["separate", id, kind @ ("static" | "dynamic"), max, roles] => Elevation::Separate(CreateSeparation {
            id: id.parse()?,
            roles: roles.split(',').map(str::parse).collect::<Result<_, _>>()?,
            max: number(max)?,
            kind: if *kind == "static" { SeparationKind::Static } else { SeparationKind::Dynamic },
        }),
        ["join", id] => Elevation::Join(DeleteSeparation { id: id.parse()? }),
        _ => return standing(words),
    }))
}

/// Parses a command about standing access or external subjects, if the words are one.
fn standing(words: &[&str]) -> Result<Option<Elevation>, LineError> {
    Ok(Some(match words {
        ["elevated-only", how @ ("yes" | "no"), words @ ..] => {
            let role = match role(words)? {
                Some(Command::CreateRole(role)) => RoleContents::New(role),
                Some(Command::UpdateRole(role)) => RoleContents::Changed(role),
                _ => return Err(LineError::Unclear),
            };
            Elevation::WriteRole(WriteRole { role, elevated_only: *how == "yes" })
        }
        ["register-external", subject, sponsor, until] => Elevation::RegisterExternal(RegisterExternal {
            subject: subject.parse()?,
            sponsor: sponsor.parse()?,
            until: until.parse()?,
        }),
        ["change-contract", subject, words @ ..] => {
            let pairs = words.as_chunks::<2>().0;
            let of = |name: &str| pairs.iter().find(|[part, _]| *part == name).map(|[_, value]| *value);
            Elevation::ChangeContract(ChangeContract {
                subject: subject.parse()?,
                sponsor: of("sponsor").map(str::parse).transpose()?,
                until: of("until").map(str::parse).transpose()?,
            })
        }
        ["remove-external", subject] => Elevation::RemoveExternal(RemoveExternal { subject: subject.parse()? }),
        _ => return broker(words),
    }))
}

/// Parses a command of a broker or of `portcullis exec`, if the words are one.
fn broker(words: &[&str]) -> Result<Option<Elevation>, LineError> {
    Ok(Some(match words {
        ["with-keep-alive", ms, words @ ..] => {
            let Some(Elevation::Request(request)) = step(words)? else { return Err(LineError::Unclear) };
            let keep_alive_ms = ms.parse().map_err(|_| LineError::Unclear)?;
            Elevation::RequestWithKeepAlive(Box::new(RequestWithKeepAlive { request: *request, keep_alive_ms }))
        }
        ["report-target", id, words @ ..] => {
            let (pairs, []) = words.as_chunks::<2>() else { return Err(LineError::Unclear) };
            let mut grants = std::collections::BTreeMap::new();
            for [grant, progress] in pairs {
                let progress = match *progress {
                    "adding" => Some(Progress::Adding),
                    "added" => Some(Progress::Added),
                    "removed" => None,
                    _ => return Err(LineError::Unclear),
                };
                grants.insert(grant.parse()?, progress);
            }
            let id = id.parse()?;
            let selectors = BTreeSet::new();
            Elevation::ReportTarget(Box::new(ReportTarget { id, selectors, error: None, grants }))
        }
        ["delete-target", id] => Elevation::DeleteTarget(DeleteTarget { id: id.parse()? }),
        _ => return edit(words),
    }))
}

/// Parses an edit or a command about strict entitlements, if the words are one.
fn edit(words: &[&str]) -> Result<Option<Elevation>, LineError> {
    Ok(Some(match words {
        ["strict", how @ ("yes" | "no"), words @ ..] => {
            let Some(Elevation::PutEntitlement(put)) = step(words)? else { return Err(LineError::Unclear) };
            Elevation::WriteEntitlement(Box::new(WriteEntitlement { put: *put, strict: *how == "yes" }))
        }
        ["renewal", grant, words @ ..] => {
            let Some(Elevation::Review(review)) = step(words)? else { return Err(LineError::Unclear) };
            Elevation::ReviewRenewal(Box::new(ReviewRenewal { review, grant: grant.parse()? }))
        }
        ["retract", request] => Elevation::RetractReview(RetractReview { request: request.parse()? }),
        ["edit-entitlement", id, words @ ..] => {
            let (pairs, []) = words.as_chunks::<2>() else { return Err(LineError::Unclear) };
            let settings = pairs.iter().map(|[name, value]| setting(name, value)).collect::<Result<_, _>>()?;
            Elevation::EditEntitlement(EditEntitlement { id: id.parse()?, settings })
        }
        ["edit-role", id, words @ ..] => {
            let signed = |sign: char| {
                words.iter().filter_map(move |word| word.strip_prefix(sign)).map(str::parse::<PermissionPattern>)
            };
            let add = signed('+').collect::<Result<_, _>>()?;
            let remove = signed('-').collect::<Result<_, _>>()?;
            Elevation::EditRole(Box::new(EditRole {
                id: id.parse()?,
                permissions: SetEdit::Change { add, remove },
                inherits: SetEdit::Change { add: BTreeSet::new(), remove: BTreeSet::new() },
                elevated_only: None,
            }))
        }
        _ => return Ok(None),
    }))
}

fn setting(name: &str, value: &str) -> Result<Setting, LineError> {
    Ok(match name {
        "who" => Setting::Who(value.split(',').map(str::parse).collect::<Result<_, _>>()?),
        "most" => Setting::MaxDuration(milliseconds(value)?.get()),
        "total" => Setting::MaxTotal(milliseconds(value)?.get()),
        "step" => Setting::Steps(vec![value.replace('_', " ").parse().map_err(|_| LineError::Unclear)?]),
        "strict" => Setting::Strict(value == "yes"),
        _ => return Err(LineError::Unclear),
    })
}

fn policy([role, scope, who]: [&str; 3], words: &[&str]) -> Result<Policy, LineError> {
    let mut policy = Policy {
        role: role.parse()?,
        scope: scope.parse()?,
        who: who.split(',').map(str::parse).collect::<Result<BTreeSet<_>, _>>()?,
        duration: DurationLimits { least_ms: 1, usual_ms: HOUR_MS, most_ms: HOUR_MS },
        total_ms: HOUR_MS,
        steps: Vec::new(),
        emergency: false,
        approve_if: None,
        deny_if: None,
        require: None,
        justification: Justification::None,
        request_ttl_ms: 24 * HOUR_MS,
        holders_max: None,
        cool_down_ms: 0,
        uses_max: None,
        keep_alive_ms: None,
        schedule: None,
        narrowed: NarrowingPolicy::Keep,
    };
    let mut words = words.iter();
    while let Some(name) = words.next() {
        if *name == "emergency" {
            policy.emergency = true;
            continue;
        }
        let value = *words.next().ok_or(LineError::Unclear)?;
        let text = value.replace('_', " ");
        let ms = || milliseconds(value).map(std::num::NonZeroU64::get);
        match *name {
            "least" => policy.duration.least_ms = ms()?,
            "usual" => policy.duration.usual_ms = ms()?,
            "most" => policy.duration.most_ms = ms()?,
            "total" => policy.total_ms = ms()?,
            "ttl" => policy.request_ttl_ms = ms()?,
            "cool-down" => policy.cool_down_ms = ms()?,
            "keep-alive" => policy.keep_alive_ms = Some(ms()?),
            "holders" => policy.holders_max = Some(number(value)?),
            "uses" => policy.uses_max = Some(number(value)?),
            "step" => policy.steps.push(text.parse().map_err(|_| LineError::Unclear)?),
            "schedule" => policy.schedule = Some(text.parse().map_err(|_| LineError::Unclear)?),
            "approve-if" => policy.approve_if = Some(value.to_owned()),
            "deny-if" => policy.deny_if = Some(value.to_owned()),
            "require" => policy.require = Some(value.to_owned()),
            "justify" => policy.justification = Justification::parse(value).ok_or(LineError::Unclear)?,
            "narrowed" => {
                policy.narrowed = match value {
                    "keep" => NarrowingPolicy::Keep,
                    "clamp" => NarrowingPolicy::Clamp,
                    "revoke" => NarrowingPolicy::Revoke,
                    _ => return Err(LineError::Unclear),
                }
            }
            _ => return Err(LineError::Unclear),
        }
    }
    Ok(policy)
}

fn request([id, entitlement, beneficiary, role, scope]: [&str; 5], words: &[&str]) -> Result<RequestAccess, LineError> {
    let mut request = RequestAccess {
        id: id.parse()?,
        entitlement: entitlement.parse()?,
        beneficiary: beneficiary.parse()?,
        role: role.parse()?,
        scope: scope.parse()?,
        duration_ms: None,
        start: None,
        ticket: None,
        identity: portcullis_model::Context::default(),
        session: None,
    };
    let (pairs, []) = words.as_chunks::<2>() else { return Err(LineError::Unclear) };
    for [name, value] in pairs {
        match *name {
            "for" => request.duration_ms = Some(milliseconds(value)?.get()),
            "from" => request.start = Some(value.parse()?),
            "ticket" => request.ticket = Some(value.parse()?),
            "identity" => request.identity = value.parse().map_err(|_| LineError::Unclear)?,
            "session" => request.session = Some(value.parse()?),
            _ => return Err(LineError::Unclear),
        }
    }
    Ok(request)
}

fn duration(words: &[&str]) -> Result<Option<u64>, LineError> {
    match words {
        [] => Ok(None),
        ["for", duration] => Ok(Some(milliseconds(duration)?.get())),
        _ => Err(LineError::Unclear),
    }
}

fn extend([grant, subject, role, scope]: [&str; 4], how: Extension) -> Result<Elevation, LineError> {
    let sight = Sight { subject: subject.parse()?, role: role.parse()?, scope: scope.parse()? };
    let identity = portcullis_model::Context::default();
    Ok(Elevation::Extend(Box::new(ExtendGrant { grant: grant.parse()?, sight, how, identity, by_right: false })))
}

fn due_requests(words: &[&str]) -> Result<Vec<DueRequest>, LineError> {
    let (all, []) = words.as_chunks::<3>() else { return Err(LineError::Unclear) };
    let due = |[tenant, id, version]: &[&str; 3]| {
        Ok(DueRequest { tenant: tenant.parse()?, id: id.parse()?, version: Revision(number(version)?) })
    };
    all.iter().map(due).collect()
}

fn label(word: &str) -> Result<Option<Label>, LineError> {
    if word == NOTHING { Ok(None) } else { Ok(Some(word.parse()?)) }
}

/// Formats an elevation effect.
pub(super) fn put(put: &Put) -> String {
    match put {
        Put::Entitlement(entitlement) => {
            format!("put entitlement {} {}", entitlement.id, self::entitlement(entitlement))
        }
        Put::NoEntitlement(id) => format!("delete entitlement {id}"),
        Put::Separation(set) => {
            let roles = set.roles.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            format!("separate {roles} by {}", set.id)
        }
        Put::AccessReview(review) => {
            format!("put access review {} {}", review.id, super::access_review::stands(review))
        }
        Put::ReviewedGrant(item) => format!("in {}: {}", item.review, super::access_review::reviewed(item)),
        Put::NoSeparation(id) => format!("join what {id} separated"),
        Put::ElevatedOnly(role) => format!("role {role} is elevated only"),
        Put::External(external) => {
            format!("{} is external until {}, by {}", external.subject, external.until, external.sponsor)
        }
        Put::NoExternal(subject) => format!("{subject} is not external"),
        Put::NotElevatedOnly(role) => format!("role {role} is not elevated only"),
        Put::Strict(id, role) => format!("entitlement {id} for {role} is strict"),
        Put::NotStrict(id) => format!("entitlement {id} is not strict"),
        Put::Target(target) => format!("put target {}", target.id),
        Put::NoTarget(id) => format!("delete target {id}"),
        Put::Mirror(mirror) => format!("{} is {:?} in {}", mirror.grant, mirror.progress, mirror.target),
        Put::NoMirror(target, grant) => format!("{grant} is not in {target}"),
        Put::RequestKeepAlive(id, ms) => format!("{id} asks for a keep-alive of {ms} ms"),
        Put::RequestTerms(terms) => {
            let total = terms.total_ms.map(|ms| format!("a total of {ms} ms"));
            let steps = terms.approval.iter().flat_map(|rules| &rules.steps).map(ToString::to_string);
            format!("{} keeps {}", terms.request, total.into_iter().chain(steps).collect::<Vec<_>>().join(", "))
        }
        Put::RequestGroups(row) => format!("{} keeps the token groups of {} callers", row.request, row.callers.len()),
        Put::StrictRequest(state) => format!("put strict request {}", state.request),
        Put::Request(request) => format!("put request {} {}", request.id, self::asked(request)),
        Put::Terms(terms) => format!("put terms {} {}", terms.grant, self::terms(terms)),
    }
}

pub(super) fn entitlement(entitlement: &Entitlement) -> String {
    let policy = &entitlement.policy;
    let steps: Vec<String> = policy.steps.iter().map(ToString::to_string).collect();
    let asked = if steps.is_empty() { "nobody is asked".to_owned() } else { steps.join(", then ") };
    format!("{} on {}, {asked}, changed at {}", policy.role, policy.scope, entitlement.modified)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other states have no details")]
pub(super) fn asked(request: &AccessRequest) -> String {
    let state = match &request.state {
        RequestState::Pending => format!("pending until {}", request.expires),
        RequestState::Approved { use_found: Some(None), .. } => "approved, use to be reviewed".to_owned(),
        RequestState::Approved { use_found: Some(Some(verdict)), .. } => format!("approved, use found {verdict:?}"),
        state => state.name().to_owned(),
    };
    let reviews =
        if request.reviews.is_empty() { String::new() } else { format!(", reviews: {}", request.reviews.len()) };
    format!("{state}{reviews}")
}

pub(super) fn terms(terms: &GrantConstraints) -> String {
    let mut text: Vec<String> = Vec::new();
    text.extend(terms.entitlement.as_ref().map(|id| format!("by {id}")));
    text.extend(terms.session.as_ref().map(|session| format!("of session {session}")));
    text.extend(terms.tags.iter().map(|tag| format!("tagged {tag}")));
    text.extend(terms.renewal.map(|Renewal { latest, .. }| format!("until {latest} at the latest")));
    text.extend(terms.agreed_end.map(|end| format!("agreed until {end}")));
    text.extend(terms.uses_left.map(|left| format!("uses left: {left}")));
    text.join(", ")
}
