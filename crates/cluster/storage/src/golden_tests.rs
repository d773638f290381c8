//! Golden encoding tests for the on-disk format.
//!
//! Each file in the `frozen` directory holds the bytes of one format version, one line per sample. Each sample must
//! encode to those bytes, and the bytes must decode to the sample. A new layout needs a new version with its own file.
//! The old file stays, and its bytes must still decode.
//!
//! The samples of an enum form a chain: a function maps each variant to the next, so a new variant does not compile
//! until it has a sample.

mod access_reviews;
mod commands;
mod effects;
pub(crate) mod elevation;
mod idp;
mod imports;
mod moves;
pub(crate) mod openfga;
mod refusals;
mod routes;
mod shards;

pub(crate) use effects::deactivation;
use portcullis_machine::metadata::WithMetadata;
use portcullis_machine::{Change, Command, Envelope, Outcome, Stamp};
use portcullis_model::{
    Actor, Grant, GrantState, KeyId, Lock, Object, Reason, Relationship, Revision, Role, Subject, Tenant, TenantId,
    Timestamp, Tuple, Verified, Window,
};

use crate::codec;
pub(crate) use crate::golden::{GoldenFile, name_of};
use crate::state::{Chunk, Header};

pub(super) fn tenant() -> TenantId {
    "t".parse().unwrap()
}

pub(super) fn subject() -> Subject {
    "user:a".parse().unwrap()
}

pub(super) fn scope() -> Object {
    "document:a".parse().unwrap()
}

pub(super) fn reason() -> Reason {
    "because".parse().unwrap()
}

/// A relationship with each kind of value in the context of its caveat.
pub(crate) fn tuple() -> Tuple {
    let context = r#"{"a":null,"b":true,"c":-300,"d":18446744073709551615,"e":0.5,"f":"x","g":[1],"h":{"i":2}}"#;
    format!("group:g#member@user:a[c:{context}][expiration:1970-01-01T00:00:02Z]").parse().unwrap()
}

pub(super) fn relationship() -> Relationship {
    "group:g#member@user:a".parse().unwrap()
}

pub(super) fn actor() -> Actor {
    Actor { caller: subject(), on_behalf_of: Some("user:b".parse().unwrap()), verified: Verified::Assumed }
}

pub(super) fn role() -> Role {
    Role {
        id: "r".parse().unwrap(),
        permissions: ["document#*".parse().unwrap(), "document#view".parse().unwrap()].into(),
        inherits: ["q".parse().unwrap()].into(),
        created: Revision(3),
        modified: Revision(300),
    }
}

pub(super) fn grant(state: GrantState) -> Grant {
    Grant {
        id: "g".parse().unwrap(),
        subject: "group:g#member".parse().unwrap(),
        role: "r".parse().unwrap(),
        scope: scope(),
        window: Window { start: Some(Timestamp(1_000)), end: Some(Timestamp(2_000_000_000_000)) },
        reason: Some(reason()),
        granted_by: actor(),
        granted_at: Timestamp(-1),
        created: Revision(7),
        modified: Revision(70_000),
        state,
    }
}

pub(super) fn lock() -> Lock {
    Lock {
        id: "l".parse().unwrap(),
        target: "group:g#member".parse().unwrap(),
        end: Some(Timestamp(2_000_000_000_000)),
        reason: Some(reason()),
        locked_by: actor(),
        locked_at: Timestamp(-1),
        created: Revision(7),
    }
}

fn change(command: Command) -> Change {
    Change {
        revision: Revision(9),
        tenant: tenant(),
        actor: actor(),
        reason: Some(reason()),
        at: Timestamp(5),
        salt: [6; 16],
        metadata: None,
        command,
        result: Ok(Outcome::Done),
        repeats: Some(Revision(8)),
        effects: Vec::new(),
    }
}

fn envelope(command: Command) -> Envelope {
    Envelope {
        version: 1,
        tenant: tenant(),
        actor: actor(),
        reason: Some(reason()),
        idempotency: None,
        preconditions: Vec::new(),
        stamp: Stamp { reading_ms: 5, error_ms: 250 },
        salt: [6; 16],
        metadata: None,
        command,
    }
}

fn state_after(previous: Option<&GrantState>) -> Option<GrantState> {
    match previous {
        None => Some(GrantState::Scheduled),
        Some(GrantState::Scheduled) => Some(GrantState::Active),
        Some(GrantState::Active) => Some(GrantState::Ended { at: Timestamp(4) }),
        Some(GrantState::Ended { .. }) => {
            Some(GrantState::Revoked { at: Timestamp(4), by: actor(), reason: Some(reason()) })
        }
        Some(GrantState::Revoked { .. }) => Some(GrantState::Relinquished { at: Timestamp(4) }),
        Some(GrantState::Relinquished { .. }) => Some(GrantState::Lapsed { at: Timestamp(4) }),
        Some(GrantState::Lapsed { .. }) => Some(GrantState::Consumed { at: Timestamp(4) }),
        Some(GrantState::Consumed { .. }) => Some(GrantState::Dormant),
        Some(GrantState::Dormant) => None,
    }
}

