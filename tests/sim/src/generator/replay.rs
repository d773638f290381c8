//! Replays a finished history into a store of its own, and checks there what no call shows.
//!
//! The product has three lock rules. Checks have compared the evaluator's with the model. Here the state machine's must enclose
//! the model's, and a restore must list every relationship that the model says has extended a lock. A restore that reapplies the
//! later removals must also leave no request open that they had closed. It must take nothing that the history kept, and fail only
//! over a change that was left out, or over a lock, which a restore never lifts.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use portcullis_machine::elevation::{CloseRequest, Elevation, Put};
use portcullis_machine::removal::{Conflict, Removals, Survey};
use portcullis_machine::{Change, Command, Effect, Refusal};
use portcullis_model::{
    AccessRequest, Clock, Close, GrantState, GroupId, Relationship, RequestState, Revision, TenantId, Verified,
};
use portcullis_storage::state::{ArchivedChange, ReadLimits, ReapplyError, Store};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;

use super::coverage::Coverage;
use super::ledger::{Ledger, State};
use super::model::{Decision, Moment};
use super::restore::open_store;
use super::session::Session;
use super::values::{RESOURCES, USERS};

/// The fewest changes after a restore point that make it worth a restore.
const LATER_MIN: usize = 10;
/// The most effects of a change whose relationships are examined one by one.
const EFFECTS_MAX: usize = 20;
/// A subject and a resource that no lock covers.
const UNLOCKED: &str = "none:none";

/// The replay of one shard's changes.
struct Replay<'a> {
    group: GroupId,
    ledger: &'a Ledger,
    store: Store,
    folder: &'a Path,
    rng: &'a mut StdRng,
    coverage: &'a mut Coverage,
    /// The broken rules, each with the change that broke it.
    broken: Vec<(&'static str, &'static str, String)>,
}

impl Session {
    pub(super) fn replay(&mut self) -> Result<()> {
        let mut broken = Vec::new();
        let Self { ledgers, archive, rng, coverage, .. } = self;
        for (&group, ledger) in &*ledgers {
            let folder = crate::run::folder()?;
            let (folder, store) = (folder.path(), open_store(&folder.path().join("state"), group)?);
            let mut replay = Replay { group, ledger, store, folder, rng, coverage, broken: Vec::new() };
            replay.run(&archive.iter().filter(|(of, _)| *of == group).map(|(_, it)| it).collect::<Vec<_>>())?;
            broken.append(&mut replay.broken);
        }
        for (rule, culprit, detail) in broken {
            self.found(rule, culprit, detail);
        }
        Ok(())
    }
}

