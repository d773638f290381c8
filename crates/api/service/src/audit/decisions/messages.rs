//! Converts the parts of an answer to the API's messages.

use portcullis_decisions::query::{Cause, Filter, Found, Gap, Outline, Period};
use portcullis_decisions::{Access, Answer, Purpose};
use portcullis_model::{NodeId, Timestamp};
use portcullis_wire::{self as wire, v1, wire_timestamp};

pub(super) fn decision(Found { time, node, number, recorded }: Found) -> v1::LoggedDecision {
    let decision = match recorded.decision {
        Answer::Allow => v1::Decision::Allow,
        Answer::Deny => v1::Decision::Deny,
        Answer::Conditional => v1::Decision::Conditional,
    };
    let access = match recorded.access {
        Some(Access::Standing) => "standing",
        Some(Access::Elevated) => "elevated",
        Some(Access::Emergency) => "emergency",
        None => "",
    };
    let purpose = match recorded.purpose {
        Some(Purpose::Filter) => "filter",
        Some(Purpose::Explain) => "explain",
        None => "",
    };
    v1::LoggedDecision {
        time: Some(wire_timestamp(time)),
        node: node.0,
        number,
        grants: recorded.all_grants().to_vec(),
        subject: recorded.subject,
        permission: recorded.permission,
        resource: recorded.resource,
        decision: decision.into(),
        revision: recorded.revision,
        as_of: recorded.as_of.and_then(|time| time.parse().ok()).map(wire_timestamp),
        access: access.to_owned(),
        purpose: purpose.to_owned(),
        locked: recorded.locked,
        caller: recorded.caller,
        on_behalf_of: recorded.on_behalf_of.unwrap_or_default(),
    }
}

/// The count of dropped decisions covers all tenants, so only some callers may see it.
pub(super) fn gap(Gap { node, period, cause }: Gap, shows_count: bool) -> v1::DecisionGap {
    let (name, description) = match cause {
        Cause::Unreachable => ("unreachable", "the node did not answer: ask again later"),
        Cause::Removed => ("removed", "the node has left the shard, and its log with it"),
        Cause::Pruned => ("pruned", "the files have been deleted: see `decision-log-days` and `decision-log-mib`"),
        Cause::OlderFormat => {
            ("older_format", "an earlier release wrote these files, which name only one grant of each allow")
        }
        Cause::NotRecording => ("not_recording", "the node was stopped, or its decision log was off"),
        Cause::Interrupted => ("interrupted", "the node was killed, or could not write its log"),
        Cause::Dropped(_) => ("dropped", "the node was overloaded, and dropped entries"),
        Cause::Unreadable => ("unreadable", "a file is damaged: run `audit decisions verify` on the node"),
        Cause::UnknownErasure => (
            "unknown_erasure",
            "entries are withheld, because no node that answered knows which name a later erasure removed",
        ),
        Cause::Moved => {
            ("moved", "the tenant was in another shard: an auditor of `system` can ask that one with `--shard`")
        }
    };
    let (since, until) = ends(period);
    let dropped = if shows_count && let Cause::Dropped(count) = cause { count } else { 0 };
    v1::DecisionGap { node: node.0, since, until, cause: name.to_owned(), description: description.to_owned(), dropped }
}

pub(super) fn rules(node: NodeId, outline: &Outline, filter: &Filter) -> Vec<v1::RecordingRules> {
    let of_period = |(period, rules): &(Period, String)| {
        let (since, until) = ends(period.within(filter.relevant()?)?);
        Some(v1::RecordingRules { node: node.0, since, until, rules: rules.clone() })
    };
    outline.policies.iter().filter_map(of_period).collect()
}

fn ends(Period { since, until }: Period) -> (Option<wire::Timestamp>, Option<wire::Timestamp>) {
    ((since > Timestamp::MIN).then(|| wire_timestamp(since)), (until < Timestamp::MAX).then(|| wire_timestamp(until)))
}
