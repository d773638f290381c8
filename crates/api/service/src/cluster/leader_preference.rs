//! `GetLeaderPreference` and `SetLeaderPreference` of `portcullis.v1.Cluster`.

use portcullis_machine::command::SetLeaderPreference;
use portcullis_model::{Region, TenantId};
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, position};
use crate::{Error, error};

pub(crate) async fn get(call: Call<v1::GetLeaderPreferenceRequest>) -> Result<v1::GetLeaderPreferenceResponse, Error> {
    let source = call.source_of_now(&TenantId::system(), call.message.consistency.as_ref()).await?;
    let read = call.node.admin().leader_preference(&source)?;
    let position = Some(wire::position(call.node.group_id(), read.revision));
    Ok(v1::GetLeaderPreferenceResponse { regions: read.found.iter().map(ToString::to_string).collect(), position })
}

pub(crate) async fn set(call: Call<v1::SetLeaderPreferenceRequest>) -> Result<v1::SetLeaderPreferenceResponse, Error> {
    let regions: Vec<Region> = wire::fields("regions", &call.message.regions)?;
    let mut seen = std::collections::BTreeSet::new();
    if let Some(repeated) = regions.iter().find(|region| !seen.insert(*region)) {
        return Err(error::invalid("regions", &format!("`{repeated}` is listed twice: list each region once")));
    }
    let command = SetLeaderPreference { regions };
    let written = call.write(TenantId::system(), call.message.options.as_ref(), command).await?;
    Ok(v1::SetLeaderPreferenceResponse { position: Some(position(&call.node, &written)) })
}
