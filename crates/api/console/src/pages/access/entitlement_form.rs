//! Converts between an entitlement and the text of its form.

use portcullis_model::Step;
use portcullis_service::{Error, error};
use portcullis_wire::{self as wire, v1};
use v1::entitlement::Narrowed;

use super::names;
use crate::Context;
use crate::pages::parameters::number;

/// A field of the form. Its name is that of the field in `portcullis.v1.Entitlement`.
pub(super) struct Setting {
    pub(super) name: &'static str,
    pub(super) label: &'static str,
    pub(super) hint: &'static str,
    pub(super) input: Input,
    /// Returns the value as the form shows it.
    pub(super) text: fn(&v1::Entitlement) -> String,
}

#[derive(Clone, Copy)]
pub(super) enum Input {
    Line,
    Required,
    Lines,
    Choice(&'static [(&'static str, &'static str)]),
}

const YES_OR_NO: Input = Input::Choice(&[("yes", "Yes"), ("no", "No")]);
const NARROWED: Input =
    Input::Choice(&[("keep", "Keep them"), ("clamp", "Shorten or revoke them"), ("revoke", "Revoke them")]);

const fn setting(
    name: &'static str,
    label: &'static str,
    hint: &'static str,
    input: Input,
    text: fn(&v1::Entitlement) -> String,
) -> Setting {
    Setting { name, label, hint, input, text }
}

/// The settings, in groups with their titles.
#[rustfmt::skip]
pub(super) const GROUPS: [(&str, &[Setting]); 4] = [
    ("Access", &[
        setting("role", "Role", "The role that can be requested.", Input::Required, |one| one.role.clone()),
        setting("scope", "Scope", "Such as database:prod.", Input::Required, |one| one.scope.clone()),
        setting("who", "Eligible subjects", "Such as group:oncall#member.", Input::Required, |one| one.who.join(" ")),
    ]),
    ("Approval", &[
        setting("steps", "Approval steps", "One per line, such as 2 of group:leads#member. Empty means no approval.", Input::Lines, steps),
        setting("justification", "Justification", "none, text, or ticket: and a pattern.", Input::Line, |one| one.justification.clone()),
        setting("strict", "Strict", "Reviews renewals and revalidates approvals.", YES_OR_NO, |one| yes_or_no(one.strict())),
        setting("emergency", "Break glass", "Grants at once, and reviews afterwards.", YES_OR_NO, |one| yes_or_no(one.emergency)),
        setting("approve_if", "Approve if", "A CEL condition.", Input::Line, |one| one.approve_if.clone()),
        setting("deny_if", "Deny if", "A CEL condition.", Input::Line, |one| one.deny_if.clone()),
        setting("require", "Require", "A CEL condition for submitting a request.", Input::Line, |one| one.require.clone()),
        setting("request_ttl", "Request expiry", "Default: 1d.", Input::Line, |one| exact(one.request_ttl.as_ref())),
    ]),
    ("Duration", &[
        setting("min_duration", "Minimum duration", "Default: 1m.", Input::Line, |one| exact(one.min_duration.as_ref())),
        setting("default_duration", "Default duration", "Default: 15m.", Input::Line, |one| exact(one.default_duration.as_ref())),
        setting("max_duration", "Maximum duration", "Default: 1h.", Input::Line, |one| exact(one.max_duration.as_ref())),
        setting("max_total", "Maximum with renewals", "Default: the maximum duration.", Input::Line, |one| exact(one.max_total.as_ref())),
    ]),
    ("Limits", &[
        setting("max_holders", "Concurrent holders", "Empty means no limit.", Input::Line, |one| limit(one.max_holders)),
        setting("max_uses", "Uses per grant", "Empty means no limit.", Input::Line, |one| limit(one.max_uses)),
        setting("cool_down", "Cool-down", "The wait before holding it again.", Input::Line, |one| exact(one.cool_down.as_ref())),
        setting("keep_alive", "Keep-alive", "A grant lapses after this long without one.", Input::Line, |one| exact(one.keep_alive.as_ref())),
        setting("schedule", "Schedule", "Such as 0 9 * * MON-FRI/8h.", Input::Line, |one| one.schedule.clone()),
        setting("on_narrow", "Grants no longer covered", "After an update or deletion.", NARROWED, narrowed),
    ]),
];

pub(super) fn settings() -> impl Iterator<Item = &'static Setting> {
    GROUPS.into_iter().flat_map(|(_, settings)| settings)
}

