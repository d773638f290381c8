//! The access that a restored state allows and the last archived state did not.
//!
//! Most of it is the purpose of the restore. The rest is what a caller meant to remove after the mistake, in a way that reapplying
//! cannot repeat:
//!
//! * A mistake revokes Bob's grant. He gets a new one, which is revoked when he leaves. The restore brings back the first.
//! * A mistake deletes a tenant. `offboard --all-tenants` then skips it.
//! * A mistake empties a SCIM group. The identity provider then replaces its members, and the log has only the difference.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_cli::{Output, values};
use portcullis_eval::{Budget, EvaluationContext, SubjectQuery, Verdict, check_anyone, check_subjects};
use portcullis_machine::idp::{Expected, IdpCommand};
use portcullis_machine::membership::{Bound, Graph};
use portcullis_machine::{Change, Command, Effect, State};
use portcullis_model::{
    Clock, GrantFilter, GrantState, Object, PermissionName, Subject, TenantId, Timestamp, Tuple, TupleFilter,
};
use portcullis_storage::resident::TenantIndex;
use portcullis_storage::state::{ExportCursor, Store, Stored};
use serde_json::json;

use super::{Choices, Kind, Loss, report};
use crate::command::configuration::access::{self, ANY_OTHER, Access, Comparison, Universe};

/// The number of lines that a table shows for one tenant.
const SHOWN_MAX: usize = 20;
/// The most checks that are spent on finding out which change removed the regained access.
const CHECKS_MAX: usize = 50_000_000;

pub(super) struct Regained<'a> {
    last: &'a Store,
    restored: &'a Store,
    choices: Choices<'a>,
    /// The restored tenants that changed later, with or without gains.
    changed: Vec<TenantId>,
    tenants: BTreeMap<TenantId, Gains>,
}

struct Gains {
    comparison: Comparison,
    checks: Vec<Check>,
}

struct Check {
    subject: Subject,
    permission: PermissionName,
    resource: Object,
}

impl<'a> Regained<'a> {
    pub(super) fn compare(
        last: &'a Store,
        restored: &'a Store,
        changed: Vec<TenantId>,
        choices: Choices<'a>,
    ) -> anyhow::Result<Self> {
        let mut tenants = BTreeMap::new();
        for tenant in &changed {
            let mut comparison = if let Some((before, after)) = index(last, tenant).zip(index(restored, tenant)) {
                universe(restored, tenant)?.compare([&*before, &*after], values::now())
            } else {
                Comparison { incomplete: Some("it is too large".to_owned()), ..Comparison::default() }
            };
            // A lock denies until its expiry is committed, even if its end has passed.
            if let Some(lock) = restored.state().locks(tenant)?.iter().find(|lock| lock.end.is_some()) {
                let why = format!("the temporary lock {} may hide access that returns at its end", lock.id);
                comparison.incomplete.get_or_insert(why);
            }
            comparison.changes.retain(access::Change::is_gain);
            if !comparison.changes.is_empty() || comparison.incomplete.is_some() {
                let checks = comparison.changes.iter().filter_map(Check::of).collect();
                tenants.insert(tenant.clone(), Gains { comparison, checks });
            }
        }
        Ok(Self { last, restored, choices, changed, tenants })
    }

    pub(super) fn show(&self, output: Output) {
        let line = |text: String| report(output, &self.choices.later.mask(text));
        if output != Output::Json {
            let none = if self.tenants.is_empty() { " none found" } else { "" };
            line(format!("access that the last archived state did not allow:{none}"));
        }
        for (tenant, gains) in &self.tenants {
            let Comparison { changes, incomplete, .. } = &gains.comparison;
            if output == Output::Json {
                let found = json!({ "tenant": tenant.to_string(), "changes": changes, "incomplete": incomplete });
                line(json!({ "regainedAccess": found }).to_string());
                continue;
            }
            for access::Change { subject, permission, resource, after, .. } in changes.iter().take(SHOWN_MAX) {
                let condition = if *after == Access::Conditional { " (conditional)" } else { "" };
                line(format!("  tenant {tenant}: {subject} {permission} {resource}{condition}"));
            }
            if changes.len() > SHOWN_MAX {
                line(format!("  tenant {tenant}: and {} more, which `-o json` shows", changes.len() - SHOWN_MAX));
            }
            if let Some(reason) = incomplete {
                line(format!("  tenant {tenant} was not compared in full: {reason}"));
            }
        }
    }

