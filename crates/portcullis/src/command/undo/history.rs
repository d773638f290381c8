//! Finds the steps that reverse a change, and those that the later audit records rule out.
//!
//! A later record that concerns an item takes it out of the plan. Its request counts as well as its changes: delete all viewers at
//! revision 10, and Bob's at 12. Revision 12 changes nothing, yet undoing 10 must not bring Bob back.
//!
//! Some records only raise a doubt, such as a refused removal or a deactivation. A step in doubt is left out unless it only takes
//! access, because restoring a document's viewers without its bans would allow more than it ever did.
//!
//! No reason to leave a step out proves that the others are safe without it: the later record may be a second mistake, or may have
//! succeeded only because of the first. [`History::check_left_out`] therefore ignores the reasons.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use portcullis_cli::{Global, output};
use portcullis_client::{Client, v1};
use portcullis_machine::command::{Links, Update};
use portcullis_machine::removal::Force;
use portcullis_machine::{Command, Impact, Touch};
use portcullis_model::{GroupId, Object, Relationship, Subject, TenantId, Tuple};
use portcullis_schema::{Schema, is_container_link};
use serde_json::Value;
use v1::read_records_request::From;

use super::record::{Record, grant_filter, parse, text, update_to};
use super::step::{RESTORED, Step, has_expired, impacts, is_copy, selects};
use crate::command::configuration::{self, Comparison};
use crate::command::pages::all_pages;
use crate::command::{audit, schema, tenant_group, update_plan};

/// Number of grants that are read at a time.
const LOOKUPS_MAX: usize = 16;
const BY_HAND: &str =
    "write the earlier values yourself, or take them from a backup that you restore beside the cluster";

pub(super) struct History {
    pub(super) tenant: TenantId,
    pub(super) revision: u64,
    pub(super) headline: String,
    pub(super) items: Vec<Item>,
    /// The position of each relationship's item. All other items follow these.
    positions: BTreeMap<Relationship, usize>,
    /// The relationships that get a caveat or an expiration back, which can end a lock's cover as a removal does.
    pub(super) narrowed: BTreeSet<Relationship>,
    /// The target of each later lock that is still in place.
    pub(super) locks: BTreeMap<String, String>,
    /// Counts later locks, because an id can be used again.
    pub(super) locks_added: usize,
    /// Whether the tenant had a lock of any age when the run began.
    has_locks: bool,
    schemas: Vec<Schema>,
    group: Option<GroupId>,
    next_index: u64,
}

pub(super) struct Item {
    pub(super) step: Step,
    pub(super) status: Status,
    pub(super) doubt: Option<String>,
    /// Whether a later change has deleted the relationship, or ended the grant's copy.
    is_gone: bool,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Status {
    Planned,
    Undone(u64),
    LeftOut(String),
}

impl History {
    pub(super) async fn read(client: &Client, global: &Global, revision: u64) -> anyhow::Result<Self> {
        let tenant = configuration::tenant(client, global).await?;
        ensure!(
            tenant != TenantId::system(),
            "`system` holds keys and rights, which are never restored: use `key create`, `grant` or `revoke`"
        );
        let group = tenant_group(client).await?;
        // A deleted tenant still has records, which lead to a better remedy.
        let (index, record) = match find(client, &tenant, revision).await {
            Err(error) if group.is_none() => {
                return Err(error.context(format!("tenant `{tenant}` does not exist, or you may not use it")));
            }
            found => found?,
        };
        check_reversible(&record, &tenant)?;
        let [caller, time] = [&record.json["actor"]["caller"], &record.json["time"]].map(text);
        let request = v1::ListLocksRequest { tenant: tenant.to_string(), ..Default::default() };
        let all_locks: Vec<v1::Lock> = all_pages!(client.list_locks(request).locks)?;
        let mut history = Self {
            headline: format!("revision {revision} of tenant {tenant}: {} by {caller} at {time}", record.command),
            tenant,
            revision,
            items: Vec::new(),
            positions: BTreeMap::new(),
            narrowed: BTreeSet::new(),
            locks: BTreeMap::new(),
            locks_added: 0,
            has_locks: !all_locks.is_empty(),
            schemas: schema::all_stored(client, global).await?,
            group,
            next_index: index + 1,
        };
        history.add_items(client, &record).await?;
        history.catch_up(client).await?;
        for item in &mut history.items {
            if let Some(why) = item.step.obstacle() {
                item.settle(Status::LeftOut(why.to_owned()));
            }
        }
        history.resolve_doubts(client).await?;
        Ok(history)
    }