impl Replay<'_> {
    fn run(&mut self, records: &[&ArchivedChange]) -> Result<()> {
        // A restore begins and ends within the life of a tenant, so that a name means the same throughout.
        for part in records.split_inclusive(|record| replaces_tenant(&record.change)) {
            let changes: Vec<&Change> = part.iter().map(|it| &it.change).filter(|it| !replaces_tenant(it)).collect();
            let point = self.restore_point(&changes);
            for (nth, record) in part.iter().enumerate() {
                let change = &record.change;
                self.store.replay(record).with_context(|| format!("cannot replay revision {}", change.revision))?;
                let result = self.machine_encloses_model(change);
                self.note("the state machine's lock rule encloses the evaluator's", change, result);
                if point == Some(nth) || (nth == 0 && point.is_some()) {
                    self.list(&changes[nth + 1..])?;
                }
                if point == Some(nth) {
                    self.reapply(change, &changes[nth + 1..])?;
                }
            }
        }
        Ok(())
    }

    /// Prefers a point at which a request is pending whose grant is removed later.
    fn restore_point(&mut self, changes: &[&Change]) -> Option<usize> {
        let is_undone = |nth: &usize| {
            let mut pending = changes[*nth].effects.iter().filter_map(request).filter(|it| is_pending(it));
            pending.any(|request| changes[nth + 1..].iter().any(|later| ends_grant(later, request)))
        };
        let any = (0..changes.len().saturating_sub(LATER_MIN) / 2).choose(self.rng);
        (0..changes.len()).filter(is_undone).choose(self.rng).or(any)
    }

    /// Without caveats and expirations, the two rules must be equal.
    fn machine_encloses_model(&mut self, change: &Change) -> Result<()> {
        let concerns_locks = |effect: &Effect| {
            written(effect).is_some()
                || matches!(
                    effect,
                    Effect::DeleteRelationship { .. } | Effect::PutLock { .. } | Effect::PutSchema { .. }
                )
        };
        let (state, name) = (self.state_after(change), change.tenant.as_str());
        let tenant = state.tenant(name);
        if tenant.locks.is_empty() || tenant.is_importing || !change.effects.iter().any(concerns_locks) {
            return Ok(());
        }
        self.store.publish()?;
        self.coverage.count("check", "LockBounds");
        let is_certain =
            tenant.relationships.values().all(|edge| !edge.is_kept && !edge.has_caveat && edge.end.is_none());
        let (reader, clock) = (self.store.reader(), Clock { reading: change.at, error_ms: 0 });
        for (subject, resource) in pairs() {
            let by_machine = reader.is_access_locked(&change.tenant, clock, &subject.parse()?, &resource.parse()?)?;
            let by_model = until_deleted(&state).is_locked(name, subject, resource);
            let agrees = if by_model == Decision::Deny { !by_machine || !is_certain } else { by_machine };
            ensure!(agrees, "for {subject} on {resource}, it says {by_machine} and the model {by_model:?}");
        }
        Ok(())
    }

    fn list(&mut self, later: &[&Change]) -> Result<()> {
        let Some(last) = later.last().map(|last| self.state_after(last)) else { return Ok(()) };
        let mut removals = survey(later);
        for change in later {
            let listed = self.store.removals(&mut removals, change)?;
            if change.effects.len() > EFFECTS_MAX {
                continue;
            }
            for (tenant, added) in change.effects.iter().filter_map(written) {
                let added = added.to_string();
                if [&self.state_after(change), &last].iter().any(|state| extends_lock(state, tenant, &added)) {
                    self.coverage.count("check", "LockReach");
                    if !listed.iter().any(|removal| removal.text.contains(&added)) {
                        let problem = anyhow::anyhow!("a restore before revision {} omits {added}", later[0].revision);
                        self.note("a restore lists what extends a lock", change, Err(problem));
                    }
                }
            }
        }
        Ok(())
    }

    /// Reapplies the later removals to a copy of the store. Sometimes one is left out, as an accident would be.
    fn reapply(&mut self, point: &Change, later: &[&Change]) -> Result<()> {
        let records = self.state_after(point).records(point.tenant.as_str());
        let pending: Vec<&AccessRequest> =
            records.requests.values().map(|it| &*it.record).filter(|it| is_pending(it)).collect();
        let Some(last) = later.last() else { return Ok(()) };
        let folder = self.folder.join(point.revision.0.to_string());
        self.store.copy_to(&folder)?;
        let mut copy = open_store(&folder, self.group)?;
        // This stands for the record of the restore, which is made after the last change.
        let at = later.iter().fold(point.at, |at, change| at.max(change.at)).plus_ms(60_000);
        let restore = Change { revision: Revision(last.revision.0 + 1), at, effects: Vec::new(), ..point.clone() };
        let mut reached = restore.revision;
        copy.replay(&ArchivedChange { change: restore, version: None, is_altered: false })?;
        let history = self.ledger.between(point.revision.0, last.revision.0);
        let may_skip = self.rng.random_bool(0.5);
        let mut except = Vec::new();
        let closes_any = |change: &&&Change| pending.iter().any(|request| closes(change, request));
        let accident = match later.iter().find(closes_any) {
            Some(change) if self.rng.random_bool(0.3) => Some(change.revision),
            _ => None,
        };
        let (mut removals, mut closed) = (survey(later), BTreeMap::new());
        for change in later {
            let found = copy.removals(&mut removals, change)?;
            if accident == Some(change.revision) || (may_skip && !found.is_empty() && self.rng.random_bool(0.1)) {
                except.push(change.revision.0);
                continue;
            }
            let describe = |what: String| anyhow::anyhow!("a restore to {}, except {except:?}: {what}", point.revision);
            match copy.reapply(change, &found) {
                Err(ReapplyError::Conflict(Conflict::Refused(refusal))) => {
                    if except.is_empty() && !protects_lock(&refusal) {
                        self.note("a restore can reapply every change", change, Err(describe(refusal.to_string())));
                    }
                    except.push(change.revision.0);
                    continue;
                }
                result => result?,
            };
            copy.publish()?;
            let upto = copy.applied().map_or(reached, |id| Revision(id.index));
            if upto > reached {
                let written = copy.reader().changes(reached, upto, ReadLimits { records: 1_000, bytes: usize::MAX })?;
                let mut effects = written.records.iter().flat_map(|record| &record.change.effects);
                if let Some(effect) = effects.find(|effect| takes_what_was_kept(history, effect)) {
                    self.note(
                        "a restore takes only what the history took",
                        change,
                        Err(describe(format!("{effect:?}"))),
                    );
                }
                reached = upto;
            }
            for request in pending.iter().filter(|request| change.tenant == point.tenant && closes(change, request)) {
                closed.entry(&request.id).or_insert(*change);
                if ends_grant(change, request) {
                    self.coverage.count("check", "Reapply");
                }
            }
        }
        copy.publish()?;
        let restored = copy.reader().present()?;
        for (id, change) in closed {
            if restored.access_request(&point.tenant, id)?.is_some_and(|request| is_pending(&request)) {
                let problem =
                    anyhow::anyhow!("`{id}` is pending after a restore to {}, except {except:?}", point.revision);
                self.note("a restore reopens no request", change, Err(problem));
            }
        }
        Ok(())
    }

    fn state_after(&self, change: &Change) -> Arc<State> {
        Arc::clone(&self.ledger.between(change.revision.0, change.revision.0)[0].1)
    }

    fn note(&mut self, rule: &'static str, change: &Change, result: Result<()>) {
        if let Err(problem) = result {
            let detail = format!("{problem:#}: revision {} of shard {}", change.revision.0, self.group);
            self.broken.push((rule, change.command.name(), detail));
        }
    }
}

