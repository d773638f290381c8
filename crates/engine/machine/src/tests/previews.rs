//! Dry runs of requests.

use portcullis_model::{Clock, Context, TenantId};

use super::admin;
use super::scripts::state_after;
use crate::elevation::{Preview, RequestAccess, preview};
use crate::memory::Memory;

/// Previews a request on a node whose clock is far behind the log.
fn dry_run(state: &Memory, id: &str, duration_ms: Option<u64>) -> Preview {
    let asked = RequestAccess {
        id: id.parse().unwrap(),
        entitlement: "db".parse().unwrap(),
        beneficiary: "user:olga".parse().unwrap(),
        role: "ops".parse().unwrap(),
        scope: "server:db".parse().unwrap(),
        duration_ms,
        start: None,
        ticket: None,
        identity: Context::default(),
        session: None,
    };
    let clock = Clock { reading: portcullis_model::Timestamp(0), error_ms: 0 };
    preview(state, &TenantId::default_tenant(), (&admin(), &[], None), clock, None, &asked).unwrap()
}

#[test]
fn a_dry_run_lists_every_objection() {
    let state = state_after(
        "in system
initialise 00112233445566778899aabbccddeeff 1
raise-version 10
in default
create-role ops server#restart
create-role audit log#read
separate apart static 1 ops,audit
create-grant taken user:olga audit log:all
create-entitlement db ops server:db user:* holders 1 justify text deny-if duration<duration('1m')
because of an incident
request first db user:otto ops server:db",
    );
    for (id, duration_ms, expected) in [
        ("new", None, "REASON_REQUIRED HOLDERS_FULL ROLES_SEPARATED"),
        ("taken", None, "REQUEST_EXISTS REASON_REQUIRED HOLDERS_FULL"),
        ("new", Some(1_000), "REASON_REQUIRED REQUIREMENT_NOT_MET"),
    ] {
        let preview = dry_run(&state, id, duration_ms);
        let reasons: Vec<&str> = preview.objections.iter().map(crate::Refusal::reason).collect();
        assert_eq!((reasons.join(" ").as_str(), preview.request), (expected, None));
    }
}

#[test]
fn a_dry_run_is_not_earlier_than_the_log() {
    let state = state_after(
        "clock 2026-12-01T12:00:00Z 50
in system
initialise 00112233445566778899aabbccddeeff 1
in default
create-role ops server#restart
create-entitlement db ops server:db user:*",
    );
    let request = dry_run(&state, "new", None).request.unwrap();
    assert_eq!(request.requested_at.to_string(), "2026-12-01T12:00:00Z");
}
