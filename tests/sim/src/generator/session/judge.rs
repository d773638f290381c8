//! Reads the nodes' changes into the ledgers, and applies the rules to each change and each call.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use portcullis_machine::{Change, Effect};
use portcullis_model::{GroupId, Revision, Verified};
use portcullis_node::ROOT_GROUP;

use super::{Flight, Landing, Session, TIMEOUT, is_acknowledged, wall_ms};
use crate::generator::checks::{self, Answered, Applied};
use crate::generator::ledger::{Ledger, State, is_bookkeeping};
use crate::generator::shards::{self, Revisions};

/// How long after its acknowledgement a write may become visible, which is longer than any faults last.
const VISIBLE_AFTER_MAX: Duration = Duration::from_secs(25);

impl Session {
    pub(super) fn has_read(&self, revisions: &Revisions) -> bool {
        revisions.iter().all(|(group, revision)| self.ledgers.get(group).is_some_and(|it| it.revision >= *revision))
    }

    /// A call breaks a rule if it does so in every shard that may have answered it. Returns `false` if it is too early to tell.
    pub(super) fn judge(&mut self, flight: &Flight, landing: &Landing) -> bool {
        let (reply, method) = (&landing.reply, flight.call.method);
        // A write may be acknowledged before any node shows it, and OpenFGA's responses do not name its revision.
        let lacks_revision = method.is_openfga() && method.is_write && reply.error.is_none();
        let last = &if lacks_revision { self.revisions() } else { landing.last.clone() };
        let candidates = shards::candidates(&self.ledgers, &flight.call, reply, &flight.first, last);
        let mut verdicts = candidates.iter().map(|group| self.judge_in(*group, flight, landing, last));
        let mut broken = verdicts.next().unwrap_or_default();
        for other in verdicts {
            broken.retain(|(rule, _)| other.iter().any(|(same, _)| same == rule));
        }
        if lacks_revision && !broken.is_empty() && self.world.now() < landing.returned + VISIBLE_AFTER_MAX {
            return false;
        }
        // A failure would lose a new secret, so its call waits for the shards only for half of its time, by the node's clock.
        let has_given_up = ["CreateApiKey", "RotateApiKey"].contains(&method.name())
            && landing.returned >= flight.invoked + TIMEOUT / 3;
        if candidates == [ROOT_GROUP]
            && is_acknowledged(reply)
            && !has_given_up
            && let Some(written) = reply.revision()
        {
            let problem = shards::is_in_force_everywhere(&self.ledgers, &flight.call, written, last).err();
            broken.extend(problem.map(|problem| ("a write to `system` waits for every shard", problem)));
        }
        if self.ledgers.len() > 1 {
            let problem = shards::finds_moving_tenant(&self.ledgers, &flight.call, reply, &flight.first, last).err();
            broken.extend(problem.map(|problem| ("a tenant that moves is never missing", problem)));
        }
        for (rule, problem) in broken {
            let detail = format!("{problem}: call {}, at revisions {:?} to {last:?}", flight.id, flight.first);
            self.found(rule, &flight.call.method.path, detail);
        }
        true
    }

    fn judge_in(
        &self,
        group: GroupId,
        flight: &Flight,
        landing: &Landing,
        last: &Revisions,
    ) -> Vec<(&'static str, anyhow::Error)> {
        let earlier = flight.repeats.as_ref().map(|earlier| earlier.reply());
        // The repetition of a tenant's deletion is answered by the root.
        if earlier.and_then(shards::named_by).is_some_and(|other| other != group) {
            return Vec::new();
        }
        let at = |revisions: &Revisions| revisions.get(&group).copied().unwrap_or_default();
        checks::of_call(&Answered {
            call: &flight.call,
            reply: &landing.reply,
            earlier,
            ledger: &self.ledgers[&group],
            revisions: (at(&flight.first), at(last)),
            // A node treats something as ended once its own clock, which may be ahead, is within its error bound of the end.
            times: (
                wall_ms(flight.invoked),
                wall_ms(landing.returned + Duration::from_millis(2 * self.world.shape.clock_error_ms)),
            ),
        })
    }

    /// Reads the new change records as the archive does, so that they are as they were before any erasure.
    pub(super) fn read_changes(&mut self) -> Result<()> {
        let world = Arc::clone(&self.world);
        let Some(cluster) = world.cluster() else { return Ok(()) };
        let nodes = world.hosts.values().filter_map(|host| host.node());
        let mut replicas: Vec<_> = nodes.flat_map(|node| node.process().replicas()).collect();
        // The root comes first, because the copies of `system` are compared with it.
        replicas.sort_by_key(|replica| replica.group_id());
        for node in replicas {
            let group = node.group_id();
            let after = Revision(self.ledger_of(group).revision);
            if node.visible() <= after {
                continue;
            }
            if node.history().archived().is_none() {
                self.runtime.block_on(node.history().mark_archived(Some((cluster, after))))?;
            }
            let segment = self.runtime.block_on(node.history().archive_segment(cluster, after));
            for record in segment.context("cannot read the changes")?.into_iter().flat_map(|segment| segment.records) {
                self.apply(group, &record.change);
                self.archive.push((group, record));
            }
            self.ledger_of(group).revision = node.visible().0;
        }
        Ok(())
    }

    fn ledger_of(&mut self, group: GroupId) -> &mut Ledger {
        self.ledgers.entry(group).or_insert_with(Ledger::new)
    }

    fn apply(&mut self, group: GroupId, change: &Change) {
        self.undelivered.apply(group, change);
        let ledger = self.ledger_of(group);
        let before = Arc::clone(ledger.latest());
        ledger.apply(change);
        let after = Arc::clone(ledger.latest());
        let place = if group == ROOT_GROUP { String::new() } else { format!(" of shard {group}") };
        let revision = format!("revision {}{place}", change.revision.0);
        let summary = format!("{revision} in {}: {}", change.tenant, self.coverage.add_change(change));
        self.note(format_args!("{summary}"));
        self.results.push(summary);
        let flight = change.reason.as_ref().and_then(|reason| self.by_reason.get(reason.as_str())).cloned();
        // Some commands copy the reason of an earlier call.
        let call =
            if change.actor.verified == Verified::Internal { None } else { flight.as_ref().map(|flight| &flight.call) };
        let broken = if change.effects.iter().any(|effect| matches!(effect, Effect::Move { .. })) {
            let problem = shards::arrives_whole(&self.ledgers, change, &after).err();
            Vec::from_iter(problem.map(|problem| ("a tenant arrives as it was fenced", problem)))
        } else if before.progress == after.progress {
            checks::of_change(&Applied { change, before: &before, after: &after, call })
        } else {
            let problem = shards::copy_matches(&self.ledgers[&ROOT_GROUP], &after).err();
            Vec::from_iter(problem.map(|problem| ("a copy of `system` is the root's", problem)))
        };
        for (rule, problem) in broken {
            self.found(rule, change.command.name(), format!("{problem}: {revision}"));
        }
        if !change.effects.iter().all(is_bookkeeping) {
            let now = self.all_tenants();
            let earlier = std::mem::replace(&mut self.latest, Arc::clone(&now));
            self.aim_probes(&earlier, &now);
            self.is_reconfigured |= before.lease_length != after.lease_length;
        }
    }

    fn all_tenants(&self) -> Arc<State> {
        let mut state = Arc::clone(self.ledgers[&ROOT_GROUP].latest());
        for shard in self.ledgers.values().skip(1) {
            Arc::make_mut(&mut state).add_tenants_of(shard.latest());
        }
        state
    }
}
