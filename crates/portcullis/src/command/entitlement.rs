//! `portcullis entitlement`.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use portcullis_cli::values::duration;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::{EntitlementId, Object, RoleId, Schedule, Step, Subject};
use portcullis_wire::{FieldMask, wire_step};

use super::grants::wire_duration;
use super::pages::all_pages;
use super::write_options;
use crate::args::{AsOf, Write};

/// `portcullis entitlement`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create an entitlement that lets subjects request a role on an object or its descendants.
    Create {
        /// Entitlement id.
        id: EntitlementId,
        #[command(flatten)]
        policy: Box<Policy>,
        #[command(flatten)]
        write: Write,
    },
    /// List entitlements.
    List {
        /// Only entitlements that this subject may request, directly or through a group.
        #[arg(long = "for", value_name = "SUBJECT")]
        who: Option<Object>,
        #[command(flatten)]
        as_of: AsOf,
    },
    /// Show an entitlement.
    Get {
        /// Entitlement id.
        id: EntitlementId,
        #[command(flatten)]
        as_of: AsOf,
    },
    /// Change some settings of an entitlement and keep the rest. Pending requests must be submitted again.
    Edit(Box<Edit>),
    /// Delete an entitlement.
    Delete {
        /// Entitlement id.
        id: EntitlementId,
        #[command(flatten)]
        write: Write,
    },
}

/// The policy of an entitlement.
#[derive(Args, Clone, Debug)]
pub(crate) struct Policy {
    /// Role that may be requested.
    #[arg(long)]
    role: RoleId,
    /// Object that the role applies to; a request may name a descendant instead.
    #[arg(long, value_name = "OBJECT")]
    scope: Object,
    /// Subject that may request the role or have it requested on its behalf; repeatable.
    #[arg(long, value_name = "SUBJECT", required = true, num_args = 1..)]
    who: Vec<Subject>,
    #[command(flatten)]
    settings: Settings,
    /// Break-glass mode: the role is granted immediately, and the approvers review its use afterwards.
    #[arg(long)]
    emergency: bool,
    /// What happens to live grants that a later, narrower version of the entitlement would not allow.
    #[arg(long, value_name = "WHAT", default_value = "keep")]
    on_narrow: Narrowed,
}

/// `portcullis entitlement edit`.
#[derive(Args, Debug)]
pub(crate) struct Edit {
    /// Entitlement id.
    id: EntitlementId,
    /// Role that may be requested.
    #[arg(long)]
    role: Option<RoleId>,
    /// Object that the role applies to; a request may name a descendant instead.
    #[arg(long, value_name = "OBJECT")]
    scope: Option<Object>,
    /// Subjects that may request the role, replacing all current ones.
    #[arg(long, value_name = "SUBJECT", num_args = 1..)]
    who: Vec<Subject>,
    #[command(flatten)]
    settings: Settings,
    /// Break-glass mode; `=false` turns it off.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    emergency: Option<bool>,
    /// What happens to live grants that the edited entitlement would not allow.
    #[arg(long, value_name = "WHAT")]
    on_narrow: Option<Narrowed>,
    /// Setting to remove; repeatable.
    #[arg(long, value_name = "SETTING", value_parser = CLEARABLE)]
    clear: Vec<String>,
    #[command(flatten)]
    write: Write,
}

/// The flags whose settings `--clear` can remove.
const CLEARABLE: [&str; 11] = [
    "approve",
    "auto-approve-if",
    "deny-if",
    "require",
    "justification",
    "request-ttl",
    "max-holders",
    "cool-down",
    "max-uses",
    "keep-alive",
    "schedule",
];