pub(crate) fn setting_label(name: &str) -> Option<&'static str> {
    settings().find(|setting| setting.name == name).map(|setting| setting.label)
}

/// Parses the submitted fields. Those that are absent stay unset.
pub(super) fn parse(cx: &Context) -> Result<v1::Entitlement, Error> {
    let text = |name: &str| cx.param(name).to_owned();
    let not_offered = |name: &str| error::invalid(name, &format!("`{}` is not one of the choices", cx.param(name)));
    let flag = |name: &str| match cx.param(name) {
        "" => Ok(None),
        "yes" => Ok(Some(true)),
        "no" => Ok(Some(false)),
        _ => Err(not_offered(name)),
    };
    let count = |name: &str| {
        u32::try_from(number(cx, name)?.unwrap_or_default())
            .map_err(|_| error::invalid(name, "the number is too large"))
    };
    let on_narrow = match cx.param("on_narrow") {
        "" => Narrowed::Unspecified,
        "keep" => Narrowed::Keep,
        "clamp" => Narrowed::Clamp,
        "revoke" => Narrowed::Revoke,
        _ => return Err(not_offered("on_narrow")),
    };
    let lines = cx.raw("steps").lines().map(str::trim).filter(|line| !line.is_empty());
    let steps = lines.map(|line| wire::field::<Step>("steps", line).map(|step| wire::wire_step(&step)));
    Ok(v1::Entitlement {
        id: cx.required("id")?.to_owned(),
        role: text("role"),
        scope: text("scope"),
        who: names(cx.param("who")),
        steps: steps.collect::<Result<_, _>>().map_err(error::field)?,
        justification: text("justification"),
        strict: flag("strict")?,
        emergency: flag("emergency")?.unwrap_or_default(),
        approve_if: text("approve_if"),
        deny_if: text("deny_if"),
        require: text("require"),
        request_ttl: cx.duration("request_ttl")?,
        min_duration: cx.duration("min_duration")?,
        default_duration: cx.duration("default_duration")?,
        max_duration: cx.duration("max_duration")?,
        max_total: cx.duration("max_total")?,
        max_holders: count("max_holders")?,
        max_uses: count("max_uses")?,
        cool_down: cx.duration("cool_down")?,
        keep_alive: cx.duration("keep_alive")?,
        schedule: text("schedule"),
        on_narrow: on_narrow.into(),
        created_revision: 0,
        modified_revision: 0,
    })
}

/// Formats the approval steps, one per line.
pub(super) fn steps(entitlement: &v1::Entitlement) -> String {
    let rule = |rule: &v1::ReviewAlternative| {
        let denials = if rule.denials > 1 { format!(" deny {}", rule.denials) } else { String::new() };
        format!("{} of {}{denials}", rule.approvals, rule.reviewers.join(","))
    };
    let step = |step: &v1::ReviewStep| step.alternatives.iter().map(rule).collect::<Vec<_>>().join(" or ");
    entitlement.steps.iter().map(step).collect::<Vec<_>>().join("\n")
}

/// Formats a duration without rounding, so that an untouched field is not an edit.
fn exact(duration: Option<&wire::Duration>) -> String {
    let ms =
        duration.map_or(0, |duration| duration.seconds.saturating_mul(1_000) + i64::from(duration.nanos / 1_000_000));
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s"), (1, "ms")];
    let unit = units.into_iter().find(|(size, _)| ms > 0 && ms % size == 0);
    unit.map_or_default(|(size, unit)| format!("{}{unit}", ms / size))
}

fn limit(count: u32) -> String {
    if count == 0 { String::new() } else { count.to_string() }
}

fn yes_or_no(is_set: bool) -> String {
    if is_set { "yes" } else { "no" }.to_owned()
}

fn narrowed(entitlement: &v1::Entitlement) -> String {
    match entitlement.on_narrow() {
        Narrowed::Unspecified | Narrowed::Keep => "keep",
        Narrowed::Clamp => "clamp",
        Narrowed::Revoke => "revoke",
    }
    .to_owned()
}