fn protects_lock(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::SchemaLocked { .. }
            | Refusal::LockOnGrants(_)
            | Refusal::LockPath { .. }
            | Refusal::LockedDefinition { .. }
    )
}

/// Returns whether an effect removes something permanent that every state of the history had.
fn takes_what_was_kept(history: &[(u64, Arc<State>)], effect: &Effect) -> bool {
    let always = |tenant: &TenantId, has: &dyn Fn(&super::model::Tenant) -> bool| {
        history.iter().all(|(_, state)| has(&state.tenant(tenant.as_str())))
    };
    let covers = |patterns: &[String], permission: &str| {
        patterns.iter().any(|it| it == permission || it.strip_suffix('*').is_some_and(|of| permission.starts_with(of)))
    };
    match effect {
        Effect::DeleteRelationship { tenant, relationship } => {
            let text = relationship.to_string();
            always(tenant, &|it| it.relationships.get(text.as_str()).is_some_and(|edge| edge.end.is_none()))
        }
        Effect::PutGrant { tenant, grant } if !grant.state.gives() => {
            always(tenant, &|it| it.grants.get(grant.id.as_str()).is_some_and(|it| it.is_active && it.end.is_none()))
        }
        Effect::DeleteRole { tenant, role } => always(tenant, &|it| it.roles.contains_key(role.as_str())),
        Effect::PutRole { tenant, role } => {
            let id = role.id.as_str();
            let Some(first) = history[0].1.tenant(tenant.as_str()).roles.get(id).cloned() else { return false };
            let left: Vec<String> = role.permissions.iter().map(ToString::to_string).collect();
            let mut lost = first.permissions.iter().filter(|it| !covers(&left, it));
            lost.any(|lost| always(tenant, &|it| it.roles.get(id).is_some_and(|it| covers(&it.permissions, lost))))
        }
        _ => false,
    }
}

