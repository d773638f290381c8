//! The rules that say what each type of event does.

use std::num::NonZeroU64;

use portcullis_identity::jwt::SecurityEvent;
use portcullis_machine::command::End;
use portcullis_machine::idp::Reaction;
use portcullis_model::{RiskScore, Timestamp, Value, parse};

use super::rejected;
use super::subject::{member, text};
use crate::Error;

/// The rules of a transmitter that is given none.
pub(crate) const DEFAULT: [&str; 7] = [
    "session-revoked=end-elevation",
    "sessions-revoked=end-elevation",
    "credential-change=end-elevation",
    "credential-compromise=end-elevation",
    "account-disabled=end-elevation,lock",
    "account-purged=end-elevation,lock",
    "risk-level-change=risk",
];

/// The prefixes of the standard types of event, with their short names.
const TYPES: [(&str, &[&str]); 2] = [
    (
        "https://schemas.openid.net/secevent/caep/event-type/",
        &[
            "session-revoked",
            "session-established",
            "session-presented",
            "token-claims-change",
            "credential-change",
            "assurance-level-change",
            "device-compliance-change",
            "risk-level-change",
        ],
    ),
    (
        "https://schemas.openid.net/secevent/risc/event-type/",
        &[
            "account-credential-change-required",
            "account-purged",
            "account-disabled",
            "account-enabled",
            "identifier-changed",
            "identifier-recycled",
            "credential-compromise",
            "recovery-activated",
            "recovery-information-changed",
            "sessions-revoked",
        ],
    ),
];

pub(super) const LOW_SCORE: u32 = 10;
/// The risk scores of the levels of `risk-level-change`.
const LEVELS: [(&str, u32); 3] = [("low", LOW_SCORE), ("medium", 50), ("high", 90)];

/// The `event_timestamp` from which it counts milliseconds, as in the examples of drafts of CAEP. In seconds it is the year 5138.
const MILLISECONDS_MIN: i64 = 100_000_000_000;
/// How far an `event_timestamp` may be after the token's `iat`, in seconds. Different machines may set them.
const EVENT_LEEWAY_S: i64 = 60;

pub(super) struct Rules(Vec<Rule>);

struct Rule {
    /// The type as it was written, and as a URI.
    name: String,
    uri: String,
    actions: Vec<Action>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    EndElevation,
    NotBefore,
    Lock(End),
    Deactivate,
    /// Without a score, it follows from the event's level.
    Risk(Option<RiskScore>),
}

/// What a token does.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Actions {
    pub(super) reaction: Reaction,
    pub(super) not_before: bool,
    /// When the event that gives the risk score happened, if that is known.
    pub(super) happened: Option<Timestamp>,
    /// The types of the events that a rule applies to.
    pub(super) types: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum RuleError {
    #[error("`{0}` is not a rule: write `EVENT=ACTION,ACTION`")]
    Syntax(String),
    #[error("`{0}` is not a type of event: give its URI, or one of {known}", known = event_names())]
    UnknownEvent(String),
    #[error(
        "`{0}` is not an action: give end-elevation, not-before, lock, lock:DURATION, deactivate, risk, or risk:SCORE with 0 to 100"
    )]
    UnknownAction(String),
}

impl Rules {
    /// Parses rules of the form `EVENT=ACTION,ACTION`.
    pub(super) fn parse(texts: &[String]) -> Result<Self, RuleError> {
        let rule = |text: &String| {
            let (name, actions) = text.rsplit_once('=').ok_or_else(|| RuleError::Syntax(text.clone()))?;
            let actions = actions.split(',').map(|one| action(one.trim())).collect::<Result<_, _>>()?;
            Ok(Rule { name: name.trim().to_owned(), uri: uri(name.trim())?, actions })
        };
        texts.iter().map(rule).collect::<Result<_, RuleError>>().map(Self)
    }

    pub(super) fn set_not_before(&self) -> bool {
        self.0.iter().any(|rule| rule.actions.contains(&Action::NotBefore))
    }

