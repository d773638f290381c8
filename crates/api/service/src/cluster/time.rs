//! `ResetTime` of `portcullis.v1.Cluster`, and the time with which certificates are issued.

use std::time::SystemTime;

use portcullis_machine::command::ResetTime;
use portcullis_model::TenantId;
use portcullis_node::{Node, TimeFinding, WriteError};
use portcullis_wire::{self as wire, v1, wire_timestamp};

use crate::call::{Call, check_dry_run, position};
use crate::{Error, error};

/// Returns the confirmed time, or an error if no majority of voters confirms it.
pub(crate) fn confirmed(node: &Node) -> Result<SystemTime, Error> {
    let uncertainty_ms = || i64::try_from(node.wall().error_ms).unwrap_or(i64::MAX);
    node.confirmed_time().ok_or_else(|| error::write(&WriteError::ClockDeviates(uncertainty_ms())))
}

pub(crate) async fn reset(call: Call<v1::ResetTimeRequest>) -> Result<v1::ResetTimeResponse, Error> {
    if call.message.dry_run {
        check_dry_run(call.message.options.as_ref())?;
    }
    let report = call.node.admin().time_report(call.deadline).await?;
    let mut response = v1::ResetTimeResponse {
        time: Some(wire_timestamp(report.now)),
        log_time: Some(wire_timestamp(report.logged)),
        last_correct: report.last_correct.map(|revision| wire::position(call.node.group_id(), revision)),
        findings: report.findings.into_iter().map(finding).collect(),
        findings_omitted: report.omitted,
        position: None,
    };
    if report.last_correct.is_none() || call.message.dry_run {
        return Ok(response);
    }
    let written = call.write(TenantId::system(), call.message.options.as_ref(), ResetTime).await?;
    response.position = Some(position(&call.node, &written));
    Ok(response)
}

fn finding(finding: TimeFinding) -> v1::TimeFinding {
    let TimeFinding { kind, tenant, name, due, revision } = finding;
    v1::TimeFinding {
        kind: kind.to_owned(),
        tenant: tenant.to_string(),
        name,
        due: due.map(wire_timestamp),
        revision: revision.0,
    }
}
