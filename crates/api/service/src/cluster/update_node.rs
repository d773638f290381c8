//! `Cluster.UpdateNode`.

use std::net::SocketAddr;

use portcullis_consensus::{MembershipError, Peer};
use portcullis_model::Region;
use portcullis_node::AdministerError;
use portcullis_wire::{self as wire, v1};

use crate::call::Call;
use crate::{Error, error};

pub(super) async fn update(call: Call<v1::UpdateNodeRequest>) -> Result<v1::UpdateNodeResponse, Error> {
    let id = super::node_id("id", call.message.id)?;
    let peer = address("peer", &call.message.peer)?;
    let client = address("client", &call.message.client)?;
    let region: Option<Region> = wire::optional("region", &call.message.region)?;
    if peer.is_none() && client.is_none() && region.is_none() {
        return Err(error::invalid(
            "peer",
            "there is nothing to change: give a peer address, a client address or a region",
        ));
    }
    // Omitted fields keep their values, so those must be current.
    call.node.prove_fresh(call.deadline).await.map_err(|problem| call.record_failure(error::view(&problem)))?;
    let unknown = || error::administer(&AdministerError::Refused(MembershipError::NotMember(id).to_string()));
    let mut others = call.context().nodes().await?;
    let old = others.remove(&id).ok_or_else(unknown)?;
    for (field, address) in [("peer", &peer), ("client", &client)] {
        let Some(address) = address else { continue };
        // Clients may reach several nodes through one load balancer, but a peer address leads to one node.
        let has_it = |other: &Peer| other.peer == *address || field == "peer" && other.client == *address;
        if let Some((owner, _)) = others.iter().find(|(_, other)| has_it(other)) {
            let problem = format!("`{address}` is an address of node {owner}: correct it, or update that node first");
            return Err(error::invalid(field, &problem));
        }
    }
    let new =
        Peer { peer: peer.unwrap_or(old.peer), client: client.unwrap_or(old.client), region: region.or(old.region) };
    call.node.admin().update_node(id, new, call.deadline).await?;
    Ok(v1::UpdateNodeResponse {})
}

fn address(field: &'static str, text: &str) -> Result<Option<String>, Error> {
    if text.is_empty() {
        return Ok(None);
    }
    if text.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified()) {
        return Err(error::invalid(
            field,
            &format!("other machines cannot reach `{text}`: give the node's own address"),
        ));
    }
    let is_name = |host: &str| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    let has_host = text.parse::<SocketAddr>().is_ok() || text.rsplit_once(':').is_some_and(|(host, _)| is_name(host));
    if has_host && super::is_address(text) {
        return Ok(Some(text.to_owned()));
    }
    Err(error::invalid(field, &format!("`{text}` is not a valid address: use `host:port`, or `[::1]:port` for IPv6")))
}