    /// Returns the strictest combination of the rules that apply, if any does.
    pub(super) fn actions(&self, token: &SecurityEvent) -> Result<Option<Actions>, Error> {
        let mut all = Actions::default();
        let mut unscored = None;
        for rule in &self.0 {
            let Some(event) = token.events.get(rule.uri.as_str()) else { continue };
            all.types.push(rule.name.clone());
            let before = all.reaction.risk;
            let reaction = &mut all.reaction;
            for action in &rule.actions {
                match *action {
                    Action::EndElevation => reaction.ends_elevation = true,
                    Action::NotBefore => all.not_before = true,
                    Action::Lock(end) => reaction.lock = reaction.lock.into_iter().chain([end]).max_by_key(length),
                    Action::Deactivate => reaction.deactivates = true,
                    Action::Risk(Some(score)) => reaction.risk = reaction.risk.max(Some(score)),
                    Action::Risk(None) => match level(event) {
                        Ok(score) => reaction.risk = reaction.risk.max(score),
                        Err(problem) => unscored = Some(problem),
                    },
                }
            }
            if all.reaction.risk != before {
                all.happened = happened(event, token.issued);
            }
        }
        if let Some(problem) = unscored {
            // A transmitter never repeats a rejected token, so rejecting this one would lose its other actions.
            let Reaction { ends_elevation, lock, deactivates, .. } = all.reaction;
            if !(ends_elevation || lock.is_some() || deactivates || all.not_before) {
                return Err(problem);
            }
            tracing::warn!(%problem, "a security event has no known risk level, so only its other actions apply");
        }
        Ok((!all.types.is_empty()).then_some(all))
    }
}

fn uri(name: &str) -> Result<String, RuleError> {
    if name.contains(':') {
        return Ok(name.to_owned());
    }
    let known = TYPES.iter().find(|(_, names)| names.contains(&name)).map(|(prefix, _)| format!("{prefix}{name}"));
    known.ok_or_else(|| RuleError::UnknownEvent(name.to_owned()))
}

fn event_names() -> String {
    TYPES.map(|(_, names)| names.join(", ")).join(", ")
}

fn action(text: &str) -> Result<Action, RuleError> {
    let parsed = match text.split_once(':') {
        None if text == "end-elevation" => Some(Action::EndElevation),
        None if text == "not-before" => Some(Action::NotBefore),
        None if text == "lock" => Some(Action::Lock(End::Never)),
        None if text == "deactivate" => Some(Action::Deactivate),
        None if text == "risk" => Some(Action::Risk(None)),
        Some(("lock", duration)) => {
            let ms = parse::duration(duration).ok().and_then(|duration| u64::try_from(duration.as_millis()).ok());
            ms.and_then(NonZeroU64::new).map(|ms| Action::Lock(End::After(ms)))
        }
        Some(("risk", score)) => {
            score.parse::<u32>().ok().and_then(|score| score.try_into().ok()).map(|score| Action::Risk(Some(score)))
        }
        None | Some(_) => None,
    };
    parsed.ok_or_else(|| RuleError::UnknownAction(text.to_owned()))
}

fn length(end: &End) -> u64 {
    match end {
        End::After(ms) => ms.get(),
        End::Never | End::At(_) => u64::MAX,
    }
}

/// Returns the second in which an event happened, or `None` if its `event_timestamp` is unreadable. `iat` stands in for an absent one.
fn happened(event: &Value, issued: Timestamp) -> Option<Timestamp> {
    let issued_s = issued.0 / 1_000;
    let given = match member(event, "event_timestamp") {
        None | Some(Value::Null) => issued_s,
        Some(Value::Int(number)) => *number,
        Some(Value::Double(number)) => format!("{:.0}", number.get().floor()).parse().ok()?,
        Some(_) => return None,
    };
    let seconds = if given >= MILLISECONDS_MIN { given / 1_000 } else { given };
    (1..=issued_s + EVENT_LEEWAY_S).contains(&seconds).then(|| Timestamp(seconds.min(issued_s) * 1_000))
}

