//! The metadata of a write, in which the node names the user of an agent and the guards.

use portcullis_machine::{AGENT_USER, Guards, ONLY_IF, Precondition};
use portcullis_model::{Context, Value};

use super::CallContext;
use crate::{Error, error};

impl CallContext {
    /// Returns the metadata to store with a write, from that which the caller gave. Empty metadata is the same as none.
    pub(crate) fn metadata(&self, given: Context, preconditions: &[Precondition]) -> Result<Option<Context>, Error> {
        let invalid = |problem: String| error::invalid("options.metadata", &problem);
        let text = |value: &dyn ToString| Value::Text(value.to_string().into());
        let user = self.admission.other_party().map(|user| text(&user.subject));
        let guards = Guards::among(preconditions).map(|it| Value::List(it.checks.iter().map(|it| text(it)).collect()));
        let mut metadata = given;
        for (name, purpose, value) in [(AGENT_USER, "the user of an agent", user), (ONLY_IF, "guards", guards)] {
            if metadata.fields().contains_key(name) {
                return Err(invalid(format!("`{name}` is reserved for {purpose}: choose another name")));
            }
            let Some(value) = value else { continue };
            let mut fields = metadata.fields().clone();
            fields.insert(name.into(), value);
            metadata = Context::new(fields).map_err(|problem| invalid(format!("with `{name}` added, {problem}")))?;
        }
        Ok((!metadata.is_empty()).then_some(metadata))
    }
}
