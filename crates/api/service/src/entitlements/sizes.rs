//! Keeps entitlements, and the responses that repeat them, within the size that a stock client accepts.

use portcullis_model::{EntitlementId, TenantId, limit};
use portcullis_wire::{self as wire, v1};

use crate::call::CallContext;
use crate::{Error, error, size};

/// Maximum size of an entitlement, in bytes.
const ENTITLEMENT_BYTES_MAX: usize = limit::MESSAGE_BYTES_MAX - size::ENVELOPE_BYTES_MAX;
/// Maximum size of the entitlement and the warnings in a response, in bytes. The rest is for the position and a notice.
const CONTENT_BYTES_MAX: usize = limit::MESSAGE_BYTES_MAX - 1_024;
/// The length to which warnings are cut if the response would not fit otherwise, in bytes.
const WARNING_BYTES_MAX: usize = 2_048;

pub(crate) fn check(given: Option<&v1::Entitlement>) -> Result<(), Error> {
    let bytes = given.map_or(0, size::of_item);
    if bytes > ENTITLEMENT_BYTES_MAX {
        let problem =
            format!("{bytes} bytes exceed the limit of {ENTITLEMENT_BYTES_MAX}: name groups instead of their members");
        return Err(error::invalid("entitlement", &problem));
    }
    Ok(())
}

/// Refuses an edit that would grow the entitlement beyond the limit.
///
/// An edit may revoke grants, so it never waits for this node to catch up, and proceeds if the entitlement cannot be
/// read. [`fit`] covers an entitlement that grows regardless.
pub(super) async fn check_edit(
    call: &CallContext,
    tenant: &TenantId,
    id: &EntitlementId,
    edit: &v1::EditEntitlementRequest,
) -> Result<(), Error> {
    let local = v1::Consistency { mode: Some(v1::consistency::Mode::MinimizeLatency(true)) };
    let Ok(source) = call.source(tenant, Some(&local)).await else { return Ok(()) };
    let stored = call.node.reads().entitlement(&source, tenant, id).ok().and_then(|read| read.found);
    let (Some(stored), Some(given), Some(mask)) = (stored, &edit.entitlement, &edit.update_mask) else { return Ok(()) };
    let mut edited = wire::wire_entitlement(&stored);
    let bytes_before = size::of_item(&edited);
    for path in &mask.paths {
        match path.as_str() {
            "who" => edited.who.clone_from(&given.who),
            "steps" => edited.steps.clone_from(&given.steps),
            "approve_if" => edited.approve_if.clone_from(&given.approve_if),
            "deny_if" => edited.deny_if.clone_from(&given.deny_if),
            "require" => edited.require.clone_from(&given.require),
            "justification" => edited.justification.clone_from(&given.justification),
            "schedule" => edited.schedule.clone_from(&given.schedule),
            // The other fields are small enough for the room that the limit leaves.
            _ => {}
        }
    }
    if size::of_item(&edited) > bytes_before { check(Some(&edited)) } else { Ok(()) }
}

/// Shortens the response to a write, which has been applied and must not fail in the client.
pub(super) fn fit(entitlement: v1::Entitlement, warnings: &mut Vec<String>) -> Option<v1::Entitlement> {
    // A partial entitlement could be written back, so it is returned whole or not at all.
    let entitlement = Some(entitlement).filter(|entitlement| size::of_item(entitlement) <= CONTENT_BYTES_MAX);
    let room = CONTENT_BYTES_MAX - entitlement.as_ref().map_or(0, size::of_item);
    if warnings.iter().map(size::of_item).sum::<usize>() > room {
        for warning in &mut *warnings {
            warning.truncate(warning.floor_char_boundary(WARNING_BYTES_MAX));
        }
        size::truncate(warnings, room);
        warnings.push("the warnings were truncated to fit the response".to_owned());
    }
    if entitlement.is_none() {
        warnings
            .push("the entitlement was written, but is too large for the response: see `entitlement get`".to_owned());
    }
    entitlement
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_response_to_a_write_always_fits() {
        for (entitlement_bytes, warning_bytes, is_returned, last_warning) in [
            (100, 100_000, true, "www"),
            (ENTITLEMENT_BYTES_MAX, 100_000, true, "the warnings were truncated"),
            (limit::MESSAGE_BYTES_MAX, 100, false, "the entitlement was written"),
        ] {
            let entitlement = v1::Entitlement { require: "e".repeat(entitlement_bytes), ..Default::default() };
            let mut warnings = vec!["w".repeat(warning_bytes); 20];
            let entitlement = fit(entitlement, &mut warnings);
            assert_eq!(entitlement.is_some(), is_returned);
            assert!(warnings[0].starts_with("www") && warnings.last().unwrap().starts_with(last_warning));
            assert!(size::fits(&v1::EditEntitlementResponse { entitlement, position: None, warnings }));
        }
    }
}