    /// Finds the regained access that a later change meant to remove, by replaying the changes onto the state at the restore point.
    pub(super) fn against_intent(&self, history: &mut Store) -> anyhow::Result<Vec<Loss>> {
        let mut found = Vec::new();
        let mut unchecked = BTreeSet::new();
        let mut restricted = BTreeSet::new();
        let mut checks = 0;
        self.choices.later.records::<anyhow::Error>(&mut |record| {
            let change = &record.change;
            let Change { revision, tenant, at, .. } = change;
            if self.choices.skipped.contains(revision) {
                return Ok(history.replay(record)?);
            }
            for target in restricted_by(change) {
                for missing in &self.changed {
                    if history.state().has_tenant(missing)? {
                        continue;
                    }
                    let is_first = restricted.insert((missing, target.clone()));
                    // `--all-tenants` includes `system`. It also stops what no check shows yet, such as a scheduled grant.
                    if *tenant == TenantId::system() {
                        found.push(format!(
                            "tenant `{missing}`: {target} was locked or offboarded at revision {revision}, but not in this \
                             tenant, which was deleted then"
                        ));
                    } else if is_first && let Some(gains) = self.tenants.get(missing) {
                        unchecked.extend(gains.comparison.incomplete.as_ref().map(|_| missing.clone()));
                        found.extend(describe(missing, change, self.covered(missing, gains, &target)?));
                    }
                }
            }
            let mut allowed: Vec<&Check> = Vec::new();
            if let Some(gains) = self.tenants.get(tenant).filter(|_| self.choices.chosen.contains(revision)) {
                history.publish()?;
                checks += gains.checks.len();
                let before = index(history, tenant).filter(|_| checks <= CHECKS_MAX);
                if before.is_none() || gains.comparison.incomplete.is_some() {
                    unchecked.insert(tenant.clone());
                }
                if let Some(before) = before {
                    allowed.extend(gains.checks.iter().filter(|check| check.may_allow(&before, *at)));
                }
            }
            history.replay(record)?;
            if !allowed.is_empty() {
                history.publish()?;
                let after = index(history, tenant);
                allowed.retain(|check| after.as_ref().is_none_or(|after| !check.may_allow(after, *at)));
                found.extend(describe(tenant, change, allowed));
            }
            found.extend(self.omitted_members(history, change)?);
            found.extend(self.revoked_again(change)?);
            Ok(())
        })?;
        if !self.choices.skipped.is_empty() {
            found.extend(unchecked.iter().map(|tenant| {
                format!("tenant `{tenant}` was not compared in full: review the removals that found nothing, and those in all tenants")
            }));
        }
        Ok(found.into_iter().map(|text| Kind::RevivedAccess.loss(text)).collect())
    }

    /// Returns the regained access that a lock on `target` would deny.
    fn covered<'g>(&self, tenant: &TenantId, gains: &'g Gains, target: &Subject) -> anyhow::Result<Vec<&'g Check>> {
        let graph = Graph::new(self.restored.state(), tenant, Clock { reading: values::now(), error_ms: 0 })?;
        let mut covered = Vec::new();
        for check in &gains.checks {
            let is_subject = match (&check.subject, target) {
                (Subject::Object(who), _) => graph.is_member(who, target, Bound::Upper)?,
                (Subject::Wildcard(all), Subject::Object(one)) => *all == one.object_type,
                (subject, _) => subject == target,
            };
            let is_resource = match target {
                Subject::Object(object) => {
                    *object == check.resource || graph.ancestors(&check.resource)?.contains(object)
                }
                Subject::Userset { .. } | Subject::Wildcard(_) => false,
            };
            if is_subject || is_resource {
                covered.push(check);
            }
        }
        Ok(covered)
    }

    /// Describes the restored grants whose replacement `change` revoked, which a later start, a lock or a third grant hides from checks.
    fn revoked_again(&self, change: &Change) -> anyhow::Result<Vec<String>> {
        let mut found = Vec::new();
        for effect in &change.effects {
            let Effect::PutGrant { tenant, grant } = effect else { continue };
            if !matches!(grant.state, GrantState::Revoked { .. }) {
                continue;
            }
            let alike =
                GrantFilter { subject: Some(grant.subject.clone()), role: None, scope: Some(grant.scope.clone()) };
            for restored in self.restored.state().live_grants(tenant, &alike, usize::MAX)? {
                let is_scheduled = restored.state == GrantState::Scheduled;
                let is_replaced = restored.role == grant.role && restored.id != grant.id;
                if (is_replaced || is_scheduled || grant.window.start.is_some_and(|start| start > change.at))
                    && restored.window.end.is_none_or(|end| end > values::now())
                    && self.last.state().grant(tenant, &restored.id)?.is_none_or(|last| !last.state.is_live())
                {
                    let kind = if is_scheduled { "scheduled grant" } else { "grant" };
                    found.push(format!(
                        "tenant `{tenant}`: {} regains the {kind} {} on {}, although revision {} revoked one like it",
                        grant.subject, restored.id, grant.scope, change.revision
                    ));
                }
            }
        }
        Ok(found)
    }

    /// Describes the restored members of a SCIM group that it lacked after `change` updated it, and at the end.
    fn omitted_members(&self, history: &Store, change: &Change) -> anyhow::Result<Vec<String>> {
        let tenant = &change.tenant;
        let mut found = Vec::new();
        if let Command::Idp(step) = &change.command
            && let IdpCommand::Provision(group) = &**step
            && group.relation.is_some()
            && change.result.is_ok()
        {
            let members = TupleFilter {
                resource_type: Some(group.object.object_type.clone()),
                resource_key: Some(group.object.key.clone()),
                relation: group.relation.clone(),
                ..TupleFilter::default()
            };
            // A replacement expects a version of the group. So does a renaming, from which the record cannot be told apart.
            let is_affected = |tuple: &Tuple| {
                (group.expected != Expected::Any || group.remove.contains(&tuple.relationship.subject))
                    && tuple.qualifier.expires.is_none_or(|end| end > values::now())
            };
            for tuple in self.restored.state().tuples_where(tenant, &members, usize::MAX, &is_affected)? {
                let member = &tuple.relationship;
                if !self.last.state().has_relationship(tenant, member)?
                    && !history.state().has_relationship(tenant, member)?
                {
                    found.push(format!(
                        "tenant `{tenant}`: {} is in {} again, although SCIM later updated the group without that member",
                        member.subject, group.object
                    ));
                }
            }
        }
        Ok(found)
    }
}

