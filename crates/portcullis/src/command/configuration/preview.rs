//! Shows who would gain or lose access through writes of relationships and grants.

use std::sync::Arc;

use portcullis_cli::{Global, values};
use portcullis_client::Client;
use portcullis_machine::{Command, Outcome, Refusal, State};
use portcullis_model::TenantId;
use portcullis_storage::resident::TenantIndex;

use super::Stored;
use super::access::{Comparison, OLDER_MODELS, Universe};
use super::sandbox::Sandbox;
use crate::command::tenant_copy::TenantCopy;

pub(in crate::command) struct Preview {
    before: Arc<TenantIndex>,
    sandbox: Sandbox,
    universe: Universe,
    is_whole: bool,
    has_older_models: bool,
}

impl Preview {
    pub(in crate::command) async fn read(client: &Client, global: &Global) -> anyhow::Result<Self> {
        let stored = Stored::read(client, global).await?;
        let copy = TenantCopy::read(client, &stored.tenant).await?;
        let has_older_models = copy.models().count() > 1;
        let universe = Universe::new(&copy.records, [&stored.configuration; 2]);
        let sandbox = Sandbox::named(&stored.tenant, copy.records, values::now())?;
        Ok(Self { before: sandbox.snapshot()?, sandbox, universe, is_whole: copy.is_whole, has_older_models })
    }

    /// Returns the copy's state and its tenant's name there, unless the tenant is too large to copy.
    pub(in crate::command) fn whole_copy(&self) -> Option<(&impl State, &TenantId)> {
        self.is_whole.then(|| self.sandbox.state())
    }

    /// Applies a command to the copy. The outer error is a failure of the local disk.
    pub(in crate::command) fn write(&mut self, command: Command) -> anyhow::Result<Result<Outcome, Refusal>> {
        for update in command.updates() {
            self.universe.add(&update.relationship().resource, &update.relationship().subject);
        }
        if let Command::CreateGrant(grant) = &command {
            self.universe.add(&grant.scope, &grant.subject);
        }
        self.sandbox.write(command)
    }

    pub(in crate::command) fn compare(&self) -> anyhow::Result<Comparison> {
        if !self.is_whole {
            return Ok(super::access::too_large());
        }
        let after = self.sandbox.snapshot()?;
        let mut comparison = self.universe.compare([&*self.before, &*after], values::now());
        comparison.not_compared = after.latent_access();
        if self.has_older_models {
            comparison.not_compared.push(OLDER_MODELS.to_owned());
        }
        Ok(comparison)
    }
}
