//! Collects the values that a change replaces, for its audit record.

use portcullis_machine::elevation::Put;
use portcullis_machine::idp::Put as IdpPut;
use portcullis_machine::openfga::Put as OpenFgaPut;
use portcullis_machine::{Change, Effect, WebhookEffect};
use portcullis_model::{Relationship, Revision, TenantId, Tuple};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Batch;
use crate::state::audit_record::blanked;
use crate::state::keys::{self, Key};
use crate::state::reads::{StoreError, decode};
use crate::state::row;
use crate::state::table::{Global, Table};
use crate::state::tables::relationships::{SCHEMA, TUPLE, qualifier};
use crate::state::tables::{
    access_reviews, audit, cluster, constraints, deactivations, entitlements, externals, grants, idp, locks, openfga,
    requests, risk, roles, routes, strict, targets, tenants, webhooks,
};

/// The rows that one effect replaced or deleted.
#[derive(Default)]
pub(super) struct Replaced(Vec<(Key, Vec<u8>)>);

impl Replaced {
    pub(super) fn push(&mut self, key: &Key, old: &[u8]) {
        self.0.push((key.clone(), old.to_vec()));
    }

    fn row(&self, tag: u8) -> Option<(&[u8], &[u8])> {
        let (key, old) = self.0.iter().find(|(key, _)| keys::tag(key.as_bytes()) == Some(tag))?;
        Some((key.as_bytes(), old.as_slice()))
    }

    fn of<S, K, V: Serialize + DeserializeOwned>(&self, table: &Table<S, K, V>) -> Result<Option<V>, StoreError> {
        self.row(table.info.tag).map(|(key, old)| decode(key, old)).transpose()
    }

    fn tuple(&self, tenant: &TenantId, relationship: &Relationship) -> Result<Option<Effect>, StoreError> {
        let Some((key, old)) = self.row(TUPLE.info.tag) else { return Ok(None) };
        let tuple = Tuple { relationship: relationship.clone(), qualifier: qualifier(key, old)? };
        Ok(Some(Effect::put(tenant.clone(), tuple)))
    }