/// The optional settings of an entitlement.
#[derive(Args, Clone, Debug)]
struct Settings {
    /// Strict mode, recommended: renewals are reviewed, approvals are revalidated and count once per caller, and a grant ends when
    /// its holder stops being eligible. `=false` turns it off. If omitted, it is off for a new entitlement and unchanged otherwise.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    strict: Option<bool>,
    /// Minimum grant duration.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    min: Option<Duration>,
    /// Grant duration if the request specifies none.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    default: Option<Duration>,
    /// Maximum grant duration.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    max: Option<Duration>,
    /// Maximum total duration, including renewals.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    max_total: Option<Duration>,
    /// Approval step, such as `2 of group:leads#member or 1 of user:cto`; repeat for sequential steps.
    #[arg(long, value_name = "K of SUBJECT")]
    approve: Vec<Step>,
    /// Condition under which a request is approved automatically.
    #[arg(long, value_name = "CEL")]
    auto_approve_if: Option<String>,
    /// Condition under which a request is denied.
    #[arg(long, value_name = "CEL")]
    deny_if: Option<String>,
    /// Condition that must hold to submit a request.
    #[arg(long, value_name = "CEL")]
    require: Option<String>,
    /// Justification that a request must include.
    #[arg(long, value_name = "none|text|ticket:REGEX")]
    justification: Option<String>,
    /// Time that a request may wait for reviews.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    request_ttl: Option<Duration>,
    /// Maximum number of concurrent holders under this entitlement.
    #[arg(long, value_name = "N")]
    max_holders: Option<std::num::NonZeroU32>,
    /// Time that a subject must wait after holding the role before holding it again.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    cool_down: Option<Duration>,
    /// Maximum number of uses per grant.
    #[arg(long, value_name = "N")]
    max_uses: Option<std::num::NonZeroU32>,
    /// Time without a keepalive after which a grant ends.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    keep_alive: Option<Duration>,
    /// Times at which the role may be held, such as `0 9 * * MON-FRI/8h`; in UTC unless it starts with `CRON_TZ=ZONE`.
    #[arg(long, value_name = "CRON/DURATION")]
    schedule: Option<Schedule>,
}

/// The narrowing policy: the action for live grants that an updated entitlement does not cover.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Narrowed {
    /// Keep the grants.
    Keep,
    /// Shorten the grants, and revoke those that the new policy would not permit.
    Clamp,
    /// Revoke the grants.
    Revoke,
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    let tenant = String::new();
    match command {
        Command::Create { id, policy, write } => {
            let entitlement = Some(entitlement(&id, *policy)?);
            let options = Some(write_options(write));
            let answer =
                client.create_entitlement(v1::CreateEntitlementRequest { tenant, entitlement, options }).await?;
            print(output, &answer.entitlement.unwrap_or_default());
            output::warnings(&answer.warnings);
        }
        Command::Edit(edit) => {
            let answer = client.edit_entitlement(edit_request(*edit)?).await?;
            print(output, &answer.entitlement.unwrap_or_default());
            output::warnings(&answer.warnings);
        }
        Command::Get { id, as_of } => {
            let id = id.to_string();
            let consistency = super::as_of(client, &as_of).await?;
            let answer = client.get_entitlement(v1::GetEntitlementRequest { tenant, id, consistency }).await?;
            print(output, &answer.entitlement.unwrap_or_default());
        }
        Command::List { who, as_of } => {
            let request = v1::ListEntitlementsRequest {
                tenant,
                who: who.map_or_default(|who| who.to_string()),
                consistency: super::as_of(client, &as_of).await?,
                ..v1::ListEntitlementsRequest::default()
            };
            let entitlements = all_pages!(client.list_entitlements(request).entitlements)?;
            output::many(output, &entitlements, &["id", "role", "scope", "who", "at most", "approval"], |one| {
                let max = one.max_duration.as_ref().map_or("-".to_owned(), super::duration_text);
                let id = one.id.clone();
                let role = one.role.clone();
                let scope = one.scope.clone();
                vec![id, role, scope, one.who.join(" "), max, approval(one)]
            });
        }
        Command::Delete { id, write } => {
            let request =
                v1::DeleteEntitlementRequest { tenant, id: id.to_string(), options: Some(write_options(write)) };
            let answer = client.delete_entitlement(request).await?;
            output::one(output, &answer, |_| format!("entitlement {id} deleted"));
        }
    }
    Ok(())
}

fn entitlement(id: &EntitlementId, policy: Policy) -> anyhow::Result<v1::Entitlement> {
    Ok(v1::Entitlement {
        id: id.to_string(),
        role: policy.role.to_string(),
        scope: policy.scope.to_string(),
        who: policy.who.iter().map(ToString::to_string).collect(),
        emergency: policy.emergency,
        on_narrow: wire_narrowed(policy.on_narrow),
        ..settings(policy.settings)?
    })
}

