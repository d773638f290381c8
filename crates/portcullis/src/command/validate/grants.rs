//! The roles, grants and locks of a validation file.

use anyhow::{anyhow, bail};
use portcullis_eval::memory::Fact;
use portcullis_machine::command::{CreateGrant, CreateLock, End};
use portcullis_machine::{Command, Outcome};
use portcullis_model::Timestamp;

use crate::command::configuration::sandbox::Sandbox;
use crate::command::configuration::{Configuration, change};
use crate::command::validation_file::ValidationFile;

/// Writes the configuration, the grants and the locks as a cluster would, and returns them for the evaluator.
pub(super) fn facts(configuration: &Configuration, file: &ValidationFile, now: Timestamp) -> anyhow::Result<Vec<Fact>> {
    let only_schema = Configuration { schema: configuration.schema.clone(), ..Configuration::default() };
    if file.grants.is_empty() && file.locks.is_empty() && *configuration == only_schema {
        return Ok(Vec::new());
    }
    let mut sandbox = Sandbox::new(Vec::new(), now)?;
    if *configuration != Configuration::default() {
        change::rehearse(&mut sandbox, &Configuration::default(), configuration)?;
    }
    // A test's grant of an elevated-only role stands for an approved request.
    let mut grantable = configuration.clone();
    for role in grantable.roles.values_mut() {
        role.elevated_only = false;
    }
    if grantable != *configuration && !file.grants.is_empty() {
        change::rehearse(&mut sandbox, configuration, &grantable)?;
    }
    let mut facts: Vec<Fact> = configuration.model_roles().map(Fact::Role).collect();
    for (number, grant) in (1..).zip(&file.grants) {
        let subject = grant.value.subject.0.clone();
        let role = grant.value.role.0.clone();
        let scope = grant.value.scope.0.clone();
        let name = format!("line {}: grant of `{role}` on `{scope}` to `{subject}`", grant.referenced.line());
        let grant =
            CreateGrant { id: format!("grant-{number}").parse()?, subject, role, scope, start: None, end: End::Never };
        let outcome = sandbox.write(Command::CreateGrant(Box::new(grant)))?;
        let Outcome::Grant(grant) = outcome.map_err(|refusal| anyhow!("{name}: {refusal}"))? else {
            bail!("{name}: it was not created");
        };
        facts.push(Fact::Grant(grant));
    }
    for (number, target) in (1..).zip(&file.locks) {
        let name = format!("line {}: lock on `{}`", target.referenced.line(), target.value.0);
        let lock =
            CreateLock { id: format!("lock-{number}").parse()?, target: target.value.0.clone(), end: End::Never };
        let outcome = sandbox.write(Command::CreateLock(lock))?;
        let Outcome::Lock(lock) = outcome.map_err(|refusal| anyhow!("{name}: {refusal}"))? else {
            bail!("{name}: it was not created");
        };
        facts.push(Fact::Lock(lock));
    }
    Ok(facts)
}
