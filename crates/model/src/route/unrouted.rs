//! The reasons why no route rule applies to a request.

use crate::NameError;
use crate::route::RouteId;

/// Why no rule applies to a request. The request must be denied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unrouted {
    /// No rule matches.
    #[error("no route rule matches the request")]
    NoRule,
    /// Programs read the request in different ways.
    #[error("the request is ambiguous: {0}")]
    Ambiguous(&'static str),
    /// The path matches a rule only for an application that ignores case, escapes, accents, or final dots and spaces.
    #[error("the request is ambiguous: the path is another spelling of the path of route rule `{0}`")]
    Spelling(RouteId),
    /// Two rules are equally specific. Writes prevent this, but an import or a restore may not.
    #[error("the route rules `{0}` and `{1}` are equally specific: delete one")]
    Tie(RouteId, RouteId),
    /// The rule gives no valid resource.
    #[error("route rule `{0}` names no resource for this path: {1}")]
    Resource(RouteId, Box<NameError>),
}