/// Returns a tenant's published index, which is empty if the tenant does not exist, or `None` if it is not in memory.
pub(super) fn index(store: &Store, tenant: &TenantId) -> Option<Arc<TenantIndex>> {
    let reader = store.reader();
    let view = reader.view();
    let is_spilled = matches!(view.tenant(tenant), Some(Stored::Spilled(_)));
    (!is_spilled).then(|| view.resident.tenant(tenant).cloned().unwrap_or_default())
}

fn universe(store: &Store, tenant: &TenantId) -> anyhow::Result<Universe> {
    let rows = store.reader().present()?;
    let mut cursor = ExportCursor::default();
    let mut records = Vec::new();
    loop {
        let page = rows.export(tenant, &mut cursor)?;
        if page.is_empty() {
            return Ok(Universe::of_records(&records));
        }
        records.extend(page);
    }
}

/// Returns the targets of a change that may be part of a command for all tenants. Its record does not say whether it is.
#[expect(clippy::wildcard_enum_match_arm, reason = "a command for all tenants locks or deactivates")]
fn restricted_by(change: &Change) -> Vec<Subject> {
    let mut targets = Vec::new();
    if let Some(ended) = change.result.as_ref().ok().and_then(portcullis_machine::Outcome::offboarded) {
        targets.push(Subject::Object(ended.deactivation.subject.clone()));
    }
    for effect in &change.effects {
        match effect {
            Effect::PutLock { lock, .. } if lock.end.is_none_or(|end| end > values::now()) => {
                targets.push(lock.target.as_subject().clone());
            }
            Effect::PutDeactivation { deactivation, .. } => targets.push(Subject::Object(deactivation.subject.clone())),
            _ => {}
        }
    }
    targets
}

/// Returns one line for each subject.
fn describe(tenant: &TenantId, change: &Change, checks: Vec<&Check>) -> Vec<String> {
    let mut by_subject: BTreeMap<&Subject, Vec<&Check>> = BTreeMap::new();
    for check in checks {
        by_subject.entry(&check.subject).or_default().push(check);
    }
    let meant =
        if change.tenant == *tenant { "meant to remove" } else { "may have missed while the tenant was deleted" };
    let line = |checks: Vec<&Check>| {
        let Check { subject, permission, resource } = checks[0];
        let permission = if permission.as_str() == ANY_OTHER { "*" } else { permission.as_str() };
        let more = if checks.len() > 1 { format!(" and {} more", checks.len() - 1) } else { String::new() };
        format!(
            "tenant `{tenant}`: {subject} regains {permission} on {resource}{more}, which revision {} {meant}",
            change.revision
        )
    };
    by_subject.into_values().map(line).collect()
}

impl Check {
    /// Returns `None` for the access of every object to itself.
    fn of(change: &access::Change) -> Option<Self> {
        let permission = if change.permission == "*" { ANY_OTHER } else { change.permission.as_str() };
        Some(Self {
            subject: change.subject.parse().ok()?,
            permission: permission.parse().ok()?,
            resource: change.resource.parse().ok()?,
        })
    }

    fn may_allow(&self, index: &TenantIndex, at: Timestamp) -> bool {
        let context = EvaluationContext { clock: Some(Clock { reading: at, error_ms: 0 }), context: None };
        let budget = Budget::new(&|| false);
        let (subject_type, key, subject_relation) = match &self.subject {
            Subject::Object(object) => (&object.object_type, Some(&object.key), None),
            Subject::Userset { object, relation } => (&object.object_type, Some(&object.key), Some(relation)),
            Subject::Wildcard(object_type) => (object_type, None, None),
        };
        let query =
            SubjectQuery { permission: &self.permission, resource: &self.resource, subject_type, subject_relation };
        let verdict = match key {
            Some(key) => check_subjects(index, query, std::slice::from_ref(key), context, &budget)
                .ok()
                .and_then(|mut all| all.pop()),
            None => check_anyone(index, query, context, &budget).ok(),
        };
        matches!(verdict, Some(Verdict::Yes | Verdict::Conditional(_)))
    }
}
