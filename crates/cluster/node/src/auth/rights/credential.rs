//! What a caller has presented.

pub use portcullis_machine::Party;
use portcullis_model::{Context, KeyId, Object, Timestamp, Verified};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credential {
    /// A verified credential that identifies the caller.
    Proven {
        subject: Object,
        /// The groups that the issuer asserts for the caller.
        groups: Vec<Object>,
        /// The kind of credential.
        verified: Verified,
        issued: Option<Timestamp>,
        expires: Option<Timestamp>,
        /// Its other verified attributes, for conditions.
        context: Context,
        /// An agent's token names two parties. At the API, `subject` is the agent and this is its user. At a gateway, it is the reverse.
        other_party: Option<Box<Party>>,
        /// Whether `subject` is an agent that acts for the other party.
        is_agent: bool,
    },
    /// An API key and the object that represents it. Its owner and validity are part of the state.
    Key(KeyId, Object),
}

impl Credential {
    pub(super) fn other_party(&self) -> Option<&Party> {
        match self {
            Self::Proven { other_party, .. } => other_party.as_deref(),
            Self::Key(..) => None,
        }
    }
}
