//! What a shard reports in a recovery, and how the root compares that with its own rows.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_machine::shard::copy::{Row, Rows};
use portcullis_machine::shard::moves::Transit;
use portcullis_machine::shard::recovery::{Ownership, RootRecovery};
use portcullis_machine::shard::{Put, is_block, relayed_tenant};
use portcullis_machine::{Command, Effect, Read};
use portcullis_model::{GroupId, Object, Revision, TenantId};
use serde::{Deserialize, Serialize};

use super::latest::LatestReader;
use super::reader::Reader;
use super::reads::StoreError;
use super::source::Source;
use super::table::Global;
use super::tables::cluster::CHANGE;
use super::tables::grants::GRANT;
use super::tables::moves::{ARRIVAL, TRANSIT};
use super::tables::shards::{HEAD, PLACEMENT, PROGRESS, RECOVERY, previous_head};
use super::tables::tenants::TENANT;

/// What a shard knows about tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The root's last revision that it has.
    pub position: Revision,
    /// The tenants whose complete data it has, which includes those that it has fenced.
    pub stays: BTreeMap<TenantId, Stay>,
    pub transits: BTreeMap<TenantId, Transit>,
}

/// A tenant's time in one shard. A later one is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stay {
    pub generation: Revision,
    /// The move that began it, or 0.
    pub arrival: Revision,
}

impl Reader {
    pub fn root_recovery(&self) -> Result<Option<RootRecovery>, StoreError> {
        self.reads().get(&RECOVERY, Global, ())
    }

    pub fn ownership(&self, tenant: &TenantId) -> Read<Ownership> {
        Ownership::read(&**self.reads(), tenant)
    }
}

impl LatestReader {
    pub fn claim(&self) -> Result<Claim, StoreError> {
        let rows = &self.rows;
        let transits = rows.all(&TRANSIT, Global)?.into_iter().map(|transit| (transit.of.tenant.clone(), transit));
        let transits: BTreeMap<TenantId, Transit> = transits.collect();
        let arrival = |tenant: &TenantId| Ok::<_, StoreError>(rows.get(&ARRIVAL, tenant, ())?.map(|it| it.id));
        let mut stays = BTreeMap::new();
        let progress = rows.get(&PROGRESS, Global, ())?;
        if progress.is_some() {
            for placed in rows.all(&PLACEMENT, Global)? {
                // The root has yet to hear of its deletion, and no stay can follow this one.
                let is_deleted = rows.get(&TENANT, Global, &placed.tenant)?.is_none();
                let arrival =
                    if is_deleted { Revision(u64::MAX) } else { arrival(&placed.tenant)?.unwrap_or_default() };
                stays.insert(placed.tenant, Stay { generation: placed.generation, arrival });
            }
        } else {
            for own in rows.all(&TENANT, Global)? {
                let transit = transits.get(&own.id);
                if transit.is_some_and(|transit| transit.stage.is_held() && transit.of.to == GroupId::FIRST) {
                    continue;
                }
                let stay = match arrival(&own.id)?.zip(transit) {
                    Some((arrival, transit)) => Stay { generation: transit.of.generation, arrival },
                    None => Stay { generation: own.created, arrival: Revision::default() },
                };
                stays.insert(own.id, stay);
            }
        }
        let position = progress.map(|it| it.position).or(rows.get(&HEAD, Global, ())?).unwrap_or_default();
        Ok(Claim { position, stays, transits })
    }

    /// Returns a shard's copy of `system` without its blocks, and its position.
    pub fn rights(&self, shard: GroupId) -> Result<(Revision, Vec<Row>), StoreError> {
        let mut rows = self.dump(shard)?.into_vec();
        rows.retain(|row| row.is_right() && !matches!(row, Row::Lock(_, Some(lock)) if is_block(lock)));
        Ok((self.rows.get(&PROGRESS, Global, ())?.map(|it| it.position).unwrap_or_default(), rows))
    }

    /// Returns the root's head, and the rows that give it a copy's rights at `position` together with its own later changes.
    ///
    /// It takes new rights only over the tenants in `placed`. Any other may have been deleted and created again, and the root would
    /// give the new owner the data of the old one.
    pub fn merge(
        &self,
        position: Revision,
        copy: Vec<Row>,
        placed: &BTreeSet<TenantId>,
    ) -> Result<(Revision, Vec<Row>), StoreError> {
        let head = self.rows.get(&HEAD, Global, ())?.unwrap_or_default();
        let mut later = Vec::new();
        let mut next = head;
        // Records are not pruned during a recovery.
        while next > position
            && let Some(change) = self.rows.get(&CHANGE, Global, next)?
        {
            next = previous_head(&change).unwrap_or_default();
            // The copy may have a later end for what expired here, and otherwise it expires again.
            let is_expiry = matches!(
                change.command,
                Command::ExpireGrants(_) | Command::ExpireLocks(_) | Command::ExpireRelationships(_)
            );
            if !is_expiry && !change.effects.iter().any(|effect| matches!(effect, Effect::Shard(Put::Recovery(_)))) {
                later.push(change.effects);
            }
        }
        let is_live = |row: &Row| matches!(row, Row::Grant(_, Some(grant)) if grant.state.is_live());
        let id = |row: &Row| if let Row::Grant(id, _) = row { Some(id.clone()) } else { None };
        let live: BTreeSet<_> = copy.iter().filter(|row| is_live(row)).filter_map(id).collect();
        let own = self.dump(GroupId::FIRST)?;
        let mut merged: Rows = without_new_rights(copy, &own.clone().into_vec(), placed).collect();
        for row in later.iter().rev().flatten().filter_map(|effect| Row::of(effect, GroupId::FIRST)) {
            // Starting or extending a grant must not undo its revocation.
            if let Some(id) = id(&row).filter(|id| is_live(&row) && !live.contains(id))
                && self.rows.get(&GRANT, &TenantId::system(), &id)?.is_some_and(|grant| grant.created <= position)
            {
                continue;
            }
            merged.insert(row);
        }
        let mut rows = merged.changed_from(own).into_vec();
        rows.retain(Row::is_right);
        Ok((head, rows))
    }
}

/// Leaves out the grants and parents that the root lacks, and that are about a tenant which could have been recreated in it.
fn without_new_rights(copy: Vec<Row>, own: &[Row], placed: &BTreeSet<TenantId>) -> impl Iterator<Item = Row> {
    let is_doubtful = |scope: &Object| {
        let named = || scope.key.as_str().parse().ok().filter(|_| scope.object_type.as_str() == "tenant");
        let tenant: Option<TenantId> = relayed_tenant(scope).or_else(named);
        tenant.is_some_and(|tenant| !matches!(tenant.as_str(), "system" | "default") && !placed.contains(&tenant))
    };
    let (mut grants, mut parents) = (BTreeSet::new(), BTreeSet::new());
    for row in &copy {
        if let Row::Grant(id, Some(grant)) = row {
            grants.extend(is_doubtful(&grant.scope).then(|| id.clone()));
        } else if let Row::Relationship(relationship, _) = row {
            parents.extend(is_doubtful(&relationship.resource).then(|| relationship.clone()));
        }
    }
    for row in own {
        if let Row::Grant(id, _) = row {
            grants.remove(id);
        } else if let Row::Relationship(relationship, _) = row {
            parents.remove(relationship);
        }
    }
    copy.into_iter().filter(move |row| {
        !(matches!(row, Row::Grant(id, _) if grants.contains(id))
            || matches!(row, Row::Terms(terms) if grants.contains(&terms.grant))
            || matches!(row, Row::Relationship(relationship, _) if parents.contains(relationship)))
    })
}
