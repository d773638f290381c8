//! Relationships with their caveat and expiry.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{CaveatName, Context, ContextError, NameError, Relationship, Timestamp};

/// The caveat and expiry of a relationship. By default it has neither and always holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Qualifier {
    /// The caveat that must hold, if any.
    pub caveat: Option<CaveatUse>,
    /// The expiry time, if any.
    pub expires: Option<Timestamp>,
}

/// A reference to a caveat, with the context stored on the relationship.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CaveatUse {
    /// The name of a caveat in the schema.
    pub name: CaveatName,
    /// The stored context, which takes precedence over the context of a check.
    pub context: Context,
}

/// A relationship with its qualifier: `document:plan#viewer@user:alice[on_weekdays:{"zone":"UTC"}]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tuple {
    /// The relationship. There is at most one tuple per relationship.
    pub relationship: Relationship,
    /// The caveat and expiry.
    pub qualifier: Qualifier,
}

/// An error from parsing a tuple.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TupleError {
    /// A name is invalid, or the syntax is malformed.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The caveat context is invalid.
    #[error("`{text}` has an invalid caveat context")]
    Context {
        /// The text between the brackets.
        text: String,
        /// The cause.
        #[source]
        source: ContextError,
    },
}

/// The mark of a relationship that an offboarding kept. It takes the place of the caveat's name, or precedes it as a prefix, so that
/// every API and file format carries it.
pub const KEPT: &str = "portcullis_kept";

impl Qualifier {
    /// Returns whether there is neither a caveat nor an expiry.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether an offboarding kept the relationship, so that it carries bans and locks but gives no access.
    pub fn is_kept(&self) -> bool {
        let rest = self.caveat.as_ref().and_then(|caveat| caveat.name.as_str().strip_prefix(KEPT));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Adds the mark [`KEPT`]. A caveat whose name leaves no room for it is dropped, so that a ban always applies.
    #[must_use]
    pub fn marked(self) -> Self {
        if self.is_kept() {
            return self;
        }
        let prefixed = self.caveat.and_then(|CaveatUse { name, context }| {
            Some(CaveatUse { name: format!("{KEPT}/{name}").parse().ok()?, context })
        });
        let alone = || KEPT.parse().ok().map(|name| CaveatUse { name, context: Context::default() });
        Self { caveat: prefixed.or_else(alone), expires: self.expires }
    }

    /// Returns the caveat and the expiry without the mark [`KEPT`].
    pub fn unmarked(&self) -> Cow<'_, Self> {
        let Some(CaveatUse { name, context }) = self.caveat.as_ref().filter(|_| self.is_kept()) else {
            return Cow::Borrowed(self);
        };
        let name = name.as_str().split_once('/').and_then(|(_, own)| own.parse().ok());
        Cow::Owned(Self {
            caveat: name.map(|name| CaveatUse { name, context: context.clone() }),
            expires: self.expires,
        })
    }
}

impl From<Relationship> for Tuple {
    fn from(relationship: Relationship) -> Self {
        Self { relationship, qualifier: Qualifier::default() }
    }
}

/// The relation that denotes the object itself, as in `user:alice#...`.
const ITSELF: &str = "#...";
/// The prefix of an expiration inside its brackets.
const EXPIRATION: &str = "expiration:";

impl FromStr for Tuple {
    type Err = TupleError;

    fn from_str(text: &str) -> Result<Self, TupleError> {
        let malformed = || NameError::Malformed {
            kind: "relationship",
            value: text.to_owned(),
            expected: "`type:id#relation@subject`, then, where they apply, `[caveat]` or `[caveat:{…}]` and \
                       `[expiration:TIME]`",
        };
        let (relationship, mut rest) = text.split_at(text.find('[').unwrap_or(text.len()));
        let relationship = relationship.strip_suffix(ITSELF).unwrap_or(relationship).parse()?;
        let mut qualifier = Qualifier::default();
        while let Some(begun) = rest.strip_prefix('[') {
            let end = end_of_bracket(begun).ok_or_else(malformed)?;
            let inner = &begun[..end];
            rest = &begun[end + 1..];
            if let Some(time) = inner.strip_prefix(EXPIRATION) {
                if qualifier.expires.replace(time.parse()?).is_some() {
                    return Err(malformed().into());
                }
            } else if qualifier.caveat.replace(caveat(inner)?).is_some() || qualifier.expires.is_some() {
                return Err(malformed().into());
            }
        }
        if rest.is_empty() { Ok(Self { relationship, qualifier }) } else { Err(malformed().into()) }
    }
}

