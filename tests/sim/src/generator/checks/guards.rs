//! Compares the verdicts of guards with the model's answers.

use anyhow::{Result, ensure};
use portcullis_machine::ONLY_IF;
use portcullis_model::{Guard, Value};

use super::{Answered, Applied};
use crate::generator::model::{Decision, Moment, Question};

pub(super) fn holds_at_commit(Applied { change, before, .. }: &Applied<'_>) -> Result<()> {
    let accepted = change.metadata.as_ref().filter(|_| change.result.is_ok() && change.repeats.is_none());
    let Some(Value::List(guards)) = accepted.and_then(|metadata| metadata.fields().get(ONLY_IF)) else { return Ok(()) };
    for guard in guards {
        let Value::Text(guard) = guard else { anyhow::bail!("`{guard}` is not a guard") };
        let answer = before.at(change.at.0).answer(&question(change.tenant.as_str(), guard)?);
        ensure!(answer == Ok(Decision::Allow), "the model's answer to `{guard}` is {answer:?}");
    }
    Ok(())
}

pub(super) fn refuses_rightly(answered: &Answered<'_>) -> Result<()> {
    let Answered { call, reply, earlier, .. } = answered;
    let refusal = reply.error.as_ref().filter(|error| earlier.is_none() && error.message.contains("` (guard "));
    let Some(guard) = refusal.and_then(|error| error.message.split('`').nth(1)) else { return Ok(()) };
    let question = question(&call.tenant, guard)?;
    let is_refused = |moment: Moment<'_>| moment.answer(&question) != Ok(Decision::Allow);
    ensure!(answered.ever(&is_refused), "the model allows `{guard}` throughout the call");
    Ok(())
}

fn question(tenant: &str, guard: &str) -> Result<Question> {
    let guard: Guard = guard.parse()?;
    Ok(Question {
        tenant: tenant.to_owned(),
        subject: guard.subject.to_string(),
        permission: guard.permission.to_string(),
        resource: guard.resource.to_string(),
        ..Question::default()
    })
}
