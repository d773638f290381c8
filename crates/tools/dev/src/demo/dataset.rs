//! The demo's data: users with one grant each, on folders that contain one document each.

use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::{ProgressBar, ProgressStyle};
use portcullis_client::v1;

use super::throttle::{CONCURRENT_MAX, Throttle};
use crate::cluster::Cluster;

const FOLDERS: u32 = 200;
const ROLE: &str = "viewer";
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// What the demo knows about a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GrantState {
    /// No revocation has been sent.
    Active,
    /// A revocation is in flight.
    Revoking,
    /// The revocation has been acknowledged.
    Revoked,
}

/// The state of every grant, by its number.
pub(super) struct Dataset {
    states: Vec<AtomicU8>,
}

impl Dataset {
    pub(super) fn new(grants: u32) -> Self {
        Self { states: (0..grants).map(|_| AtomicU8::new(GrantState::Active as u8)).collect() }
    }

    pub(super) fn len(&self) -> u32 {
        u32::try_from(self.states.len()).expect("INVARIANT: the number of grants was a u32")
    }

    pub(super) fn state(&self, grant: u32) -> GrantState {
        let state = self.states[grant as usize].load(Ordering::SeqCst);
        [GrantState::Active, GrantState::Revoking, GrantState::Revoked][usize::from(state)]
    }

    pub(super) fn record(&self, grant: u32, state: GrantState) {
        self.states[grant as usize].store(state as u8, Ordering::SeqCst);
    }

    /// Writes the role, the documents and the grants, through all nodes.
    pub(super) async fn load(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let started = Instant::now();
        let clients: Vec<_> = cluster.clients(WRITE_TIMEOUT)?.into_values().collect();
        let permissions = vec!["document#view".to_owned()];
        clients[0]
            .create_role(v1::CreateRoleRequest { id: ROLE.to_owned(), permissions, ..Default::default() })
            .await?;
        clients[0].write_relationships(documents()).await?;
        let style = ProgressStyle::with_template("  {bar:40} {human_pos} of {human_len} grants, {eta} left")?;
        let bar = &ProgressBar::new(self.len().into()).with_style(style);
        let throttle = &Throttle::new();
        stream::iter((0..self.len()).zip(clients.iter().cycle()))
            .map(Ok)
            .try_for_each_concurrent(CONCURRENT_MAX, |(number, client)| async move {
                let options = Some(v1::WriteOptions { idempotency_key: grant_id(number), ..Default::default() });
                let request = v1::CreateGrantRequest { options, ..grant(number) };
                let written = throttle.write(|| client.create_grant(request.clone())).await;
                written.with_context(|| format!("cannot write grant {number}"))?;
                bar.inc(1);
                anyhow::Ok(())
            })
            .await?;
        bar.finish_and_clear();
        let seconds = started.elapsed().as_secs_f64();
        say!("Wrote {} grants in {seconds:.1} s ({:.0} per second).", self.len(), f64::from(self.len()) / seconds);
        Ok(())
    }
}

pub(super) fn grant_id(grant: u32) -> String {
    format!("grant-{grant}")
}

/// Returns the check that this grant, and no other, allows.
pub(super) fn item(grant: u32) -> v1::CheckItem {
    v1::CheckItem {
        subject: format!("user:u{grant}"),
        permission: "view".to_owned(),
        resource: format!("document:plan-{}", grant % FOLDERS),
        ..Default::default()
    }
}

pub(super) fn check(grant: u32) -> v1::CheckRequest {
    v1::CheckRequest { item: Some(item(grant)), ..Default::default() }
}

fn grant(number: u32) -> v1::CreateGrantRequest {
    v1::CreateGrantRequest {
        id: grant_id(number),
        subject: format!("user:u{number}"),
        role: ROLE.to_owned(),
        scope: format!("folder:f{}", number % FOLDERS),
        ..Default::default()
    }
}

fn documents() -> v1::WriteRelationshipsRequest {
    let update = |number| v1::RelationshipUpdate {
        operation: v1::relationship_update::Operation::Touch.into(),
        relationship: format!("document:plan-{number}#parent@folder:f{number}"),
    };
    v1::WriteRelationshipsRequest { updates: (0..FOLDERS).map(update).collect(), ..Default::default() }
}