fn caveat(text: &str) -> Result<CaveatUse, TupleError> {
    let (name, context) = match text.split_once(':') {
        None => (text, Context::default()),
        Some((name, context)) => {
            (name, context.parse().map_err(|source| TupleError::Context { text: text.to_owned(), source })?)
        }
    };
    Ok(CaveatUse { name: CaveatName::new(name)?, context })
}

/// Finds the `]` that closes a bracket opened just before `text`. Brackets inside JSON strings are ignored.
fn end_of_bracket(text: &str) -> Option<usize> {
    let mut depth = 0_usize;
    let mut quoted = false;
    let mut escaped = false;
    for (at, character) in text.char_indices() {
        match character {
            _ if escaped => escaped = false,
            '\\' if quoted => escaped = true,
            '"' => quoted = !quoted,
            '[' | '{' if !quoted => depth += 1,
            ']' if !quoted && depth == 0 => return Some(at),
            ']' | '}' if !quoted => depth = depth.checked_sub(1)?,
            _ => {}
        }
    }
    None
}

impl fmt::Display for Tuple {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.relationship, self.qualifier)
    }
}

impl fmt::Display for Qualifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.caveat {
            None => {}
            Some(CaveatUse { name, context }) if context.is_empty() => write!(f, "[{name}]")?,
            Some(CaveatUse { name, context }) => write!(f, "[{name}:{context}]")?,
        }
        match &self.expires {
            None => Ok(()),
            Some(expires) => write!(f, "[{EXPIRATION}{expires}]"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tuples_round_trip() {
        for text in [
            "document:plan#viewer@user:alice",
            "document:plan#viewer@group:eng#member[on_weekdays]",
            r#"document:plan#viewer@user:*[acme/ip:{"a":["]","}",[1,{}]],"b":"\"]"}]"#,
            "document:plan#viewer@user:alice[expiration:2026-12-01T00:00:00Z]",
            r#"document:plan#viewer@user:alice[c:{"k":"v"}][expiration:2026-12-01T00:00:00Z]"#,
        ] {
            assert_eq!(text.parse::<Tuple>().unwrap().to_string(), text);
        }
        for (text, printed) in
            [("a:b#c@d:e#...", "a:b#c@d:e"), ("a:b#c@d:e#...[f]", "a:b#c@d:e[f]"), ("a:b#c@d:e[f:{ }]", "a:b#c@d:e[f]")]
        {
            assert_eq!(text.parse::<Tuple>().unwrap().to_string(), printed);
        }
    }

    #[test]
    fn the_mark_keeps_the_caveat_and_the_expiry() {
        for (own, marked) in [
            ("", "[portcullis_kept]"),
            (r#"[acme/ip:{"a":1}]"#, r#"[portcullis_kept/acme/ip:{"a":1}]"#),
            ("[portcullis_kept_too]", "[portcullis_kept/portcullis_kept_too]"),
            ("[expiration:2026-12-01T00:00:00Z]", "[portcullis_kept][expiration:2026-12-01T00:00:00Z]"),
        ] {
            let qualifier = format!("a:b#c@d:e{own}").parse::<Tuple>().unwrap().qualifier;
            let kept = qualifier.clone().marked().marked();
            assert_eq!((qualifier.is_kept(), kept.is_kept(), kept.to_string()), (false, true, marked.to_owned()));
            assert_eq!(*kept.unmarked(), qualifier);
        }
    }

    #[test]
    fn invalid_tuples_are_rejected() {
        for bad in [
            "a:b#c@d:e[",
            "a:b#c@d:e[]",
            "a:b#c@d:e[f]g",
            "a:b#c@d:e[f][g]",
            "a:b#c@d:e[f:{]",
            "a:b#c@d:e[f:{}}]",
            "a:b#c@d:e[f:1]",
            "a:b#c@d:e[expiration:tomorrow]",
            "a:b#c@d:e[expiration:2026-12-01T00:00:00Z][f]",
            "a:b#c@d:e[expiration:2026-12-01T00:00:00Z][expiration:2026-12-01T00:00:00Z]",
            "[f]",
            "a:b#c@d:e]",
        ] {
            assert!(bad.parse::<Tuple>().is_err(), "{bad}");
        }
    }
}
