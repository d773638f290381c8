//! Golden samples of effects and outcomes.

use portcullis_lease::{Configuration, Parameters, Roster};
use portcullis_machine::{Effect, IdempotencyRecord, Outcome, StoredSchema, WebhookEffect};
use portcullis_model::{
    Alert, AlertRule, CertificateAuthority, ClusterId, DeadLetter, EventKind, EventPlace, Fingerprint, GrantState,
    JoinToken, NodeId, Quota, Revision, Risk, SigningKey, SigningKeys, Tenant, Timestamp, TrustBundle, Webhook,
    WebhookProgress, WitnessedHead,
};

use super::{GoldenFile, grant, lock, relationship, role, scope, subject, tenant, tuple};

pub(super) fn check(frozen: &mut GoldenFile) {
    frozen.chain("Effect", effect_after);
    frozen.chain("WebhookEffect", webhook_effect_after);
    frozen.chain("EventKind", event_kind_after);
    frozen.chain("AlertRule", alert_rule_after);
    frozen.chain("Outcome", outcome_after);
    frozen.value("Remembered", &idempotency_record());
}

fn idempotency_record() -> IdempotencyRecord {
    IdempotencyRecord { digest: [5; 32], revision: Revision(7), at: Timestamp(1_000), result: Ok(Outcome::Done) }
}

/// An unsettled configuration, so that every field is populated.
fn leases() -> Configuration {
    let parameters = Parameters::wide();
    let raised = Configuration::default().changed(parameters, Roster::Only([1, 300].into()), 7);
    raised.changed(Parameters::local(), Roster::Everyone, 300)
}

pub(super) fn authority() -> CertificateAuthority {
    CertificateAuthority {
        fingerprint: Fingerprint([6; 32]),
        certificate: vec![1, 2],
        cross_certificate: vec![4],
        sealed_key: vec![3],
    }
}

fn join_token() -> JoinToken {
    JoinToken { proof: [7; 32], expires: Timestamp(2_000), used_by: Some(NodeId(300)) }
}