    /// Takes the records since the last call into account.
    pub(super) async fn catch_up(&mut self, client: &Client) -> anyhow::Result<()> {
        let request = records_from(&self.tenant, From::Index(self.next_index));
        let next = audit::read_records(client, request, |record| self.note(&Record::parse(&record)?)).await;
        ensure!(tenant_group(client).await? == self.group, "the tenant has just been moved or deleted: {BY_HAND}");
        self.next_index = next?;
        Ok(())
    }

    /// Returns the positions of the items that are left out.
    pub(super) fn left_out(&self) -> Vec<usize> {
        (0..self.items.len()).filter(|at| matches!(self.items[*at].status, Status::LeftOut(_))).collect()
    }

    /// Names each step that is left out although it may take access, and fails if the plan may also give access. A plan that passes
    /// allows no more than the present state does, or no more than the whole undo would.
    pub(super) async fn check_left_out(&self, client: &Client, access: &Comparison) -> anyhow::Result<()> {
        let is_missing =
            |item: &&Item| matches!(item.status, Status::LeftOut(_)) && !item.step.update().is_some_and(has_expired);
        let missing: Vec<&Step> = self.items.iter().filter(is_missing).map(|item| &item.step).collect();
        let missing_impacts = impacts(client, &missing)
            .await
            .context("cannot tell whether what is left out takes access (--allow-partial skips this check)")?;
        let mut warnings = Vec::new();
        for (step, impact) in missing.iter().zip(missing_impacts) {
            if matches!(impact, Impact::Takes | Impact::Both) {
                warnings.push(format!("`{} {step}` is left out, although it may take access", step.action()));
            }
        }
        if warnings.is_empty() {
            return Ok(());
        }
        output::warnings(&warnings);
        let planned: Vec<&Step> = self.items.iter().filter(|item| item.is_planned()).map(|item| &item.step).collect();
        // While there is a lock, many deletions count as giving access. The rehearsal shows whether they do.
        let gives_nothing = access.incomplete.is_none()
            && !access.not_compared.iter().any(|what| what == crate::command::configuration::access::OLDER_MODELS)
            && access.conditional == 0
            && access.changes.iter().all(|change| change.after < change.before);
        let is_safe = |(step, impact): (&&Step, Impact)| {
            matches!(impact, Impact::Takes | Impact::None)
                || (gives_nothing && step.update().is_some_and(|it| update_plan::lifts_no_ban(&self.schemas, it)))
        };
        ensure!(
            planned.iter().zip(impacts(client, &planned).await?).all(is_safe),
            "without the changes in the warnings, the others may bypass a ban or a lock: make those that you want with \
             `relationship touch` or `relationship delete`, and run it again with --allow-partial"
        );
        Ok(())
    }

    /// Warns of the relationships and grants that the mistake added or extended, and that stay. Returns whether there are any.
    pub(super) fn warn_of_additions(&self) -> bool {
        let is_addition = |step: &&Step| {
            !step.restores() || step.update().is_some_and(|update| self.narrowed.contains(update.relationship()))
        };
        let left_out = self.left_out().into_iter().map(|at| &self.items[at]).filter(|item| !item.is_gone);
        let staying: Vec<&Step> = left_out.map(|item| &item.step).filter(is_addition).collect();
        let Some(example) = staying.first() else { return false };
        output::warnings(&[format!(
            "the undo is incomplete, because {} of the mistake's additions stay in place, such as `{example}`: remove them yourself \
             once that is safe",
            staying.len()
        )]);
        true
    }

