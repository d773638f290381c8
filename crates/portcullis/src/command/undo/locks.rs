//! Leaves out the steps that would take something out of a lock that was added after the mistake.
//!
//! Eve joins `eng` by mistake, and then `eng` is locked. Removing her would free her, so she stays.

use std::sync::Arc;

use portcullis_cli::values;
use portcullis_client::Client;
use portcullis_machine::command::Update;
use portcullis_machine::membership::{Graph, LockReach};
use portcullis_machine::{Effect, Impact, State};
use portcullis_model::{Clock, Subject, TenantId, Tuple};

use super::history::{History, Item, Status};
use super::step::{Step, impacts};

/// Compares each later lock's coverage on a copy of the tenant, with and without the plan.
pub(super) fn compare(history: &mut History, state: &impl State, tenant: &TenantId) -> anyhow::Result<()> {
    let later =
        state.locks(tenant)?.iter().filter(|lock| history.locks.contains_key(lock.id.as_str())).cloned().collect();
    let reach = LockReach::new(state, tenant, Arc::new(later), &[])?;
    // A step that is left out may have kept something else inside a lock, so the rest is compared again.
    let mut is_settled = history.locks.is_empty();
    while !is_settled {
        is_settled = true;
        let effects: Vec<Effect> = super::updates(&history.items).iter().map(|it| effect(tenant, it)).collect();
        let after = Graph::new(state, tenant, Clock { reading: values::now(), error_ms: 0 })?.after(&effects);
        for item in history.items.iter_mut().filter(|item| item.is_planned()) {
            if let Some(update) = item.step.update()
                && let Some((lock, left)) = reach.left_by(state, update, &after)?
            {
                item.status = Status::LeftOut(format!("it might take {left} out of the later lock {}", lock.id));
                is_settled = false;
            }
        }
    }
    Ok(())
}

/// Leaves out every step whose kind might free something, for a tenant that is too large to copy.
pub(super) async fn guess(history: &mut History, client: &Client) -> anyhow::Result<()> {
    let History { items, locks, narrowed, .. } = history;
    let Some(any_lock) = locks.keys().next() else { return Ok(()) };
    // Any relation can be locked, even one that otherwise only bans.
    let mut userset_locks = Vec::new();
    for (id, target) in &*locks {
        if let Ok(Subject::Userset { object, relation }) = target.parse() {
            userset_locks.push((id, (object, relation)));
        }
    }
    let open: Vec<&mut Item> = items.iter_mut().filter(|item| item.is_planned()).collect();
    let steps: Vec<&Step> = open.iter().map(|item| &item.step).collect();
    let impacts = impacts(client, &steps).await?;
    for (item, impact) in open.into_iter().zip(impacts) {
        let Some(link) = item.step.update().map(Update::relationship) else { continue };
        let own = (link.resource.clone(), link.relation.clone());
        let lock = match (!item.step.restores() || narrowed.contains(link), impact) {
            (true, Impact::Both) => Some(any_lock),
            (true, Impact::Gives) => userset_locks.first().map(|(id, _)| *id),
            // A locked userset may subtract anything but its own members.
            (false, Impact::Both) => userset_locks.iter().find(|(_, target)| *target != own).map(|(id, _)| *id),
            (false, Impact::Gives) | (_, Impact::Takes | Impact::None) => None,
        };
        if let Some(lock) = lock {
            item.status = Status::LeftOut(format!("the later lock {lock} may depend on it"));
        }
    }
    Ok(())
}

fn effect(tenant: &TenantId, update: &Update) -> Effect {
    let (tenant, relationship) = (tenant.clone(), update.relationship().clone());
    match update.qualifier_after() {
        Some(qualifier) => Effect::put(tenant, Tuple { relationship, qualifier }),
        None => Effect::DeleteRelationship { tenant, relationship },
    }
}