fn effect_after(previous: Option<&Effect>) -> Option<Effect> {
    let (tenant, relationship) = (tenant(), relationship());
    let (caller, key) = (subject(), "k".parse().unwrap());
    Some(match previous {
        None => Effect::Cluster(ClusterId([9; 16])),
        Some(Effect::Cluster(_)) => Effect::ActiveVersion(2),
        Some(Effect::ActiveVersion(_)) => Effect::AdmitNode(NodeId(3)),
        Some(Effect::AdmitNode(_)) => Effect::RetireNode(NodeId(3)),
        Some(Effect::RetireNode(_)) => Effect::PutTenant(Tenant { id: tenant, created: Revision(3) }),
        Some(Effect::PutTenant(_)) => Effect::DropTenant(tenant),
        Some(Effect::DropTenant(_)) => Effect::PutRole { tenant, role: role() },
        Some(Effect::PutRole { .. }) => Effect::DeleteRole { tenant, role: role().id },
        Some(Effect::DeleteRole { .. }) => Effect::PutGrant { tenant, grant: Box::new(grant(GrantState::Active)) },
        Some(Effect::PutGrant { .. }) => Effect::PutRelationship { tenant, relationship },
        Some(Effect::PutRelationship { .. }) => Effect::DeleteRelationship { tenant, relationship },
        Some(Effect::DeleteRelationship { .. }) => {
            Effect::Remember { tenant, caller, key, idempotency_record: Box::new(idempotency_record()) }
        }
        Some(Effect::Remember { .. }) => Effect::Forget { tenant, caller, key, revision: Revision(7) },
        Some(Effect::Forget { .. }) => Effect::Leases(Box::new(leases())),
        Some(Effect::Leases(_)) => Effect::HistoryFloor(Revision(300)),
        Some(Effect::HistoryFloor(_)) => Effect::PutTuple { tenant, tuple: Box::new(tuple()) },
        Some(Effect::PutTuple { .. }) => {
            let schema = Box::new(StoredSchema { text: "definition user {}".to_owned(), written: Revision(300) });
            Effect::PutSchema { tenant, schema }
        }
        Some(Effect::PutSchema { .. }) => Effect::Trust(Box::new(TrustBundle {
            authorities: vec![authority()],
            join_tokens: [("t".parse().unwrap(), join_token())].into(),
        })),
        Some(Effect::Trust(_)) => Effect::RightsReduced(Revision(300)),
        Some(Effect::RightsReduced(_)) => {
            Effect::PutQuotas { tenant, quotas: Quota::ALL.into_iter().map(|quota| (quota, 300)).collect() }
        }
        Some(Effect::PutQuotas { .. }) => Effect::PutNotBefore { subject: scope(), time: Timestamp(2_000) },
        Some(Effect::PutNotBefore { .. }) => {
            let put = super::elevation::put_after(None).expect("INVARIANT: there is a first one");
            Effect::Elevation { tenant, put }
        }
        Some(Effect::Elevation { .. }) => Effect::PutLock { tenant, lock: Box::new(lock()) },
        Some(Effect::PutLock { .. }) => Effect::DeleteLock { tenant, id: lock().id, target: lock().target },
        Some(Effect::DeleteLock { .. }) => {
            Effect::Webhook { tenant, id: "w".parse().unwrap(), effect: WebhookEffect::Delete }
        }
        Some(Effect::Webhook { .. }) => Effect::SigningKeys(Box::new(SigningKeys {
            keys: vec![
                SigningKey { public: [6; 32], since: None },
                SigningKey { public: [7; 32], since: Some(Timestamp(2_000)) },
            ],
            sealed: vec![1, 2],
        })),
        Some(Effect::SigningKeys(_)) => Effect::EraseSubject { subject: scope(), rows: vec![vec![1, 2]], last: true },
        Some(Effect::EraseSubject { .. }) => Effect::Alert { tenant, alert: Box::new(alert()) },
        Some(Effect::Alert { .. }) => Effect::WitnessHead(Box::new(WitnessedHead {
            log: "a".to_owned(),
            key: [6; 32],
            size: 300,
            root: [8; 32],
            seen: Timestamp(2_000),
        })),
        Some(Effect::WitnessHead(_)) => Effect::PutRisk { tenant, risk: Box::new(risk()) },
        Some(Effect::PutRisk { .. }) => {
            Effect::DeleteRisk { tenant: "t".parse().unwrap(), subject: "user:a".parse().unwrap() }
        }
        Some(Effect::DeleteRisk { .. }) => Effect::HoldingsReduced(tenant, Revision(300)),
        Some(Effect::HoldingsReduced(..)) => Effect::LeaderPreference(vec!["a".parse().unwrap()]),
        Some(Effect::LeaderPreference(_)) => Effect::PutDeactivation { tenant, deactivation: Box::new(deactivation()) },
        Some(Effect::PutDeactivation { .. }) => Effect::DeleteDeactivation { tenant, subject: deactivation().subject },
        Some(Effect::DeleteDeactivation { .. }) => {
            Effect::Import { tenant, progress: Box::new(super::imports::progress()) }
        }
        Some(Effect::Import { .. }) => Effect::PruneChanges { upto: Revision(300), kept: vec![Revision(7)] },
        Some(Effect::PruneChanges { .. }) => Effect::PutRoute { tenant, route: super::routes::route().into() },
        Some(Effect::PutRoute { route, .. }) => Effect::DeleteRoute { tenant, id: route.id().clone() },
        Some(Effect::DeleteRoute { .. }) => portcullis_machine::idp::Put::NoScimSettings.in_tenant(&tenant),
        Some(Effect::Idp { .. }) => Effect::HistoryRetention { seconds: 300 },
        Some(Effect::HistoryRetention { .. }) => Effect::Shard(portcullis_machine::shard::Put::NoPlacement(tenant)),
        Some(Effect::Shard(_)) => super::moves::effect(),
        Some(Effect::Move { .. }) => super::openfga::effect(),
        Some(Effect::OpenFga { .. }) => Effect::PruneAudit { before: 300 },
        Some(Effect::PruneAudit { .. }) => {
            let groups = ["group:g".parse().unwrap()].into();
            let author = portcullis_machine::AuthorGroups { author: "user:a".parse().unwrap(), groups };
            Effect::TokenGroups { tenant, authors: vec![author] }
        }
        Some(Effect::TokenGroups { .. }) => return None,
    })
}