fn edit_request(edit: Edit) -> anyhow::Result<v1::EditEntitlementRequest> {
    let given = &edit.settings;
    // Each flag, its field, and whether it was given.
    let flags = [
        ("role", "role", edit.role.is_some()),
        ("scope", "scope", edit.scope.is_some()),
        ("who", "who", !edit.who.is_empty()),
        ("emergency", "emergency", edit.emergency.is_some()),
        ("on-narrow", "on_narrow", edit.on_narrow.is_some()),
        ("strict", "strict", given.strict.is_some()),
        ("min", "min_duration", given.min.is_some()),
        ("default", "default_duration", given.default.is_some()),
        ("max", "max_duration", given.max.is_some()),
        ("max-total", "max_total", given.max_total.is_some()),
        ("approve", "steps", !given.approve.is_empty()),
        ("auto-approve-if", "approve_if", given.auto_approve_if.is_some()),
        ("deny-if", "deny_if", given.deny_if.is_some()),
        ("require", "require", given.require.is_some()),
        ("justification", "justification", given.justification.is_some()),
        ("request-ttl", "request_ttl", given.request_ttl.is_some()),
        ("max-holders", "max_holders", given.max_holders.is_some()),
        ("cool-down", "cool_down", given.cool_down.is_some()),
        ("max-uses", "max_uses", given.max_uses.is_some()),
        ("keep-alive", "keep_alive", given.keep_alive.is_some()),
        ("schedule", "schedule", given.schedule.is_some()),
    ];
    let mut paths = Vec::new();
    for (flag, field, is_set) in flags {
        let is_cleared = edit.clear.iter().any(|cleared| cleared == flag);
        anyhow::ensure!(!(is_set && is_cleared), "--clear: `{flag}` is also given a value: choose one");
        if is_set || is_cleared {
            paths.push(field.to_owned());
        }
    }
    anyhow::ensure!(!paths.is_empty(), "there is nothing to change: give at least one setting, or `--clear`");
    let entitlement = v1::Entitlement {
        id: edit.id.to_string(),
        role: edit.role.map_or_default(|role| role.to_string()),
        scope: edit.scope.map_or_default(|scope| scope.to_string()),
        who: edit.who.iter().map(ToString::to_string).collect(),
        emergency: edit.emergency.unwrap_or_default(),
        on_narrow: edit.on_narrow.map_or(0, wire_narrowed),
        ..settings(edit.settings)?
    };
    Ok(v1::EditEntitlementRequest {
        tenant: String::new(),
        entitlement: Some(entitlement),
        update_mask: Some(FieldMask { paths }),
        options: Some(write_options(edit.write)),
    })
}

fn wire_narrowed(narrowed: Narrowed) -> i32 {
    match narrowed {
        Narrowed::Keep => v1::entitlement::Narrowed::Keep,
        Narrowed::Clamp => v1::entitlement::Narrowed::Clamp,
        Narrowed::Revoke => v1::entitlement::Narrowed::Revoke,
    }
    .into()
}

fn settings(policy: Settings) -> anyhow::Result<v1::Entitlement> {
    let on = |duration: Option<Duration>| duration.map(wire_duration).transpose();
    Ok(v1::Entitlement {
        strict: policy.strict,
        min_duration: on(policy.min)?,
        default_duration: on(policy.default)?,
        max_duration: on(policy.max)?,
        max_total: on(policy.max_total)?,
        steps: policy.approve.iter().map(wire_step).collect(),
        approve_if: policy.auto_approve_if.unwrap_or_default(),
        deny_if: policy.deny_if.unwrap_or_default(),
        require: policy.require.unwrap_or_default(),
        justification: policy.justification.unwrap_or_default(),
        request_ttl: on(policy.request_ttl)?,
        max_holders: policy.max_holders.map_or(0, std::num::NonZeroU32::get),
        cool_down: on(policy.cool_down)?,
        max_uses: policy.max_uses.map_or(0, std::num::NonZeroU32::get),
        keep_alive: on(policy.keep_alive)?,
        schedule: policy.schedule.map_or_default(|schedule| schedule.to_string()),
        ..v1::Entitlement::default()
    })
}

fn print(output: Output, entitlement: &v1::Entitlement) {
    output::one(output, entitlement, |one| {
        format!("{}: {} on {} for {}, approval: {}", one.id, one.role, one.scope, one.who.join(" "), approval(one))
    });
}

/// Formats the approval steps.
fn approval(entitlement: &v1::Entitlement) -> String {
    let alternative = |one: &v1::ReviewAlternative| format!("{} of {}", one.approvals, one.reviewers.join(","));
    let step = |step: &v1::ReviewStep| step.alternatives.iter().map(alternative).collect::<Vec<_>>().join(" or ");
    let steps: Vec<String> = entitlement.steps.iter().map(step).collect();
    let approval = match (steps.is_empty(), entitlement.emergency) {
        (true, _) => "none".to_owned(),
        (false, true) => format!("afterwards, {}", steps.join(", then ")),
        (false, false) => steps.join(", then "),
    };
    if entitlement.strict() { format!("{approval}, strict") } else { approval }
}
