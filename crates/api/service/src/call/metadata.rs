//! The metadata of a write, in which the node names the user of an agent.

use portcullis_machine::AGENT_USER;
use portcullis_model::{Context, Value};

use super::CallContext;
use crate::{Error, error};

impl CallContext {
    /// Returns the metadata to store with a write, from that which the caller gave. Empty metadata is the same as none.
    pub(crate) fn metadata(&self, given: Context) -> Result<Option<Context>, Error> {
        let invalid = |problem: String| error::invalid("options.metadata", &problem);
        if given.fields().contains_key(AGENT_USER) {
            return Err(invalid(format!("`{AGENT_USER}` is reserved for the user of an agent: choose another name")));
        }
        let Some(user) = self.admission.other_party() else { return Ok((!given.is_empty()).then_some(given)) };
        let mut fields = given.fields().clone();
        fields.insert(AGENT_USER.into(), Value::Text(user.subject.to_string().into()));
        Context::new(fields).map(Some).map_err(|problem| invalid(format!("with `{AGENT_USER}` added, {problem}")))
    }
}
