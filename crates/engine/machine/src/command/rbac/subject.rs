use portcullis_model::Subject;

use crate::State;
use crate::command::relationships::{schemaless, typed};
use crate::command::{Context, Stop};

/// Refuses a subject that could never have a member.
pub(crate) fn check_subject<S: State>(context: &Context<'_, S>, subject: &Subject) -> Result<(), Stop> {
    match context.schema()? {
        Some(schema) => typed::check_subject(&schema, subject)?,
        None => schemaless::check_subject(subject)?,
    }
    Ok(())
}
