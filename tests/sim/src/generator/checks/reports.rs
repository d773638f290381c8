//! Compares lists and reports with the model, at the revision that they read.
//!
//! They are evaluated at the time of that revision's change, which the model does not know. So each statement must be right at
//! some time up to the call's return.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use portcullis_model::ConsistencyToken;
use serde_json::Value;

use super::Answered;
use crate::generator::call::{list, text};
use crate::generator::ledger::{State, parameter};
use crate::generator::model::{Decision, Moment, Question, type_of};
use crate::generator::values::{RESOURCES, USERS};

/// The permissions that the schemas and roles have.
const PERMISSIONS: [&str; 3] = ["view", "edit", "share"];

type Revisions = (u64, u64);

pub(super) fn match_the_model(answered: &Answered<'_>) -> Result<()> {
    let Answered { call, reply, .. } = answered;
    if call.method.is_authzed || call.method.is_openfga() || reply.error.is_some() || reply.is_cut {
        return Ok(());
    }
    let all = |field: &'static str| reply.messages.iter().flat_map(move |message| list(&message[field]));
    let is_past_lookup = call.method.name() == "LookupPastSubjects";
    let consistency = &call.request[if is_past_lookup { "last" } else { "consistency" }];
    let Some(revisions) = revisions(answered, consistency) else { return Ok(()) };
    let report = Report { answered, revisions, tenant: &call.tenant };
    let permission = text(&call.request["permission"]);
    match call.method.name() {
        "GetGrant" => report.state_of(&reply.message()["grant"]),
        "ListGrants" => all("grants").try_for_each(|grant| report.state_of(grant)),
        "GetAccessReview" => all("grants").try_for_each(|item| report.state_of(&item["grant"])),
        "LookupPastSubjects" if call.request["include_grants"] != true => {
            report.subjects(permission, &all("subjects").collect::<Vec<_>>())
        }
        "LookupPastSubjects" => {
            report.subjects(permission, &all("access").map(|access| &access["interval"]).collect::<Vec<_>>())?;
            all("access").try_for_each(|access| report.sources(access))
        }
        "ReportAccess" if call.request["include_held_back"] != true => {
            PERMISSIONS.into_iter().try_for_each(|permission| report.access(permission))
        }
        "ReportOrphans" => report.orphans(&all("findings").collect::<Vec<_>>()),
        _ => Ok(()),
    }
}

/// Returns the revisions that a call may have read, if they are known.
fn revisions(answered: &Answered<'_>, consistency: &Value) -> Option<Revisions> {
    let exact = text(&consistency["at_exact"]).parse::<ConsistencyToken>().ok().map(|token| token.revision.0);
    let is_linearizable = consistency.as_object().is_none_or(|mode| mode.keys().all(|name| name == "linearizable"));
    let named = exact.or(answered.reply.revision());
    named.map(|revision| (revision, revision)).or(is_linearizable.then_some(answered.revisions))
}

#[derive(Clone, Copy)]
struct Report<'a> {
    answered: &'a Answered<'a>,
    revisions: Revisions,
    tenant: &'a str,
}