fn replaces_tenant(change: &Change) -> bool {
    change.effects.iter().any(|effect| {
        matches!(
            effect,
            Effect::PutTenant(_)
                | Effect::DropTenant(_)
                | Effect::Import { .. }
                | Effect::Move { .. }
                | Effect::Shard(_)
                | Effect::EraseSubject { .. }
        )
    })
}

fn survey(later: &[&Change]) -> Removals {
    let mut survey = Survey::default();
    for change in later {
        survey.add(change);
    }
    Removals::new(survey)
}

/// Returns each user and each resource, with a counterpart that no lock covers.
fn pairs() -> impl Iterator<Item = (&'static str, &'static str)> {
    USERS.map(|user| (user, UNLOCKED)).into_iter().chain(RESOURCES.map(|resource| (UNLOCKED, resource)))
}

fn until_deleted(state: &State) -> Moment<'_> {
    Moment { ends_late: true, ..state.at(i64::MIN) }
}

/// Returns whether locks would cover less without a relationship.
fn extends_lock(state: &State, tenant: &TenantId, relationship: &str) -> bool {
    let name = tenant.as_str();
    if state.tenant(name).locks.is_empty() {
        return false;
    }
    let mut without = state.clone();
    if let Some(facts) = without.facts.tenants.get_mut(name) {
        Arc::make_mut(&mut Arc::make_mut(facts).relationships).remove(relationship);
    }
    pairs().any(|(subject, resource)| {
        let [with, without] = [state, &without].map(|state| until_deleted(state).is_locked(name, subject, resource));
        with > without
    })
}

/// Returns whether a caller's command would have closed a request, had it still been pending.
fn closes(change: &Change, pending: &AccessRequest) -> bool {
    let is_closed = |later: &AccessRequest| {
        use RequestState::{Cancelled, Denied, Withdrawn};
        later.id == pending.id && matches!(later.state, Cancelled { .. } | Denied { .. } | Withdrawn { .. })
    };
    let is_orphaned = |effect: &Effect| match effect {
        Effect::Elevation { put: Put::NoEntitlement(id), .. } => *id == pending.entitlement,
        _ => false,
    };
    let cancels = |close: &CloseRequest| close.how == Close::Cancel && close.request == pending.id;
    let is_cancelled_late = change.repeats.is_none()
        && change.result.as_ref().is_err_and(|refusal| refusal.reason() == "REQUEST_CLOSED")
        && matches!(&change.command, Command::Elevate(Elevation::Close(close)) if cancels(close));
    is_cancelled_late
        || ends_grant(change, pending)
        || change.effects.iter().any(|effect| request(effect).is_some_and(is_closed) || is_orphaned(effect))
}

/// Returns whether a caller's command ends the grant of a request. A restored cluster repeats expirations by itself.
fn ends_grant(change: &Change, request: &AccessRequest) -> bool {
    change.actor.verified != Verified::Internal
        && change.effects.iter().any(|effect| {
            matches!(effect, Effect::PutGrant { grant, .. } if grant.id == request.id
                && matches!(grant.state, GrantState::Revoked { .. } | GrantState::Relinquished { .. }))
        })
}

fn written(effect: &Effect) -> Option<(&TenantId, &Relationship)> {
    match effect {
        Effect::PutRelationship { tenant, relationship } => Some((tenant, relationship)),
        Effect::PutTuple { tenant, tuple } => Some((tenant, &tuple.relationship)),
        _ => None,
    }
}

fn request(effect: &Effect) -> Option<&AccessRequest> {
    if let Effect::Elevation { put: Put::Request(request), .. } = effect { Some(request) } else { None }
}

fn is_pending(request: &AccessRequest) -> bool {
    request.state == RequestState::Pending
}
