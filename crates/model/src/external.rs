//! External subjects, such as contractors.

use serde::{Deserialize, Serialize};

use crate::{Actor, Object, Reason, Revision, Timestamp};

/// An external subject. No grant made directly to it can outlast its contract.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct External {
    /// The external subject.
    pub subject: Object,
    /// The subject responsible for it, which must not be external itself.
    pub sponsor: Object,
    /// The end of the contract.
    pub until: Timestamp,
    /// The reason for the registration.
    pub reason: Option<Reason>,
    /// The actor that registered the subject.
    pub registered_by: Actor,
    /// The registration time, by the leader's clock.
    pub registered_at: Timestamp,
    /// The revision at which the subject was registered.
    pub created: Revision,
    /// The revision at which the registration was last changed.
    pub modified: Revision,
}