pub(crate) fn deactivation() -> portcullis_model::Deactivation {
    let portcullis_model::Lock { reason, locked_by, locked_at, created, .. } = lock();
    let subject = "user:a".parse().unwrap();
    portcullis_model::Deactivation { subject, reason, deactivated_by: locked_by, deactivated_at: locked_at, created }
}

fn offboarded() -> portcullis_machine::command::Offboarded {
    let [requests, approvals, grants] = ["r", "a", "g"].map(|id| vec![id.parse().unwrap()]);
    let (deactivation, relationships) = (deactivation(), vec![relationship()]);
    portcullis_machine::command::Offboarded { deactivation, requests, approvals, grants, relationships, more: true }
}

pub(super) fn risk() -> Risk {
    let (subject, score) = ("user:a".parse().unwrap(), 80.try_into().unwrap());
    Risk { subject, score, scored_at: Timestamp(2_000) }
}

pub(super) fn alert() -> Alert {
    let with = "role:r".parse().ok();
    Alert { rule: AlertRule::SelfExpansion, subject: subject(), with, times: 300 }
}

fn alert_rule_after(previous: Option<&AlertRule>) -> Option<AlertRule> {
    match previous {
        None => Some(AlertRule::DenialBurst),
        Some(AlertRule::DenialBurst) => Some(AlertRule::Probing),
        Some(AlertRule::Probing) => Some(AlertRule::MassRevocation),
        Some(AlertRule::MassRevocation) => Some(AlertRule::SelfExpansion),
        Some(AlertRule::SelfExpansion) => Some(AlertRule::BreakGlass),
        Some(AlertRule::BreakGlass) => Some(AlertRule::ElevationHours),
        Some(AlertRule::ElevationHours) => Some(AlertRule::Dormant),
        Some(AlertRule::Dormant) => Some(AlertRule::ApprovalWeakened),
        Some(AlertRule::ApprovalWeakened) => None,
    }
}

fn place() -> EventPlace {
    EventPlace { revision: Revision(300), effect: 7 }
}

pub(super) fn dead_letter() -> DeadLetter {
    let (kind, error, at) = (EventKind::GrantRevoked, "why".to_owned(), Timestamp(2_000));
    DeadLetter { place: place(), kind, attempts: 12, error, at, is_due: true }
}

fn webhook_effect_after(previous: Option<&WebhookEffect>) -> Option<WebhookEffect> {
    Some(match previous {
        None => WebhookEffect::Put(Box::new(Webhook {
            id: "w".parse().unwrap(),
            url: "https://example.org/hook".parse().unwrap(),
            events: [EventKind::GrantCreated, EventKind::GrantRevoked].into(),
            confirms: true,
            sealed_secret: vec![1, 2],
            created: Revision(3),
            redelivered: Revision(300),
        })),
        Some(WebhookEffect::Put(_)) => WebhookEffect::Delete,
        Some(WebhookEffect::Delete) => WebhookEffect::Told(WebhookProgress { upto: place(), forgotten: 300 }),
        Some(WebhookEffect::Told(_)) => WebhookEffect::PutLetter(Box::new(dead_letter())),
        Some(WebhookEffect::PutLetter(_)) => WebhookEffect::DeleteLetter(place()),
        Some(WebhookEffect::DeleteLetter(_)) => WebhookEffect::Discarded { first: Revision(5), last: Revision(300) },
        Some(WebhookEffect::Discarded { .. }) => return None,
    })
}

