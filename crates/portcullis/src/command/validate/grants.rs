//! The roles and grants of a validation file.

use anyhow::{anyhow, bail};
use portcullis_eval::memory::Fact;
use portcullis_machine::command::{CreateGrant, End};
use portcullis_machine::{Command, Outcome};
use portcullis_model::Timestamp;

use crate::command::configuration::sandbox::Sandbox;
use crate::command::configuration::{Configuration, change};
use crate::command::validation_file::Grant;

/// Writes the configuration and the grants as a cluster would, and returns the roles and grants for the evaluator.
pub(super) fn facts(configuration: &Configuration, grants: &[Grant], now: Timestamp) -> anyhow::Result<Vec<Fact>> {
    let only_schema = Configuration { schema: configuration.schema.clone(), ..Configuration::default() };
    if grants.is_empty() && *configuration == only_schema {
        return Ok(Vec::new());
    }
    let mut sandbox = Sandbox::new(Vec::new(), now)?;
    if *configuration != Configuration::default() {
        change::rehearse(&mut sandbox, &Configuration::default(), configuration)?;
    }
    let mut facts: Vec<Fact> = configuration.model_roles().map(Fact::Role).collect();
    for (number, Grant { subject, role, scope }) in (1..).zip(grants) {
        let (subject, role, scope) = (subject.0.clone(), role.0.clone(), scope.0.clone());
        let name = format!("grant of `{role}` on `{scope}` to `{subject}`");
        let grant =
            CreateGrant { id: format!("grant-{number}").parse()?, subject, role, scope, start: None, end: End::Never };
        let outcome = sandbox.write(Command::CreateGrant(Box::new(grant)))?;
        let Outcome::Grant(grant) = outcome.map_err(|refusal| anyhow!("{name}: {refusal}"))? else {
            bail!("{name}: it was not created");
        };
        facts.push(Fact::Grant(grant));
    }
    Ok(facts)
}
