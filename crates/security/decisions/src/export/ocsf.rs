//! Converts entries to Open Cybersecurity Schema Framework (OCSF) events.
//!
//! A decision maps to API Activity from the subject's point of view: the actor is the subject, the operation is the
//! permission, and the action of the `security_control` profile is the decision. Authorize Session does not fit,
//! because it describes privileges assigned at login. Fields without an OCSF equivalent go under `unmapped` with their
//! original names.

use serde_json::{Value, json};

use super::{is_notable, source, time_ms, words};
use crate::entry::{Answer, Entry, Kind, Recorded};

/// The OCSF version of the classes used here.
const VERSION: &str = "1.3.0";
/// The Application Activity category and its API Activity class.
const APPLICATION: u32 = 6;
const API_ACTIVITY: u32 = 6_003;
/// The ID for an activity that the class does not define.
const OTHER: u32 = 99;
/// Entry fields that have an OCSF equivalent.
const MAPPED: [&str; 7] = ["kind", "tenant", "subject", "permission", "resource", "decision", "caller"];

/// Converts an entry to an event. Entries other than decisions become a Base Event.
pub(super) fn event(node: u64, entry: &Entry) -> Value {
    let mut event = json!({
        "metadata": {
            "version": VERSION,
            "product": {"name": "Portcullis", "vendor_name": "Portcullis"},
            "uid": format!("{}/{}", source(node), entry.number),
            "sequence": entry.number,
            "log_name": "decisions",
        },
        "time": time_ms(entry),
        "severity_id": if is_notable(entry) { 3 } else { 1 },
        "message": words(entry),
        "category_uid": 0,
        "class_uid": 0,
        "activity_id": OTHER,
        "type_uid": OTHER,
    });
    let mut rest = json!(entry.kind);
    if let Kind::Decision(recorded) = &entry.kind {
        decision(&mut event, recorded);
    } else {
        event["activity_name"] = rest["kind"].clone();
    }
    if let Some(rest) = rest.as_object_mut() {
        rest.retain(|name, _| !MAPPED.contains(&name.as_str()));
    }
    event["unmapped"] = rest;
    event
}

fn decision(event: &mut Value, recorded: &Recorded) {
    let Recorded { tenant, subject, permission, resource, caller, .. } = recorded;
    event["metadata"]["tenant_uid"] = tenant.as_str().into();
    event["metadata"]["profiles"] = json!(["security_control"]);
    // Allowed, blocked or unknown. `action_id` and `disposition_id` use the same numbers.
    let action = match recorded.decision {
        Answer::Allow => 1,
        Answer::Deny => 2,
        Answer::Conditional => 0,
    };
    let kind = resource.split(':').next();
    let fields = json!({
        "category_uid": APPLICATION,
        "class_uid": API_ACTIVITY,
        "type_uid": API_ACTIVITY * 100 + OTHER,
        "activity_name": permission,
        "action_id": action,
        "disposition_id": action,
        "actor": {"user": {"uid": subject}},
        "api": {"operation": permission, "service": {"name": "portcullis"}},
        "resources": [{"uid": resource, "type": kind}],
        "src_endpoint": {"svc_name": caller},
    });
    for (name, value) in fields.as_object().into_iter().flatten() {
        event[name] = value.clone();
    }
}
