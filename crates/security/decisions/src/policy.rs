//! Selects the decisions to record in addition to those that are always recorded.

use std::fmt;
use std::str::FromStr;

use portcullis_model::{NameError, PermissionName, PermissionPattern, TypeName};

use crate::entry::{Answer, Purpose};

/// The name of the policy with no rules.
const ELEVATED: &str = "elevated";
/// The wildcard for all permissions.
const ALL: &str = "*";

/// A list of rules. The first rule that matches a decision applies; a decision that matches none is not recorded.
///
/// `elevated` is the empty list. Otherwise rules are separated by commas, each `PERMISSION[:ANSWER|:filter][=SHARE]`:
/// `*:filter=0,*:deny,document#view=0.01`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    rules: Vec<Rule>,
    text: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    /// `None` matches all permissions.
    permission: Option<PermissionPattern>,
    selector: Selector,
    share: SampleRate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Selector {
    All,
    Answer(Answer),
    /// The checks that filter a list, whatever their results.
    Filter,
}

/// A sampling rate: the number of decisions recorded out of 2^32.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SampleRate(u64);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    /// A rule has an invalid permission.
    #[error(
        "`{rule}` is not a valid rule: it must begin with `*` or a permission such as `document#view` or \
     `document#*`"
    )]
    Permission { rule: String, source: NameError },
    #[error("`{given}` is not a valid decision: give `allow`, `deny`, `conditional` or `filter`")]
    Answer { given: String },
    #[error("`{given}` is not a valid sampling rate: give a number from 0 to 1, such as `0.01` for one in a hundred")]
    Share { given: String },
}

impl Policy {
    /// Returns whether to record a decision. `draw` returns a random number and is called only if the matching rule
    /// samples.
    pub fn wants(
        &self,
        (object_type, permission): (&TypeName, &PermissionName),
        answer: Answer,
        purpose: Option<Purpose>,
        draw: impl FnOnce() -> u32,
    ) -> bool {
        let fits = |rule: &&Rule| {
            let is_named = match &rule.permission {
                None => true,
                Some(PermissionPattern::All(of)) => of == object_type,
                Some(PermissionPattern::One(one)) => one.object_type == *object_type && one.name == *permission,
            };
            is_named
                && match rule.selector {
                    Selector::All => true,
                    Selector::Answer(only) => only == answer,
                    Selector::Filter => purpose == Some(Purpose::Filter),
                }
        };
        self.rules.iter().find(fits).is_some_and(|rule| rule.share.has(draw))
    }
}

impl SampleRate {
    const ALL: Self = Self(1 << 32);

    fn has(self, draw: impl FnOnce() -> u32) -> bool {
        self == Self::ALL || (self.0 > 0 && u64::from(draw()) < self.0)
    }
}

impl FromStr for Policy {
    type Err = PolicyError;

    fn from_str(text: &str) -> Result<Self, PolicyError> {
        let rules = text.split(',').filter(|_| text != ELEVATED).map(|rule| rule.trim().parse());
        Ok(Self { rules: rules.collect::<Result<_, _>>()?, text: text.to_owned() })
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for Rule {
    type Err = PolicyError;

    fn from_str(rule: &str) -> Result<Self, PolicyError> {
        let (fits, share) = rule.split_once('=').map_or((rule, None), |(fits, share)| (fits, Some(share)));
        let (permission, answer) = fits.split_once(':').map_or((fits, None), |(name, answer)| (name, Some(answer)));
        let permission = match permission {
            ALL => None,
            name => Some(name.parse().map_err(|source| PolicyError::Permission { rule: rule.to_owned(), source })?),
        };
        let selector = match answer {
            None => Selector::All,
            Some("allow") => Selector::Answer(Answer::Allow),
            Some("deny") => Selector::Answer(Answer::Deny),
            Some("conditional") => Selector::Answer(Answer::Conditional),
            Some("filter") => Selector::Filter,
            Some(given) => return Err(PolicyError::Answer { given: given.to_owned() }),
        };
        let share = share.map_or(Ok(SampleRate::ALL), str::parse)?;
        Ok(Self { permission, selector, share })
    }
}

impl FromStr for SampleRate {
    type Err = PolicyError;

    fn from_str(given: &str) -> Result<Self, PolicyError> {
        let share = given.parse::<f64>().ok().filter(|share| (0.0..=1.0).contains(share));
        let share = share.ok_or_else(|| PolicyError::Share { given: given.to_owned() })?;
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it lies between 0 and 2^32")]
        Ok(Self((share * 2_f64.powi(32)).round() as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wants(policy: &str, permission: &str, answer: Answer, drawn: u32) -> bool {
        let (object_type, name) = permission.split_once('#').unwrap();
        let permission = (&object_type.parse().unwrap(), &name.parse().unwrap());
        policy.parse::<Policy>().unwrap().wants(permission, answer, None, || drawn)
    }

    #[test]
    fn filters_match_every_rule_and_their_own() {
        let permission = (&"document".parse().unwrap(), &"view".parse().unwrap());
        let wants =
            |policy: &str, purpose| policy.parse::<Policy>().unwrap().wants(permission, Answer::Deny, purpose, || 0);
        assert!(wants("*:deny", Some(Purpose::Filter)));
        assert!(!wants("*:filter=0,*", Some(Purpose::Filter)));
        assert!(wants("*:filter=0,*", None) && wants("*:filter=0,*", Some(Purpose::Explain)));
    }

    #[test]
    fn the_first_matching_rule_applies() {
        use Answer::{Allow, Conditional, Deny};
        for (policy, permission, answer, expected) in [
            ("elevated", "document#view", Deny, false),
            ("*", "document#view", Allow, true),
            ("*:deny", "document#view", Deny, true),
            ("*:deny", "document#view", Conditional, false),
            ("document#view=0,*", "document#view", Allow, false),
            ("document#view=0,*", "document#edit", Allow, true),
            ("document#view=0, *", "folder#view", Allow, true),
            ("document#*:allow,folder#view:conditional", "document#edit", Allow, true),
            ("document#*:allow,folder#view:conditional", "document#edit", Deny, false),
            ("document#*:allow,folder#view:conditional", "folder#view", Conditional, true),
            ("document#*:allow,folder#view:conditional", "folder#edit", Conditional, false),
        ] {
            assert_eq!(wants(policy, permission, answer, u32::MAX), expected, "{policy} {permission} {answer:?}");
        }
    }

    #[test]
    fn the_sampling_rate_is_a_fraction_of_all_draws() {
        for (share, drawn, expected) in [
            ("0", 0, false),
            ("0.25", (1 << 30) - 1, true),
            ("0.25", 1 << 30, false),
            ("1", u32::MAX, true),
            ("1.0", u32::MAX, true),
        ] {
            assert_eq!(
                wants(&format!("*={share}"), "document#view", Answer::Allow, drawn),
                expected,
                "{share} {drawn}"
            );
        }
    }

    #[test]
    fn an_invalid_policy_is_quoted_in_the_error() {
        for (bad, named) in [
            ("", "``"),
            ("view", "`view`"),
            ("*,", "``"),
            ("*:maybe", "`maybe`"),
            ("*=2", "`2`"),
            ("*=-0.5", "`-0.5`"),
            ("*=NaN", "`NaN`"),
            ("*=1%", "`1%`"),
        ] {
            let error = bad.parse::<Policy>().unwrap_err().to_string();
            assert!(error.starts_with(named), "{bad}: {error}");
        }
    }
}