/// Returns the score of an event's level, unless that is the level of something else than the user, such as a device.
fn level(event: &Value) -> Result<Option<RiskScore>, Error> {
    if text(event, "principal").is_some_and(|principal| !principal.eq_ignore_ascii_case("user")) {
        return Ok(None);
    }
    let given = text(event, "current_level").unwrap_or_default();
    match LEVELS.iter().find(|(name, _)| name.eq_ignore_ascii_case(given)) {
        Some((_, score)) => Ok(RiskScore::try_from(*score).ok()),
        None => Err(rejected("invalid_request", format!("`current_level` is `{given:.40}`: send LOW, MEDIUM or HIGH"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(rules: &[&str]) -> Result<Rules, RuleError> {
        Rules::parse(&rules.iter().map(|rule| (*rule).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn rules_combine_to_the_strictest_and_mistakes_are_named() {
        let rules =
            parsed(&["urn:a=lock:1h,risk:20", "urn:a=lock:5m, risk:10,not-before", "urn:b=deactivate"]).unwrap();
        let events = [("urn:a".into(), Value::Null)].into();
        let token = SecurityEvent { id: "1".into(), issued: Timestamp(0), subject: None, events };
        let Actions { reaction, not_before, .. } = rules.actions(&token).unwrap().unwrap();
        let (lock, risk) = (NonZeroU64::new(3_600_000).map(End::After), 20.try_into().ok());
        assert_eq!((reaction, not_before), (Reaction { lock, risk, ..Reaction::default() }, true));
        assert_eq!(parsed(&DEFAULT).unwrap().actions(&token).unwrap(), None);
        for (rule, named) in [("lock", "`lock`"), ("logout=lock", "`logout`"), ("urn:a=risk:101", "`risk:101`")] {
            assert!(parsed(&[rule]).err().unwrap().to_string().starts_with(named), "{rule}");
        }
    }

    #[test]
    fn an_event_is_dated_by_a_plausible_timestamp_or_else_not_at_all() {
        let issued = Timestamp(1_800_000_000_000);
        assert_eq!(happened(&Value::Null, issued), Some(issued));
        for (given, seconds) in [
            (Value::Int(1_700_000_000), Some(1_700_000_000)),
            (Value::Int(1_700_000_000_999), Some(1_700_000_000)),
            (Value::number(1_700_000_000.9).unwrap(), Some(1_700_000_000)),
            (Value::Int(1_800_000_005), Some(1_800_000_000)),
            (Value::Int(1_900_000_000), None),
            (Value::Int(0), None),
            (Value::Uint(u64::MAX), None),
            (Value::Text("yesterday".into()), None),
        ] {
            let event = Value::Map([("event_timestamp".into(), given)].into());
            assert_eq!(happened(&event, issued).map(|time| time.0 / 1_000), seconds, "{event:?}");
        }
    }

    #[test]
    fn an_unknown_level_does_not_prevent_other_actions() {
        let events = [("urn:a".into(), Value::Null), ("urn:b".into(), Value::Null)].into();
        let token = SecurityEvent { id: "1".into(), issued: Timestamp(0), subject: None, events };
        for action in ["end-elevation", "lock", "deactivate", "not-before"] {
            let rule = format!("urn:b={action}");
            let alone = parsed(&[rule.as_str()]).unwrap().actions(&token).unwrap().unwrap();
            let both = parsed(&["urn:a=risk", rule.as_str()]).unwrap().actions(&token).unwrap().unwrap();
            assert_eq!((both.reaction, both.not_before), (alone.reaction, alone.not_before), "{action}");
        }
        let refused = parsed(&["urn:a=risk"]).unwrap().actions(&token).unwrap_err();
        assert!(refused.to_string().contains("`current_level`"), "{refused}");
    }
}