    async fn add_items(&mut self, client: &Client, record: &Record) -> anyhow::Result<()> {
        let mut steps = Vec::new();
        let mut grants = Vec::new();
        let mut others = Vec::new();
        let mut remains = BTreeMap::new();
        for change in record.changes() {
            match text(&change["kind"]) {
                "relationship" => {
                    let update = update_to(change, "before")?;
                    // One write may change a relationship twice. The first change has the old value, and the last one the new.
                    remains.insert(update.relationship().clone(), !change["after"].is_null());
                    self.positions.entry(update.relationship().clone()).or_insert_with(|| {
                        steps.push(Step::Update(update));
                        steps.len() - 1
                    });
                }
                "grant" => grants.push((text(&change["after"]["id"]).to_owned(), change["before"].is_null())),
                // A grant's labels.
                "terms" => {}
                kind => others.push(Step::Other(format!("{kind} {}", text(&change["after"]["id"])))),
            }
        }
        for step in &mut steps {
            let Some(update) = step.update().filter(|it| remains[it.relationship()]) else { continue };
            if has_expired(update) {
                // Leaving it out would keep a relationship that only the mistake has kept from expiring.
                *step = Step::Update(Update::Delete(update.relationship().clone()));
            } else if matches!(update, Update::TouchQualified(_)) {
                self.narrowed.insert(update.relationship().clone());
            }
        }
        let revision = self.revision;
        let lookups = stream::iter(grants).map(|(id, is_new)| async move {
            let answer = client.get_grant(v1::GetGrantRequest { id: id.clone(), ..Default::default() }).await;
            let old = match answer {
                Err(error) if error.reason() == "GRANT_NOT_FOUND" => {
                    bail!("the grant `{id}` is beyond the tenant's retained history: {BY_HAND}")
                }
                answer => Box::new(answer?.grant.unwrap_or_default()),
            };
            anyhow::Ok(if is_new {
                Step::Revoke(old)
            } else {
                Step::Grant { old, id: format!("{id}{RESTORED}{revision}") }
            })
        });
        steps.extend(lookups.buffered(LOOKUPS_MAX).try_collect::<Vec<_>>().await?);
        steps.extend(others);
        self.items =
            steps.into_iter().map(|step| Item { step, status: Status::Planned, doubt: None, is_gone: false }).collect();
        Ok(())
    }

    fn note(&mut self, record: &Record) -> anyhow::Result<()> {
        if !record.json["repeats"].is_null() {
            return Ok(());
        }
        let by = format!("revision {} ({})", record.revision, record.command);
        let is_gap =
            matches!(record.command.as_str(), "TakeOver" | "ImportRecords" | "RestoreCluster" | "RecoverGroup")
                || record.changes().iter().any(|change| change["kind"] == "tenant");
        ensure!(
            !is_gap || record.is_refused(),
            "{by} deleted, moved or restored the tenant, so this log may lack later removals: {BY_HAND}"
        );
        for change in record.changes() {
            // The others are rights over the tenant.
            if change["tenant"] == self.tenant.as_str() {
                self.note_change(record, change, &by)?;
            }
        }
        if !is_gap && let Some(command) = record.request()? {
            self.note_request(record, &command, &by);
        }
        // The leader proposes it in `system`, so the tenant sees only its changes.
        if record.command == "CompleteAccessReview" {
            self.doubt(|step| step.restored_grant().is_some(), &format!("{by} might have removed it"));
        }
        Ok(())
    }

