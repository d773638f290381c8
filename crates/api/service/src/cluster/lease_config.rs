//! The settings of a Raft group: its read leases, and the preferred regions for its leader.

use std::collections::BTreeSet;
use std::time::Duration;

use portcullis_lease::{Configuration, Roster};
use portcullis_machine::command::{ConfigureLeases, SetLeaderPreference};
use portcullis_model::{Region, TenantId};
use portcullis_wire::{self as wire, FieldError, v1};

use crate::Error;
use crate::call::{Call, position};

const LEADER_REGIONS: &str = "leader_regions";

pub(super) async fn get(call: Call<v1::GetLeaseConfigRequest>) -> Result<v1::GetLeaseConfigResponse, Error> {
    let paths = paths("read_mask", call.message.read_mask.as_ref(), &["config", LEADER_REGIONS])?;
    let source = call.source_of_now(&TenantId::system(), call.message.consistency.as_ref()).await?;
    let read = call.node.reads().lease_configuration(&source)?;
    let position = Some(wire::position(call.node.group_id(), read.revision));
    let mut response = v1::GetLeaseConfigResponse { position, ..Default::default() };
    if paths.is_empty() || paths.contains("config") {
        response.config = Some(to_message(&read.found));
    }
    if paths.is_empty() || paths.contains(LEADER_REGIONS) {
        let regions = call.node.admin().leader_preference(&source)?.found;
        response.leader_regions = regions.iter().map(ToString::to_string).collect();
    }
    Ok(response)
}

pub(super) async fn set(call: Call<v1::SetLeaseConfigRequest>) -> Result<v1::SetLeaseConfigResponse, Error> {
    let message = &call.message;
    let options = message.options.as_ref();
    let changed = changed_fields(message)?;
    if !changed.contains(LEADER_REGIONS) {
        let written = call.write(TenantId::system(), options, change(message)?).await?;
        let position = Some(position(&call.node, &written));
        return Ok(v1::SetLeaseConfigResponse { config: Some(to_message(&written.outcome)), position });
    }
    // They are two commands, and a call must not apply only one.
    if changed.len() > 1 {
        let problem = "they cannot change together with the lease settings: make two calls";
        return Err(FieldError::new(LEADER_REGIONS, problem).into());
    }
    let written = call.write(TenantId::system(), options, preference(&message.leader_regions)?).await?;
    Ok(v1::SetLeaseConfigResponse { config: None, position: Some(position(&call.node, &written)) })
}

/// Returns the fields that a request changes.
fn changed_fields(request: &v1::SetLeaseConfigRequest) -> Result<BTreeSet<&str>, FieldError> {
    let fields = [
        ("length", request.length.is_some()),
        ("renewal", request.renewal.is_some()),
        ("lag", request.lag.is_some()),
        ("drift_ppm", request.drift_ppm.is_some()),
        ("roster", request.roster.is_some()),
        (LEADER_REGIONS, !request.leader_regions.is_empty()),
    ];
    let named = paths("update_mask", request.update_mask.as_ref(), &fields.map(|(name, _)| name))?;
    if named.is_empty() {
        return Ok(fields.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect());
    }
    for (name, is_set) in fields {
        if is_set && !named.contains(name) {
            let problem = "the field is set but not named in `update_mask`: name it, or leave it unset";
            return Err(FieldError::new(name, problem));
        }
        if !is_set && named.contains(name) && name != LEADER_REGIONS {
            return Err(FieldError::new(name, "the field cannot be cleared: give a value"));
        }
    }
    Ok(named)
}

/// Returns the paths of a mask, all of which must be `known`.
fn paths<'a>(field: &str, mask: Option<&'a wire::FieldMask>, known: &[&str]) -> Result<BTreeSet<&'a str>, FieldError> {
    let paths: BTreeSet<&str> = mask.into_iter().flat_map(|mask| &mask.paths).map(String::as_str).collect();
    match paths.iter().find(|path| !known.contains(path)) {
        Some(unknown) => Err(FieldError::new(field, format!("`{unknown}` is not a field: use {}", known.join(", ")))),
        None => Ok(paths),
    }
}

fn preference(given: &[String]) -> Result<SetLeaderPreference, FieldError> {
    let regions: Vec<Region> = wire::fields(LEADER_REGIONS, given)?;
    let mut seen = BTreeSet::new();
    if let Some(repeated) = regions.iter().find(|region| !seen.insert(*region)) {
        return Err(FieldError::new(LEADER_REGIONS, format!("`{repeated}` is listed twice: list each region once")));
    }
    Ok(SetLeaderPreference { regions })
}

fn change(request: &v1::SetLeaseConfigRequest) -> Result<ConfigureLeases, FieldError> {
    Ok(ConfigureLeases {
        length: time("length", request.length)?,
        renewal: time("renewal", request.renewal)?,
        lag: time("lag", request.lag)?,
        drift_ppm: request.drift_ppm,
        roster: request.roster.as_ref().map(roster).transpose()?,
    })
}

fn to_message(configuration: &Configuration) -> v1::LeaseConfig {
    let parameters = configuration.parameters();
    let time = |time: Duration| wire::Duration::try_from(time).ok();
    let (all, nodes) = match configuration.roster() {
        Roster::Everyone => (true, Vec::new()),
        Roster::Only(nodes) => (false, nodes.iter().copied().collect()),
    };
    v1::LeaseConfig {
        length: time(parameters.length()),
        renewal: time(parameters.renewal()),
        lag: time(parameters.lag()),
        drift_ppm: parameters.drift().ppm(),
        roster: Some(v1::LeaseRoster { all, nodes }),
        changed_at: configuration.changed_at(),
        settled: configuration.settles_after().is_none(),
    }
}

fn time(name: &str, given: Option<wire::Duration>) -> Result<Option<Duration>, FieldError> {
    let parse = |given: wire::Duration| {
        let problem =
            format!("{} s {} ns is not a valid duration: it must not be negative", given.seconds, given.nanos);
        Duration::try_from(given).map_err(|_| FieldError::new(name, problem))
    };
    given.map(parse).transpose()
}

fn roster(roster: &v1::LeaseRoster) -> Result<Roster, FieldError> {
    let nodes: BTreeSet<u64> = roster.nodes.iter().copied().collect();
    match (roster.all, nodes.is_empty()) {
        (true, true) => Ok(Roster::Everyone),
        (false, _) => Ok(Roster::Only(nodes)),
        (true, false) => Err(FieldError::new("roster", "specify either all members or a list of nodes, but not both")),
    }
}
