//! Parses an edit of an entitlement.

use portcullis_machine::elevation::{EditEntitlement, Setting};
use portcullis_model::Policy;
use portcullis_wire::{self as wire, FieldError, v1};

/// An editable field: its name, whether the message sets it, and its value, which is `None` if it is unset and cannot be cleared.
type Field = (&'static str, bool, Option<Setting>);

pub(super) fn parse(message: &v1::EditEntitlementRequest) -> Result<EditEntitlement, FieldError> {
    let Some(given) = &message.entitlement else { return Err(FieldError::new("entitlement", "the field is required")) };
    // Placeholders let the message parse as a whole entitlement. They are never used.
    let or = |text: &str, placeholder: &str| String::from(if text.is_empty() { placeholder } else { text });
    let whole =
        v1::Entitlement { role: or(&given.role, "role"), scope: or(&given.scope, "object:any"), ..given.clone() };
    let (id, policy) = wire::entitlement(Some(&whole))?;
    let fields = fields(given, policy);
    let paths = message.update_mask.as_ref().map_or_default(|mask| mask.paths.as_slice());
    if let Some(unknown) = paths.iter().find(|path| fields.iter().all(|(name, ..)| *name != path.as_str())) {
        let names = fields.each_ref().map(|(name, ..)| *name).join(", ");
        return Err(FieldError::new(
            "update_mask",
            format!("`{unknown}` is not an editable field: use {names}, or `*` alone"),
        ));
    }
    let mut settings = Vec::new();
    for (name, is_set, setting) in fields {
        let invalid = |problem: &str| FieldError::new(format!("entitlement.{name}"), problem);
        if paths.iter().any(|path| path == name) {
            settings.push(setting.ok_or_else(|| invalid("the field cannot be cleared: give a value"))?);
        } else if is_set {
            return Err(invalid("the field is set but not named in `update_mask`: name it, or leave it unset"));
        }
    }
    if settings.is_empty() {
        return Err(FieldError::new("update_mask", "there is nothing to change: name at least one field"));
    }
    Ok(EditEntitlement { id, settings })
}

fn fields(given: &v1::Entitlement, policy: Policy) -> [Field; 21] {
    let required = |name: &'static str, is_set: bool, setting: Setting| (name, is_set, is_set.then_some(setting));
    let optional = |name: &'static str, is_set: bool, setting: Setting| (name, is_set, Some(setting));
    [
        required("role", !given.role.is_empty(), Setting::Role(policy.role)),
        required("scope", !given.scope.is_empty(), Setting::Scope(policy.scope)),
        required("who", !given.who.is_empty(), Setting::Who(policy.who)),
        required("min_duration", given.min_duration.is_some(), Setting::MinDuration(policy.duration.least_ms)),
        required(
            "default_duration",
            given.default_duration.is_some(),
            Setting::DefaultDuration(policy.duration.usual_ms),
        ),
        required("max_duration", given.max_duration.is_some(), Setting::MaxDuration(policy.duration.most_ms)),
        required("max_total", given.max_total.is_some(), Setting::MaxTotal(policy.total_ms)),
        optional("steps", !given.steps.is_empty(), Setting::Steps(policy.steps)),
        optional("emergency", given.emergency, Setting::Emergency(policy.emergency)),
        optional("approve_if", !given.approve_if.is_empty(), Setting::ApproveIf(policy.approve_if)),
        optional("deny_if", !given.deny_if.is_empty(), Setting::DenyIf(policy.deny_if)),
        optional("require", !given.require.is_empty(), Setting::Require(policy.require)),
        optional("justification", !given.justification.is_empty(), Setting::Justification(policy.justification)),
        optional("request_ttl", given.request_ttl.is_some(), Setting::RequestTtl(policy.request_ttl_ms)),
        optional("max_holders", given.max_holders > 0, Setting::MaxHolders(policy.holders_max)),
        optional("cool_down", given.cool_down.is_some(), Setting::CoolDown(policy.cool_down_ms)),
        optional("max_uses", given.max_uses > 0, Setting::MaxUses(policy.uses_max)),
        optional("keep_alive", given.keep_alive.is_some(), Setting::KeepAlive(policy.keep_alive_ms)),
        optional("schedule", !given.schedule.is_empty(), Setting::Schedule(policy.schedule)),
        optional("on_narrow", given.on_narrow != 0, Setting::OnNarrow(policy.narrowed)),
        required("strict", given.strict.is_some(), Setting::Strict(given.strict == Some(true))),
    ]
}