    /// Returns the effect that would write the value that `effect` replaced. The result is hashed into audit leaves, so
    /// it must never change for an existing effect.
    fn previous(&self, effect: &Effect) -> Result<Option<Effect>, StoreError> {
        Ok(match effect {
            Effect::PutRelationship { tenant, relationship } | Effect::DeleteRelationship { tenant, relationship } => {
                self.tuple(tenant, relationship)?
            }
            Effect::PutTuple { tenant, tuple } => self.tuple(tenant, &tuple.relationship)?,
            Effect::PutRole { tenant, .. } | Effect::DeleteRole { tenant, .. } => {
                self.of(&roles::ROLE)?.map(|role| Effect::PutRole { tenant: tenant.clone(), role })
            }
            Effect::PutRoute { tenant, .. } | Effect::DeleteRoute { tenant, .. } => {
                self.of(&routes::ROUTE)?.map(|route| Effect::PutRoute { tenant: tenant.clone(), route: route.into() })
            }
            Effect::PutGrant { tenant, .. } => {
                self.of(&grants::GRANT)?.map(|grant| Effect::PutGrant { tenant: tenant.clone(), grant: grant.into() })
            }
            Effect::PutSchema { tenant, .. } => {
                self.of(&SCHEMA)?.map(|schema| Effect::PutSchema { tenant: tenant.clone(), schema: schema.into() })
            }
            Effect::PutLock { tenant, .. } | Effect::DeleteLock { tenant, .. } => {
                self.of(&locks::LOCK)?.map(|lock| Effect::PutLock { tenant: tenant.clone(), lock: lock.into() })
            }
            Effect::PutRisk { tenant, .. } | Effect::DeleteRisk { tenant, .. } => {
                self.of(&risk::RISK)?.map(|risk| Effect::PutRisk { tenant: tenant.clone(), risk: risk.into() })
            }
            Effect::PutDeactivation { tenant, .. } | Effect::DeleteDeactivation { tenant, .. } => self
                .of(&deactivations::DEACTIVATION)?
                .map(|old| Effect::PutDeactivation { tenant: tenant.clone(), deactivation: old.into() }),
            Effect::PutQuotas { tenant, .. } => {
                self.of(&tenants::QUOTAS)?.map(|quotas| Effect::PutQuotas { tenant: tenant.clone(), quotas })
            }
            Effect::PutNotBefore { subject, .. } => {
                self.of(&cluster::NOT_BEFORE)?.map(|time| Effect::PutNotBefore { subject: subject.clone(), time })
            }
            Effect::Webhook { tenant, id, effect: WebhookEffect::Put(_) | WebhookEffect::Delete } => {
                self.of(&webhooks::WEBHOOK)?.map(|old| Effect::webhook(tenant, id, WebhookEffect::Put(old.into())))
            }
            Effect::Elevation { tenant, put } => self.previous_elevation(tenant, put)?,
            Effect::Idp { tenant, .. } => self.previous_idp()?.map(|put| put.in_tenant(tenant)),
            Effect::OpenFga { tenant, .. } => {
                let store = self.of(&openfga::STORE)?.map(|old| OpenFgaPut::Store(old.into()));
                let assertions = self.of(&openfga::ASSERTIONS)?.map(|old| OpenFgaPut::Assertions(old.into()));
                store.or(assertions).map(|put| put.in_tenant(tenant))
            }
            Effect::DropTenant(_) => self.of(&tenants::TENANT)?.map(Effect::PutTenant),
            Effect::ActiveVersion(_) => self.of(&cluster::VERSION)?.map(Effect::ActiveVersion),
            Effect::Leases(_) => self.of(&cluster::LEASES)?.map(|old| Effect::Leases(old.into())),
            Effect::Trust(_) => self.of(&cluster::TRUST)?.map(|old| Effect::Trust(old.into())),
            Effect::LeaderPreference(_) => self.of(&cluster::LEADER_PREFERENCE)?.map(Effect::LeaderPreference),
            Effect::HistoryRetention { .. } => {
                self.of(&cluster::HISTORY_RETENTION_S)?.map(|seconds| Effect::HistoryRetention { seconds })
            }
            Effect::SigningKeys(_) => self.of(&audit::SIGNING_KEYS)?.map(|old| Effect::SigningKeys(old.into())),
            Effect::WitnessHead(_) => self.of(&audit::WITNESSED_HEAD)?.map(|old| Effect::WitnessHead(old.into())),
            Effect::Cluster(_)
            | Effect::AdmitNode(_)
            | Effect::RetireNode(_)
            | Effect::PutTenant(_)
            | Effect::Remember { .. }
            | Effect::Forget { .. }
            | Effect::HistoryFloor(_)
            | Effect::RightsReduced(_)
            | Effect::Webhook { .. }
            | Effect::EraseSubject { .. }
            | Effect::Alert { .. }
            | Effect::HoldingsReduced(..)
            | Effect::Import { .. }
            | Effect::Shard(_)
            | Effect::Move { .. }
            | Effect::PruneAudit { .. }
            | Effect::TokenGroups { .. }
            | Effect::PruneChanges { .. } => None,
        })
    }

    /// An effect replaces a row of at most one of these tables.
    fn previous_idp(&self) -> Result<Option<IdpPut>, StoreError> {
        let settings = self.of(&idp::SCIM_SETTINGS)?.map(|old| IdpPut::ScimSettings(old.into()));
        let entry = self.of(&idp::SCIM_ENTRY)?.map(|old| IdpPut::ScimResource(old.into()));
        let alias = self.of(&idp::SCIM_ALIAS)?.map(IdpPut::ScimAlias);
        Ok(settings.or(entry).or(alias).or(self.of(&idp::TRANSMITTER)?.map(|old| IdpPut::Transmitter(old.into()))))
    }

