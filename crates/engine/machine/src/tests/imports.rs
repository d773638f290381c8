//! Imports of records in which one value was changed.

use portcullis_model::{
    AccessRequest, AccessReview, GrantConstraints, GrantState, Policy, RequestState, ReviewOutcome, Revision, TenantId,
    Timestamp, Verdict, Window,
};

use super::admin;
use super::scripts::state_after;
use crate::command::{BeginImport, ImportRecords};
use crate::elevation::access_review::DecideReview;
use crate::elevation::{Elevation, RequestTerms, ReviewRequest};
use crate::import::{self, Content, Defect, GrantRecord, Record, RequestRecord};
use crate::memory::Memory;
use crate::script::Machine;
use crate::{Command, Envelope, Outcome, Refusal, Stamp, State, VERSION_SUPPORTED, old_rules};

const SOURCE: &str = "in system
initialise 00112233445566778899aabbccddeeff 1
in default
create-role ops server#restart
strict yes create-entitlement db ops server:db user:* usual 60s step 2_of_user:admin,user:lena,user:leo_deny_2
as user:olga
with-keep-alive 1000 request held db user:olga ops server:db
request open db user:olga ops server:db
as user:leo
approve held user:olga ops server:db
as user:lena
approve held user:olga ops server:db
approve open user:olga ops server:db
create-review q1 user:admin,user:lena keep in 24h
certify q1 held";

/// The records of the tenant that [`SOURCE`] makes, by name.
struct Export {
    policy: Policy,
    grant: GrantRecord,
    open: RequestRecord,
    fate: ReviewOutcome,
    review: AccessReview,
    terms: Option<RequestTerms>,
}

impl Export {
    fn grant_terms(&mut self) -> &mut GrantConstraints {
        self.grant.terms.as_mut().unwrap()
    }

    fn request(&mut self) -> &mut AccessRequest {
        &mut self.open.request
    }
}

/// A state with an imported tenant.
struct Imported {
    state: Memory,
    version: u32,
    revision: u64,
}

impl Imported {
    fn new(version: u32, edit: impl FnOnce(&mut Export)) -> Result<Self, Refusal> {
        let (state, from) = (state_after(SOURCE), &TenantId::default_tenant());
        let request = |id: &str| RequestRecord {
            request: state.access_request(from, &id.parse().unwrap()).unwrap().unwrap(),
            strict: state.strict_request(from, &id.parse().unwrap()).unwrap(),
            entitlement_changed: false,
        };
        let (held, q1) = (&"held".parse().unwrap(), &"q1".parse().unwrap());
        let mut entitlement = state.entitlement(from, &"db".parse().unwrap()).unwrap().unwrap();
        let (grant, terms) = (state.grant(from, held).unwrap().unwrap(), state.terms(from, held).unwrap());
        let mut export = Export {
            policy: entitlement.policy,
            grant: GrantRecord { grant, terms, entitlement_deleted: false },
            open: request("open"),
            fate: ReviewOutcome::Keep,
            review: state.access_review(from, q1).unwrap().unwrap(),
            terms: None,
        };
        edit(&mut export);
        entitlement.policy = export.policy;
        let mut item = state.reviewed_grant(from, q1, held).unwrap().unwrap();
        item.decision.as_mut().unwrap().fate = export.fate;
        let mut records = vec![
            Record::Role(state.role(from, &"ops".parse().unwrap()).unwrap().unwrap().into(), false),
            Record::Entitlement(entitlement.into(), true),
            Record::Grant(export.grant.into()),
            Record::Request(export.open.into()),
            Record::Request(request("held").into()),
            Record::ReviewedGrant(item.into()),
            Record::AccessReview(export.review.into()),
        ];
        records.extend(export.terms.map(|terms| Record::RequestTerms(terms.into())));
        let content = Content { checksum: [0; 32], records: records.len() as u64 };
        let mut imported = Self { state, version, revision: 100 };
        imported.apply(Command::BeginImport(BeginImport { id: tenant(), content }))?;
        for (offset, record) in (0..).zip(records) {
            imported.apply(Command::ImportRecords(ImportRecords { content, offset, records: vec![record] }))?;
        }
        Ok(imported)
    }

    fn apply(&mut self, command: Command) -> Result<Outcome, Refusal> {
        self.revision += 1;
        let envelope = Envelope {
            metadata: None,
            version: self.version,
            tenant: if command.is_system_command() { TenantId::system() } else { tenant() },
            actor: admin(),
            reason: None,
            idempotency: None,
            preconditions: Vec::new(),
            stamp: Stamp { reading_ms: 0, error_ms: 0 },
            salt: [0; 16],
            command,
        };
        self.state.apply(Revision(self.revision), envelope).unwrap().result
    }
}

fn tenant() -> TenantId {
    "copy".parse().unwrap()
}