    fn note_change(&mut self, record: &Record, change: &Value, by: &str) -> anyhow::Result<()> {
        let after = &change["after"];
        match (text(&change["kind"]), change.get("removed")) {
            ("relationship", _) => {
                let update = update_to(change, "after")?;
                if let Some(item) = self.item_of(&update) {
                    item.is_gone = after.is_null();
                    if item.step.update() == Some(&update) {
                        item.settle(Status::Undone(record.revision));
                    } else if record.command != "ExpireRelationships" {
                        // An expiration is nobody's decision, and may be the mistake itself.
                        item.status = Status::LeftOut(format!("{by} changed it"));
                    }
                }
            }
            ("grant", _) => {
                let changed = text(&after["id"]);
                let same_access = grant_filter(after);
                let is_new = change["before"].is_null();
                // Only the final states have fields.
                let has_ended = after["state"].is_object();
                let is_own = is_new && changed.ends_with(&format!("{RESTORED}{}", self.revision));
                let is_decision = !is_own && (is_new || (has_ended && record.command != "ExpireGrants"));
                for item in &mut self.items[self.positions.len()..] {
                    let status = match &item.step {
                        Step::Revoke(grant) if grant.id == changed && has_ended => Status::Undone(record.revision),
                        Step::Revoke(grant) if is_copy(changed, &grant.id) => {
                            item.is_gone = has_ended;
                            if is_new {
                                item.status = Status::LeftOut(format!("{by} restored it as {changed}: revoke that"));
                            }
                            continue;
                        }
                        Step::Grant { id, .. } if id == changed => Status::Undone(record.revision),
                        Step::Grant { old, .. } if is_decision && selects(&same_access, old) => {
                            Status::LeftOut(format!("{by} granted or revoked the same access"))
                        }
                        Step::Update(_) | Step::Grant { .. } | Step::Revoke(_) | Step::Other(_) => continue,
                    };
                    item.settle(status);
                }
            }
            ("deactivation", None) => {
                let subject: Object = parse(&after["subject"])?;
                self.doubt(|step| step.names(|object| *object == subject), &format!("{by} deactivated {subject}"));
            }
            // A role that has the name now may be another one.
            ("role", Some(role)) => self.doubt(
                |step| step.restored_grant().is_some_and(|grant| grant.role == text(role)),
                &format!("{by} deleted its role"),
            ),
            ("lock", None) => {
                self.locks.insert(text(&after["id"]).to_owned(), text(&after["target"]).to_owned());
                self.locks_added += 1;
            }
            ("lock", Some(lock)) => _ = self.locks.remove(text(&lock["id"])),
            _ => {}
        }
        Ok(())
    }

    fn note_request(&mut self, record: &Record, command: &Command, by: &str) {
        for update in command.updates() {
            let update = &match update.qualifier_after() {
                Some(qualifier) => Update::touch(Tuple { relationship: update.relationship().clone(), qualifier }),
                None => update.clone(),
            };
            let Some(item) = self.item_of(update).filter(|item| item.step.update() != Some(update)) else { continue };
            let existed = text(&record.json["refusal"]["RelationshipExists"]) == update.relationship().to_string();
            let verb = if matches!(update, Update::Delete(_)) { "would have removed it" } else { "wrote it again" };
            item.rule_out(format!("{by} {verb}"), existed || !record.is_refused());
        }
        let request = command.request(&self.tenant);
        let selected: Vec<&Touch> =
            request.selected.iter().filter(|it| !matches!(it, Touch::Relationship(..))).collect();
        if selected.is_empty() {
            return;
        }
        let is_selected = |step: &Step, touch: &Touch| step.is_selected(touch, request.labels);
        // A provider's record has only a part of its request, which may also have named the members that the undo would remove.
        let is_provider = matches!(command, Command::Idp(_));
        let mut matched: Vec<&mut Item> =
            self.items.iter_mut().filter(|it| it.step.restores() || is_provider).collect();
        matched.retain(|item| selected.iter().any(|touch| is_selected(&item.step, touch)));
        // Without the mistake, a lock or the command's own limit might have stopped the removal.
        let is_whole = request.force > Force::Possible
            && !(is_provider || record.is_refused())
            && request.object.is_none_or(|(_, links)| links == Links::Delete && !self.has_locks)
            && request.max.is_none_or(|max| (record.changes().len() + matched.len()) as u64 <= max);
        // The log does not tell a filter for `group:**` from one for `group:**#*`.
        let is_ambiguous = matches!(command, Command::DeleteTuples(it)
            if it.filter.subject.as_ref().is_some_and(|subject| subject.relation.is_none()));
        for item in matched {
            let is_userset = |update: &Update| matches!(update.relationship().subject, Subject::Userset { .. });
            let may_be_kept = |update: &Update| {
                let link = update.relationship();
                matches!(command, Command::OffboardSubject(_))
                    && (is_container_link(&self.schemas, link)
                        || !update_plan::lifts_no_ban(&self.schemas, &Update::Delete(link.clone())))
            };
            let is_certain =
                is_whole && !item.step.update().is_some_and(|it| (is_ambiguous && is_userset(it)) || may_be_kept(it));
            item.rule_out(format!("{by} {} have removed it", if is_certain { "would" } else { "might" }), is_certain);
        }
    }

    fn item_of(&mut self, update: &Update) -> Option<&mut Item> {
        self.items.get_mut(*self.positions.get(update.relationship())?)
    }