    fn previous_elevation(&self, tenant: &TenantId, put: &Put) -> Result<Option<Effect>, StoreError> {
        let previous = match put {
            Put::Entitlement(_) | Put::NoEntitlement(_) => {
                self.of(&entitlements::ENTITLEMENT)?.map(|old| Put::Entitlement(old.into()))
            }
            Put::Request(_) => self.of(&requests::ACCESS_REQUEST)?.map(|old| Put::Request(old.into())),
            Put::Terms(_) => self.of(&constraints::TERMS)?.map(|old| Put::Terms(old.into())),
            Put::Separation(_) | Put::NoSeparation(_) => {
                self.of(&constraints::SEPARATION)?.map(|old| Put::Separation(old.into()))
            }
            Put::ElevatedOnly(role) | Put::NotElevatedOnly(role) => {
                self.row(constraints::ELEVATED_ONLY.info.tag).map(|_| Put::ElevatedOnly(role.clone()))
            }
            Put::External(_) | Put::NoExternal(_) => {
                self.of(&externals::EXTERNAL)?.map(|old| Put::External(old.into()))
            }
            Put::Strict(..) | Put::NotStrict(_) => self.of(&strict::STRICT)?.map(|(id, role)| Put::Strict(id, role)),
            Put::Target(_) | Put::NoTarget(_) => self.of(&targets::TARGET)?.map(|old| Put::Target(old.into())),
            Put::Mirror(_) | Put::NoMirror(..) => self.of(&targets::MIRROR)?.map(|old| Put::Mirror(old.into())),
            Put::RequestKeepAlive(..) => None,
            Put::RequestGroups(_) => self.of(&requests::REQUEST_GROUPS)?.map(|old| Put::RequestGroups(old.into())),
            Put::RequestTerms(_) => self.of(&requests::REQUEST_TERMS)?.map(|old| Put::RequestTerms(old.into())),
            Put::StrictRequest(_) => self.of(&strict::STRICT_REQUEST)?.map(|old| Put::StrictRequest(old.into())),
            Put::AccessReview(_) => self.of(&access_reviews::ACCESS_REVIEW)?.map(|old| Put::AccessReview(old.into())),
            Put::ReviewedGrant(_) => {
                self.of(&access_reviews::REVIEWED_GRANT)?.map(|old| Put::ReviewedGrant(old.into()))
            }
        };
        Ok(previous.map(|put| Effect::Elevation { tenant: tenant.clone(), put }))
    }
}

impl Batch<'_> {
    /// Records the value that the effect at `position` has just replaced, if any.
    pub(super) fn note_previous(&mut self, position: u64, effect: &Effect) -> Result<(), StoreError> {
        if let Some(previous) = self.replaced.previous(effect)? {
            self.previous.push((position, blanked(previous)));
        }
        self.replaced.0.clear();
        Ok(())
    }

    /// Clears the salt of a change record if `erased` is the row of its previous values. The leaf's hash covers both,
    /// so with the salt, it could confirm a guess of the erased name. From cluster version 10, it also loses its free text.
    pub(super) fn clear_record_salt(&mut self, erased: &Key) -> Result<(), StoreError> {
        if keys::tag(erased.as_bytes()) != Some(audit::PREVIOUS.info.tag) {
            return Ok(());
        }
        let malformed = || StoreError::malformed(erased.as_bytes());
        let revision =
            Revision(u64::from_be_bytes(keys::suffix(erased.as_bytes()).try_into().map_err(|_| malformed())?));
        let key = cluster::CHANGE.key(self.keys, Global, revision);
        let old = self.reads.raw(&key)?.ok_or_else(malformed)?.into_owned();
        let mut change = Change { salt: [0; 16], ..decode::<Change>(key.as_bytes(), &old)? };
        if self
            .erasure
            .as_ref()
            .is_some_and(|erasure| erasure.version() >= portcullis_machine::old_rules::DECLARED_ERASURE)
        {
            portcullis_machine::erasure::Erasure::clear_text(&mut change);
        }
        self.swap(None, &cluster::CHANGE.info, key, Some(old.as_slice()), Some(row::encode(revision, &change)))
    }
}