fn event_kind_after(previous: Option<&EventKind>) -> Option<EventKind> {
    Some(match previous {
        None => EventKind::GrantCreated,
        Some(EventKind::GrantCreated) => EventKind::GrantStarted,
        Some(EventKind::GrantStarted) => EventKind::GrantEnded,
        Some(EventKind::GrantEnded) => EventKind::GrantRevoked,
        Some(EventKind::GrantRevoked) => EventKind::RoleChanged,
        Some(EventKind::RoleChanged) => EventKind::RoleDeleted,
        Some(EventKind::RoleDeleted) => EventKind::SchemaChanged,
        Some(EventKind::SchemaChanged) => EventKind::GrantChanged,
        Some(EventKind::GrantChanged) => EventKind::RequestCreated,
        Some(EventKind::RequestCreated) => EventKind::RequestReviewed,
        Some(EventKind::RequestReviewed) => EventKind::RequestApproved,
        Some(EventKind::RequestApproved) => EventKind::RequestDenied,
        Some(EventKind::RequestDenied) => EventKind::RequestExpired,
        Some(EventKind::RequestExpired) => EventKind::RequestWithdrawn,
        Some(EventKind::RequestWithdrawn) => EventKind::RequestCancelled,
        Some(EventKind::RequestCancelled) => EventKind::RequestJudged,
        Some(EventKind::RequestJudged) => EventKind::LockCreated,
        Some(EventKind::LockCreated) => EventKind::LockDeleted,
        Some(EventKind::LockDeleted) => EventKind::AlertRaised,
        Some(EventKind::AlertRaised) => return None,
    })
}

fn outcome_after(previous: Option<&Outcome>) -> Option<Outcome> {
    Some(match previous {
        None => Outcome::Done,
        Some(Outcome::Done) => Outcome::Tenant(Tenant { id: tenant(), created: Revision(3) }),
        Some(Outcome::Tenant(_)) => Outcome::Role(role()),
        Some(Outcome::Role(_)) => Outcome::Grant(Box::new(grant(GrantState::Active))),
        Some(Outcome::Grant(_)) => Outcome::Grants(vec!["g".parse().unwrap(), "h".parse().unwrap()]),
        Some(Outcome::Grants(_)) => Outcome::Relationships { created: 1, deleted: 300 },
        Some(Outcome::Relationships { .. }) => Outcome::Leases(Box::new(leases())),
        Some(Outcome::Leases(_)) => Outcome::Deleted { deleted: 300, more: true },
        Some(Outcome::Deleted { .. }) => {
            Outcome::Request(Box::new(super::elevation::request(portcullis_model::RequestState::Pending)))
        }
        Some(Outcome::Request(_)) => Outcome::Entitlement(Box::new(super::elevation::entitlement())),
        Some(Outcome::Entitlement(_)) => Outcome::Lock(Box::new(lock())),
        Some(Outcome::Lock(_)) => Outcome::Redelivered { events: 300 },
        Some(Outcome::Redelivered { .. }) => Outcome::ElevatedRole { role: role(), dormant: 300 },
        Some(Outcome::ElevatedRole { .. }) => {
            Outcome::External { external: Box::new(super::elevation::external()), capped: 300 }
        }
        Some(Outcome::External { .. }) => {
            Outcome::AccessReview(Box::new(super::access_reviews::review(portcullis_model::AccessReviewState::Open)))
        }
        Some(Outcome::AccessReview(_)) => Outcome::Deactivation(Box::new(deactivation())),
        Some(Outcome::Deactivation(_)) => Outcome::Offboarded(Box::new(offboarded())),
        Some(Outcome::Offboarded(_)) => Outcome::Imported { records: 300, added: 7 },
        Some(Outcome::Imported { .. }) => Outcome::DeletedObject { deleted: 300, revoked: 7 },
        Some(Outcome::DeletedObject { .. }) => {
            Outcome::OffboardedKeeping { kept: offboarded().relationships, ended: Box::new(offboarded()) }
        }
        Some(Outcome::OffboardedKeeping { .. }) => return None,
    })
}