    fn doubt(&mut self, matches: impl Fn(&Step) -> bool, why: &str) {
        for item in self.items.iter_mut().filter(|item| matches(&item.step)) {
            item.rule_out(why.to_owned(), false);
        }
    }

    async fn resolve_doubts(&mut self, client: &Client) -> anyhow::Result<()> {
        let open: Vec<&mut Item> = self.items.iter_mut().filter(|it| it.is_planned() && it.doubt.is_some()).collect();
        let steps: Vec<&Step> = open.iter().map(|item| &item.step).collect();
        let impacts = impacts(client, &steps).await?;
        for (item, impact) in open.into_iter().zip(impacts) {
            if let (Some(why), Impact::Gives | Impact::Both) = (item.doubt.take(), impact) {
                item.status = Status::LeftOut(why);
            }
        }
        Ok(())
    }
}

impl Item {
    pub(super) fn is_planned(&self) -> bool {
        self.status == Status::Planned
    }

    fn settle(&mut self, status: Status) {
        if self.is_planned() {
            self.status = status;
        }
    }

    fn rule_out(&mut self, why: String, is_certain: bool) {
        if is_certain {
            self.settle(Status::LeftOut(why));
        } else if self.is_planned() {
            self.doubt.get_or_insert(why);
        }
    }
}

/// Returns the tenant's record of a revision, and the index of its leaf.
async fn find(client: &Client, tenant: &TenantId, revision: u64) -> anyhow::Result<(u64, Record)> {
    let first = audit::first_record(client, records_from(tenant, From::Revision(revision))).await.map_err(|error| {
        let is_pruned = error
            .downcast_ref::<portcullis_client::Error>()
            .is_some_and(|it| matches!(it.reason(), "CHANGES_PRUNED" | "LEAVES_PRUNED"));
        if is_pruned { error.context(format!("it is beyond the retained history: {BY_HAND}")) } else { error }
    })?;
    let first = first.map(|first| Record::parse(&first).map(|record| (first.index, record))).transpose()?;
    first.filter(|(_, record)| record.revision == revision).with_context(|| {
        format!(
            "tenant `{tenant}` has no such change in its present shard: check --tenant, and give the number after `revision` \
             in `audit tail --tenant {tenant}`"
        )
    })
}

fn check_reversible(record: &Record, tenant: &TenantId) -> anyhow::Result<()> {
    let command = record.command.as_str();
    ensure!(!record.is_refused(), "that `{command}` was refused, so it changed nothing: see `audit tail`");
    if let Some(original) = record.json["repeats"].as_u64() {
        bail!("it is a retry, which changed nothing: undo revision {original}");
    }
    let remedy = match command {
        "DeleteTenant" | "ReleaseTenant" => {
            "restore a backup beside the cluster, and copy the tenant with `tenant export` and `tenant import`"
        }
        _ if record.json["tenant"] != tenant.as_str() => {
            bail!(
                "that `{command}` belongs to `system`, whose changes are never undone: grant or revoke the access yourself"
            )
        }
        "WriteRelationships"
        | "WriteTuples"
        | "ReplaceSubjects"
        | "DeleteRelationships"
        | "DeleteTuples"
        | "DeleteObject"
        | "CreateGrant"
        | "RevokeGrants"
        | "RevokeByFilter" => {
            ensure!(!record.changes().is_empty(), "that `{command}` changed nothing: see `audit tail`");
            ensure!(record.json["beforeRecorded"] == true, "its record lacks the earlier values: {BY_HAND}");
            return Ok(());
        }
        "CreateLock" => "use `lock remove`",
        "DeactivateSubject" | "OffboardSubject" => "lift the deactivation, and grant what `audit show` lists again",
        "Provision" | "ProvisionWithAliases" | "Deprovision" => "correct it at the identity provider",
        _ => "write the earlier values again, which `audit show` prints",
    };
    bail!("it is a `{command}`, and only writes of relationships and grants can be undone: {remedy}")
}

fn records_from(tenant: &TenantId, from: From) -> v1::ReadRecordsRequest {
    v1::ReadRecordsRequest { tenant: tenant.to_string(), from: Some(from), whole: true, ..Default::default() }
}
