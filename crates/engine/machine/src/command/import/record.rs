//! The records that make up a tenant. Revisions have no meaning in another cluster, so an import ignores and replaces them.

use portcullis_model::{
    AccessRequest, AccessReview, Deactivation, Entitlement, External, Grant, GrantConstraints, Lock, Quotas,
    ReviewedGrant, Risk, Role, Route, Separation, Tuple,
};
use serde::{Deserialize, Serialize};

use crate::command::{CreateWebhook, WriteAssertions, WriteSchema};
use crate::elevation::{RequestGroups, RequestTerms, StrictRequest};
use crate::idp::{Alias, Entry, Ownership, ScimSettings, Transmitter};
use crate::openfga::{Model, Store};

/// The maximum total [weight](Record::weight) of the records in one command.
pub const WEIGHT_MAX: usize = 1_000;

/// One item of a tenant, with everything that is stored beside it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, strum::EnumDiscriminants)]
#[strum_discriminants(
    name(RecordKind),
    doc = "The kind of a record. Kinds are imported in ascending order, so that a record depends only on earlier ones.",
    derive(Serialize, Deserialize, strum::IntoStaticStr, strum::EnumString),
    strum(serialize_all = "snake_case")
)]
pub enum Record {
    Schema(WriteSchema),
    /// A role, and whether it is elevated-only.
    Role(Box<Role>, bool),
    Separation(Box<Separation>),
    /// An entitlement, and whether it is strict.
    Entitlement(Box<Entitlement>, bool),
    Lock(Box<Lock>),
    Deactivation(Box<Deactivation>),
    External(Box<External>),
    Risk(Box<Risk>),
    Relationship(Box<Tuple>),
    /// A grant, live or not.
    Grant(Box<GrantRecord>),
    /// An access request, open or not.
    Request(Box<RequestRecord>),
    /// A grant under an access review. It precedes the review, which may become due during the import.
    ReviewedGrant(Box<ReviewedGrant>),
    /// An access review, open or not.
    AccessReview(Box<AccessReview>),
    /// The quotas. They follow the data, which may exceed them.
    Quotas(Quotas),
    /// A webhook. Webhooks come last, so that they deliver no event of an import that is abandoned.
    Webhook(Box<CreateWebhook>),
    Route(Box<Route>),
    ScimSettings(Box<ScimSettings>),
    /// A provisioned user or group.
    ScimResource(Box<Entry>),
    Transmitter(Box<Transmitter>),
    RequestTerms(Box<RequestTerms>),
    /// Another name of a provisioned user.
    ScimAlias(Box<Alias>),
    DeactivationOwner(Ownership),
    /// An OpenFGA store. What it derives from its models is ignored.
    Store(Box<Store>),
    Model(Box<Model>),
    Assertions(Box<WriteAssertions>),
    RequestGroups(Box<RequestGroups>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantRecord {
    pub grant: Grant,
    pub terms: Option<GrantConstraints>,
    /// Whether it was made under an entitlement that has been deleted, although another may have the same ID.
    pub entitlement_deleted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRecord {
    pub request: AccessRequest,
    /// Its approved permissions and its renewals, if it has any.
    pub strict: Option<StrictRequest>,
    /// Whether its entitlement has been changed or deleted since it was made.
    pub entitlement_changed: bool,
}

impl Record {
    pub fn kind(&self) -> RecordKind {
        self.into()
    }

    /// Returns what distinguishes the record from the others of its kind.
    pub fn key(&self) -> String {
        match self {
            Self::Schema(_) | Self::Quotas(_) | Self::ScimSettings(_) | Self::Store(_) => String::new(),
            Self::Model(model) => model.id.to_string(),
            Self::Assertions(assertions) => assertions.model.to_string(),
            Self::ScimResource(entry) => entry.id.to_string(),
            Self::DeactivationOwner(ownership) => ownership.subject.to_string(),
            Self::ScimAlias(alias) => alias.object.to_string(),
            Self::Transmitter(transmitter) => transmitter.id.to_string(),
            Self::Role(role, _) => role.id.to_string(),
            Self::Separation(separation) => separation.id.to_string(),
            Self::Entitlement(entitlement, _) => entitlement.id.to_string(),
            Self::Lock(lock) => lock.id.to_string(),
            Self::Route(route) => route.id().to_string(),
            Self::Deactivation(deactivation) => deactivation.subject.to_string(),
            Self::External(external) => external.subject.to_string(),
            Self::Risk(risk) => risk.subject.to_string(),
            Self::Relationship(tuple) => tuple.relationship.to_string(),
            Self::Grant(record) => record.grant.id.to_string(),
            Self::Request(record) => record.request.id.to_string(),
            Self::RequestGroups(row) => row.request.to_string(),
            Self::RequestTerms(terms) => terms.request.to_string(),
            Self::ReviewedGrant(item) => format!("{} {}", item.review, item.grant),
            Self::AccessReview(review) => review.id.to_string(),
            Self::Webhook(webhook) => webhook.id.to_string(),
        }
    }

    /// Returns the cost of importing the record, where a relationship costs 1.
    pub fn weight(&self) -> usize {
        match self {
            Self::Relationship(_)
            | Self::Risk(_)
            | Self::Deactivation(_)
            | Self::DeactivationOwner(_)
            | Self::External(_) => 1,
            // The groups of the holder may have to be resolved.
            Self::Grant(record) if record.terms.is_some() && record.grant.state.is_live() => 20,
            Self::Grant(_) | Self::ReviewedGrant(_) | Self::Lock(_) => 4,
            Self::Role(..)
            | Self::Request(_)
            | Self::RequestTerms(_)
            | Self::RequestGroups(_)
            | Self::Webhook(_)
            | Self::Route(_)
            | Self::ScimResource(_)
            | Self::ScimAlias(_) => 10,
            Self::Schema(_)
            | Self::Separation(_)
            | Self::Entitlement(..)
            | Self::AccessReview(_)
            | Self::Quotas(_)
            | Self::ScimSettings(_)
            | Self::Store(_)
            | Self::Model(_)
            | Self::Assertions(_)
            | Self::Transmitter(_) => WEIGHT_MAX,
        }
    }

    /// Returns whether the record can follow `earlier` in one command, which is validated against the state before it.
    pub fn can_follow(&self, earlier: &[Self]) -> bool {
        let is_inherited = |other: &Self| matches!((self, other), (Self::Role(role, _), Self::Role(other, _)) if role.inherits.contains(&other.id));
        earlier.last().is_none_or(|last| last.kind() == self.kind())
            && (self.kind() != RecordKind::Role || !earlier.iter().any(is_inherited))
    }
}

impl RecordKind {
    /// Returns the name in exports.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The order of declaration, except that quotas and webhooks follow the kinds that were added after them.
impl Ord for RecordKind {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        let rank = |kind: Self| (kind != Self::Store, kind == Self::Webhook, kind == Self::Quotas, kind as u8);
        rank(*self).cmp(&rank(*other))
    }
}

impl PartialOrd for RecordKind {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