#[test]
fn a_record_that_no_command_produces_is_refused() {
    type Edit = fn(&mut Export);
    let cases: [(Defect, Edit); 21] = [
        (Defect::Reviews, |it| it.policy.steps[0].alternatives[0].approvals = 1),
        (Defect::Reviews, |it| it.policy.steps.clear()),
        (Defect::Reviews, |it| it.request().reviews[0].step = 1),
        (Defect::Reviews, |it| {
            it.open.entitlement_changed = true;
            it.request().reviews[0].step = u32::MAX;
        }),
        (Defect::Reviews, |it| it.request().reviews[0].counts_for = vec![1]),
        (Defect::Reviews, |it| it.request().reviews[0].by.caller = "user:olga".parse().unwrap()),
        (Defect::Reviews, |it| {
            it.open.entitlement_changed = true;
            it.request().reviews.extend_from_within(..);
        }),
        (Defect::RequestMismatch, |it| it.request().id = "held".parse().unwrap()),
        (Defect::RequestMismatch, |it| it.request().role = "root".parse().unwrap()),
        (Defect::RequestMismatch, |it| it.request().duration_ms = 24 * 3_600_000),
        (Defect::RequestMismatch, |it| {
            it.request().state = RequestState::Approved { at: Timestamp(0), use_found: Some(None) };
        }),
        (Defect::RequestMismatch, |it| it.grant.grant.scope = "server:other".parse().unwrap()),
        (Defect::RequestMismatch, |it| it.terms = Some(RequestTerms::none(&"none".parse().unwrap()))),
        (Defect::GrantState, |it| it.grant_terms().agreed_end = None),
        (Defect::GrantState, |it| it.grant_terms().uses_left = Some(0)),
        (Defect::GrantState, |it| it.grant.grant.window = Window::default()),
        (Defect::GrantState, |it| it.grant.grant.window.start = Some(Timestamp::MAX)),
        (Defect::ReviewMismatch, |it| (it.review.kept, it.review.revoked) = (0, 1)),
        (Defect::ReviewMismatch, |it| (it.fate, it.review.kept, it.review.revoked) = (ReviewOutcome::Revoke, 0, 1)),
        (Defect::ReviewMismatch, |it| it.review.reviewers = ["user:*".parse().unwrap()].into()),
        (Defect::Value, |it| it.policy.keep_alive_ms = Some(0)),
    ];
    let terms = RequestTerms { total_ms: Some(1), ..RequestTerms::none(&"open".parse().unwrap()) };
    let honest = Imported::new(VERSION_SUPPORTED, |it| it.terms = Some(terms.clone())).unwrap();
    assert_eq!(honest.state.request_terms(&tenant(), &terms.request).unwrap(), Some(terms));
    for (nth, (expected, edit)) in cases.into_iter().enumerate() {
        match Imported::new(VERSION_SUPPORTED, edit).err() {
            Some(Refusal::Import(import::Refusal::Invalid { defect, .. })) => {
                assert_eq!(defect, expected, "case {nth}");
            }
            other => panic!("case {nth}: {other:?}"),
        }
    }
}

#[test]
fn a_denial_never_grants_what_version_9_imported() {
    for version in [old_rules::TENANT_IMPORT, VERSION_SUPPORTED] {
        let mut imported =
            Imported::new(old_rules::TENANT_IMPORT, |it| it.policy.steps[0].alternatives[0].approvals = 1).unwrap();
        imported.version = version;
        let denial = ReviewRequest {
            request: "open".parse().unwrap(),
            beneficiary: "user:olga".parse().unwrap(),
            role: "ops".parse().unwrap(),
            scope: "server:db".parse().unwrap(),
            verdict: Verdict::Deny,
            shorter_ms: Some(1_000),
        };
        let outcome = imported.apply(Command::Elevate(Elevation::Review(denial.clone())));
        assert!(matches!(outcome, Ok(Outcome::Request(request)) if request.state == RequestState::Pending));
        assert_eq!(imported.state.grant(&tenant(), &denial.request).unwrap(), None);
    }
}

#[test]
fn a_revocation_works_with_the_counts_that_version_9_imported() {
    for (version, kept) in [(old_rules::TENANT_IMPORT, u32::MAX), (VERSION_SUPPORTED, 0)] {
        let mut imported =
            Imported::new(old_rules::TENANT_IMPORT, |it| (it.review.kept, it.review.revoked) = (0, 1)).unwrap();
        imported.version = version;
        let held = "held".parse().unwrap();
        let decision =
            DecideReview { review: "q1".parse().unwrap(), grants: [held].into(), fate: ReviewOutcome::Revoke };
        let outcome = imported.apply(Command::Elevate(Elevation::DecideReview(decision)));
        assert!(matches!(outcome, Ok(Outcome::AccessReview(review)) if review.kept == kept && review.undecided() == 0));
        let grant = imported.state.grant(&tenant(), &"held".parse().unwrap()).unwrap().unwrap();
        assert!(matches!(grant.state, GrantState::Revoked { .. }));
    }
}