impl Report<'_> {
    /// A grant is suspended only if it gives nobody access, and active only if no lock covers its holder or its scope.
    fn state_of(self, grant: &Value) -> Result<()> {
        let (holder, scope) = (text(&grant["subject"]), text(&grant["scope"]));
        let is_right = |at: Moment<'_>| {
            let locked = |who: &str| at.is_locked(self.tenant, who, scope);
            match text(&grant["state"]) {
                "STATE_SUSPENDED" => USERS.iter().all(|user| locked(user) >= at.is_in(self.tenant, user, holder)),
                "STATE_ACTIVE" if USERS.contains(&holder) => locked(holder) == Decision::Deny,
                "STATE_ACTIVE" => locked("none:none") == Decision::Deny,
                _ => true,
            }
        };
        ensure!(self.ever(&is_right), "the locks do not give the grant this state: {grant}");
        Ok(())
    }

    /// Compares the part of `ReportAccess` that is about one permission.
    fn access(self, permission: &str) -> Result<()> {
        let Answered { call, reply, .. } = self.answered;
        let rows = |permission: &str, field: &str| -> Vec<&Value> {
            let parts = reply.messages.iter().filter(|part| part["permission"] == permission);
            parts.flat_map(|part| list(&part[field])).collect()
        };
        // `*` stands for the permissions that nothing names, and this may be one of them.
        if reply.messages.iter().any(|part| part["permission"] == "*") && rows(permission, "subjects").is_empty() {
            return Ok(());
        }
        let subject = text(&call.request["subject"]);
        if !USERS.contains(&subject) {
            return self.subjects(permission, &rows(permission, "subjects"));
        }
        let resources = rows(permission, "resources");
        RESOURCES.into_iter().try_for_each(|resource| {
            let row = resources.iter().find(|row| row["resource"] == resource);
            self.decides(
                subject,
                permission,
                resource,
                row.map_or(Some(Decision::Deny), |row| decision(row, Decision::Allow)),
            )
        })
    }

    /// Each interval is right where it begins, and those that are still open are all the access at the end.
    fn subjects(self, permission: &str, intervals: &[&Value]) -> Result<()> {
        let request = &self.answered.call.request;
        let resource = text(&request["resource"]);
        if resource.is_empty() || !["", "user"].contains(&text(&request["subject_type"])) {
            return Ok(());
        }
        for interval in intervals {
            let who = text(&interval["subject"]["subject"]);
            if USERS.contains(&who)
                && let Some(since) = interval["since"]["position"]["revision"].as_u64()
            {
                let then = Self { revisions: (since, since), ..self };
                then.decides(who, permission, resource, decision(&interval["subject"], Decision::Allow))?;
            }
        }
        let open = intervals.iter().filter(|interval| interval["until"].is_null()).map(|interval| &interval["subject"]);
        let named = |name: &str| open.clone().find(|found| found["subject"] == name);
        USERS.into_iter().try_for_each(|user| {
            let excluded =
                named("user:*").and_then(|all| list(&all["excluded"]).iter().find(|one| one["subject"] == user));
            let decided = match (named(user), excluded, named("user:*")) {
                (Some(found), ..) | (None, None, Some(found)) => decision(found, Decision::Allow),
                (None, Some(excluded), _) => decision(excluded, Decision::Deny),
                (None, None, None) => Some(Decision::Deny),
            };
            self.decides(user, permission, resource, decided)
        })
    }

    /// An interval names only grants that gave the permission, and every such grant of its subject on the resource itself.
    fn sources(self, access: &Value) -> Result<()> {
        let request = &self.answered.call.request;
        let (permission, resource) = (text(&request["permission"]), text(&request["resource"]));
        let interval = &access["interval"];
        let who = text(&interval["subject"]["subject"]);
        if !interval["until"].is_null() || !USERS.contains(&who) || !list(&interval["subject"]["missing"]).is_empty() {
            return Ok(());
        }
        let named: BTreeSet<&str> = list(&access["grants"]).iter().map(|source| text(&source["grant"]["id"])).collect();
        let is_right = |at: Moment<'_>| {
            let Some(tenant) = at.facts.tenants.get(self.tenant) else { return false };
            // With the term `granted`, the schema decides which grants count.
            let has_term = tenant.schema.as_ref().is_some_and(|schema| schema.contains("granted"));
            let is_live = |id: &&str| tenant.grants.get(*id).is_some_and(|grant| at.is_in_force(grant));
            named.iter().all(is_live)
                && tenant.grants.iter().filter(|(_, grant)| !has_term && at.is_in_force(grant)).all(|(id, grant)| {
                    let gives = tenant.gives(&grant.role, type_of(resource), permission);
                    let is_direct = grant.subject == who && grant.scope == resource;
                    if named.contains(id.as_str()) { gives } else { !(gives && is_direct) }
                })
        };
        ensure!(self.ever(&is_right), "the grants that gave {who} access are not {named:?}");
        Ok(())
    }

    /// No group with a member is called empty, and every step is listed that lacks reviewers by the most generous count.
    fn orphans(self, findings: &[&Value]) -> Result<()> {
        for finding in findings {
            let Some((group, _)) = text(&finding["problem"]).split_once(" has no members") else { continue };
            let is_empty =
                |at: Moment<'_>| USERS.iter().all(|user| at.is_in(self.tenant, user, group) == Decision::Deny);
            ensure!(self.ever(&is_empty), "{group} has members");
        }
        let is_complete = |state: &State| {
            let tenant = state.tenant(self.tenant);
            let stored = tenant.relationships.keys().filter_map(|text| Some(text.split_once('@')?.1.to_owned()));
            let count = |reviewers: Vec<String>| {
                let names: BTreeSet<String> = stored.clone().chain(reviewers.clone()).collect();
                let is_able = |name: &&String| {
                    let is_in = |set: &String| state.at(i64::MIN).is_in(self.tenant, name, set) != Decision::Deny;
                    !name.contains('#') && !tenant.deactivated.contains(*name) && reviewers.iter().any(is_in)
                };
                let able: Vec<&String> = names.iter().filter(is_able).collect();
                if able.iter().any(|name| name.ends_with(":*")) { usize::MAX } else { able.len() }
            };
            state.records(self.tenant).entitlements.iter().all(|(id, entitlement)| {
                (1..).zip(&entitlement.policy.steps).all(|(number, step)| {
                    let at_step = format!("approvers at step {number}");
                    findings
                        .iter()
                        .any(|finding| finding["id"] == id.as_str() && text(&finding["problem"]).contains(&at_step))
                        || step.alternatives.iter().any(|rule| {
                            count(rule.reviewers.iter().map(ToString::to_string).collect()) >= rule.approvals as usize
                        })
                })
            })
        };
        let states = self.answered.ledger.between(self.revisions.0, self.revisions.1);
        let is_right = self.is_unknown() || states.iter().any(|(_, state)| is_complete(state));
        ensure!(is_right, "a step with too few reviewers is not listed");
        Ok(())
    }

    /// Compares a row, or the absence of one, with the model's check.
    fn decides(self, subject: &str, permission: &str, resource: &str, decided: Option<Decision>) -> Result<()> {
        let Some(decided) = decided else { return Ok(()) };
        let question = Question {
            tenant: self.tenant.to_owned(),
            subject: subject.to_owned(),
            permission: permission.to_owned(),
            resource: resource.to_owned(),
            open: parameter(text(&self.answered.call.request["context"])),
            ..Question::default()
        };
        let is_right = |at: Moment<'_>| at.answer(&question).unwrap_or(Decision::Deny) == decided;
        ensure!(self.ever(&is_right), "the report says {decided:?} at {:?}, for {question:?}", self.revisions);
        Ok(())
    }

    fn ever(self, holds: &dyn Fn(Moment<'_>) -> bool) -> bool {
        self.is_unknown() || self.answered.ever_within(self.revisions, (i64::MIN, self.answered.times.1), holds)
    }

    /// Returns whether the model cannot tell: an erasure has rewritten the history since, or no check could use the tenant.
    fn is_unknown(self) -> bool {
        let ledger = self.answered.ledger;
        let created = |state: &State| state.facts.tenants.get(self.tenant).map(|tenant| tenant.created);
        ledger.between(self.revisions.0, self.revisions.1).iter().any(|(_, state)| {
            state.erasures != ledger.latest().erasures
                || created(state) != created(ledger.latest())
                || state.held.contains_key(self.tenant)
                || state.tenant(self.tenant).is_importing
        })
    }
}

/// Returns what a row says, which is `certain` unless parameters are missing. A row whose check fails says nothing.
fn decision(row: &Value, certain: Decision) -> Option<Decision> {
    match list(&row["missing"]) {
        [] => Some(certain),
        missing => missing.iter().all(|name| !text(name).starts_with("error:")).then_some(Decision::Conditional),
    }
}