fn subject_after(previous: Option<&Subject>) -> Option<Subject> {
    match previous {
        None => Some(subject()),
        Some(Subject::Object(_)) => Some("group:g#member".parse().unwrap()),
        Some(Subject::Userset { .. }) => Some("user:*".parse().unwrap()),
        Some(Subject::Wildcard(_)) => None,
    }
}

fn verified_after(previous: Option<&Verified>) -> Option<Verified> {
    match previous {
        None => Some(Verified::Internal),
        Some(Verified::Internal) => Some(Verified::Assumed),
        Some(Verified::Assumed) => Some(Verified::ApiKey(KeyId::from_bytes([9; 10]))),
        Some(Verified::ApiKey(_)) => Some(Verified::Certificate),
        Some(Verified::Certificate) => Some(Verified::Token),
        Some(Verified::Token) => None,
    }
}

#[test]
fn values_match_golden_bytes() {
    let mut frozen = GoldenFile::new(include_str!("../frozen/values-v1.txt"));
    frozen.value("Tenant", &Tenant { id: tenant(), created: Revision(3) });
    frozen.value("Role", &role());
    frozen.value("Lock", &lock());
    frozen.variant("Record", &portcullis_machine::import::Record::RequestTerms(elevation::request_terms().into()));
    frozen.variant("Record", &portcullis_machine::import::Record::RequestGroups(elevation::request_groups().into()));
    frozen.variant("Record", &portcullis_machine::import::Record::Route(routes::route().into()));
    let metadata: portcullis_model::Context = r#"{"by":"sync"}"#.parse().unwrap();
    frozen.value("Command::Annotated", &WithMetadata(Some(metadata), Command::DeleteTuples(commands::tuples())));
    frozen.chain("Subject", subject_after);
    frozen.chain("Verified", verified_after);
    let mut state = state_after(None);
    while let Some(one) = state {
        state = state_after(Some(&one));
        frozen.variant("GrantState", &one);
        frozen.value(&format!("Grant/{}", name_of(&one)), &grant(one));
    }
    commands::check(&mut frozen);
    effects::check(&mut frozen);
    refusals::check(&mut frozen);
    elevation::check(&mut frozen);
    idp::check(&mut frozen);
    shards::check(&mut frozen);
    openfga::check(&mut frozen);
    let mut command = commands::after(None);
    frozen.value("Envelope", &envelope(command.clone().unwrap()));
    frozen.value("Change", &change(command.clone().unwrap()));
    while let Some(one) = command {
        command = commands::after(Some(&one));
        if one.declaration().scope == portcullis_machine::command::Scope::Tenant
            && !matches!(one, Command::ImportRecords(_))
        {
            let described = crate::state::describe_command(&one);
            assert_eq!(
                crate::state::describe_command(&crate::state::described_command(&described).unwrap()),
                described
            );
        }
        let (in_log, in_record) = (envelope(one.clone()), change(one));
        assert_eq!(codec::decode::<Envelope>(&codec::encode(&in_log)).unwrap(), in_log);
        assert_eq!(codec::decode::<Change>(&codec::encode(&in_record)).unwrap(), in_record);
    }
    frozen.value("Header", &Header { applied: Some((2, 9)), membership: Some(vec![1, 2]), sum: [4; 32] });
    frozen.value("Piece", &Chunk { after: Some(vec![1]), rows: vec![2, 3], checksum: 0x0102_0304, last: true });
    frozen.finish();
}

/// Decoding arbitrary bytes never panics.
#[test]
fn corrupt_bytes_are_rejected_without_panic() {
    let mut rng = crate::rng::TestRng(7);
    let good = codec::encode(&change(commands::after(None).unwrap()));
    for _ in 0..20_000 {
        let mut bytes = good.clone();
        for _ in 0..=rng.below(3) {
            let at = rng.below(bytes.len());
            bytes[at] = u8::try_from(rng.below(256)).unwrap();
        }
        bytes.truncate(rng.below(bytes.len() + 1));
        let _ = codec::decode::<Change>(&bytes);
    }
    assert!(matches!(codec::decode::<Change>(&[]), Err(codec::DecodeError::Empty)));
    assert!(matches!(codec::decode::<Change>(&[2, 0]), Err(codec::DecodeError::Version { found: 2 })));
    assert!(matches!(codec::decode::<Change>(&good[..good.len() - 1]), Err(codec::DecodeError::Malformed(_))));
    let longer = [good.as_slice(), &[0]].concat();
    assert!(matches!(codec::decode::<Change>(&longer), Err(codec::DecodeError::TooLong(1))));
    // Length prefixes too large to allocate.
    assert!(codec::decode::<Vec<u8>>(&[1, 253, 255, 255, 255, 255, 255, 255, 255, 255]).is_err());
    assert!(codec::decode::<String>(&[1, 253, 255, 255, 255, 255, 255, 255, 255, 255]).is_err());
}
