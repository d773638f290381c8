//! The configuration of the detection rules.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use portcullis_model::{AlertRule, Schedule, ScheduleError};
use serde::{Serialize, Serializer};

use crate::limit::{Limit, LimitError};

/// The values that disable and enable a rule.
const OFF: &str = "off";
const ON: &str = "on";

/// The active rules. The defaults raise no alerts during normal use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    pub(crate) denial_burst: Option<Limit>,
    pub(crate) probing: Option<Limit>,
    pub(crate) mass_revocation: Option<Limit>,
    pub(crate) self_expansion: bool,
    pub(crate) break_glass: bool,
    /// The hours during which elevation raises no alert. Off by default, because working hours cannot be guessed.
    pub(crate) elevation_hours: Option<Schedule>,
    pub(crate) dormant: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error("`{0}` is not a valid rule setting: give `RULE=VALUE` or `RULE=off`, where the rule is one of {names}", names = AlertRule::ALL.map(AlertRule::name).join(", "))]
    Unknown(String),
    /// The rule takes a limit, and the value is not one.
    #[error("{0}")]
    Limit(AlertRule, #[source] LimitError),
    /// The rule takes a schedule, and the value is not one.
    #[error("{0}")]
    Schedule(AlertRule, #[source] ScheduleError),
    /// The rule takes a duration, and the value is not one.
    #[error("{0}: `{1}` is not a valid duration: give whole days, such as `90d`")]
    Duration(AlertRule, String),
    #[error("{0}: `{1}` is neither `on` nor `off`")]
    Switch(AlertRule, String),
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            denial_burst: Some(Limit::new(50, Duration::from_mins(1))),
            probing: Some(Limit::new(30, Duration::from_mins(10))),
            mass_revocation: Some(Limit::new(100, Duration::from_mins(10))),
            self_expansion: true,
            break_glass: true,
            elevation_hours: None,
            dormant: Some(DORMANT),
        }
    }
}

/// The commonly used inactivity period after which an account is considered dormant.
const DORMANT: Duration = Duration::from_hours(90 * 24);
const DAY_S: u64 = 24 * 60 * 60;

impl Rules {
    /// Returns the largest number of denials per subject that any rule counts, or 0 if no rule uses denials.
    pub fn denials_max(&self) -> u64 {
        let counts = [self.denial_burst, self.probing].into_iter().flatten().map(|limit| limit.count);
        counts.max().unwrap_or_default()
    }

    /// Returns whether any rule uses changes.
    pub fn judges_changes(&self) -> bool {
        let Self {
            denial_burst: _,
            probing: _,
            mass_revocation,
            self_expansion,
            break_glass,
            elevation_hours,
            dormant,
        } = self;
        *self_expansion || *break_glass || mass_revocation.is_some() || elevation_hours.is_some() || dormant.is_some()
    }

    pub fn judges_expansions(&self) -> bool {
        self.self_expansion
    }

    fn set(&mut self, rule: AlertRule, value: &str) -> Result<(), RuleError> {
        let value = (value != OFF).then_some(value);
        let limit = || value.map(|value| value.parse().map_err(|error| RuleError::Limit(rule, error))).transpose();
        let switch = || match value {
            None => Ok(false),
            Some(ON) => Ok(true),
            Some(other) => Err(RuleError::Switch(rule, other.to_owned())),
        };
        match rule {
            AlertRule::DenialBurst => self.denial_burst = limit()?,
            AlertRule::Probing => self.probing = limit()?,
            AlertRule::MassRevocation => self.mass_revocation = limit()?,
            AlertRule::SelfExpansion => self.self_expansion = switch()?,
            AlertRule::BreakGlass => self.break_glass = switch()?,
            AlertRule::ElevationHours => {
                let hours = value.map(|value| value.parse().map_err(|error| RuleError::Schedule(rule, error)));
                self.elevation_hours = hours.transpose()?;
            }
            AlertRule::Dormant => {
                let is_days = |time: &Duration| {
                    time.as_secs() > 0 && *time == Duration::from_secs(time.as_secs() / DAY_S * DAY_S)
                };
                let long = |value| portcullis_model::parse::duration(value).ok().filter(is_days);
                let after = value.map(|value| long(value).ok_or_else(|| RuleError::Duration(rule, value.to_owned())));
                self.dormant = after.transpose()?;
            }
            AlertRule::ApprovalWeakened => return Err(RuleError::Unknown(rule.to_string())),
        }
        Ok(())
    }

    fn value(&self, rule: AlertRule) -> String {
        let limit = |limit: Option<Limit>| limit.map(|limit| limit.to_string());
        let switch = |is_on: bool| is_on.then(|| ON.to_owned());
        let value = match rule {
            AlertRule::DenialBurst => limit(self.denial_burst),
            AlertRule::Probing => limit(self.probing),
            AlertRule::MassRevocation => limit(self.mass_revocation),
            AlertRule::SelfExpansion => switch(self.self_expansion),
            AlertRule::BreakGlass => switch(self.break_glass),
            AlertRule::ElevationHours => self.elevation_hours.as_ref().map(ToString::to_string),
            AlertRule::ApprovalWeakened => switch(true),
            AlertRule::Dormant => self.dormant.map(|after| format!("{}d", after.as_secs() / DAY_S)),
        };
        value.unwrap_or_else(|| OFF.to_owned())
    }
}

/// Parses settings such as `denial-burst=100/1m,mass-revocation=off,elevation-hours=0 7 * * MON-FRI/12h`. Rules that
/// are not mentioned keep their defaults. `off` alone disables all rules.
impl FromStr for Rules {
    type Err = RuleError;

    fn from_str(text: &str) -> Result<Self, RuleError> {
        let mut rules = Self::default();
        if text == OFF {
            AlertRule::ALL.into_iter().try_for_each(|rule| rules.set(rule, OFF))?;
            return Ok(rules);
        }
        for set in settings(text) {
            let unknown = || RuleError::Unknown(set.clone());
            let (name, value) = set.split_once('=').ok_or_else(unknown)?;
            let rule = AlertRule::ALL.into_iter().find(|rule| rule.name() == name.trim()).ok_or_else(unknown)?;
            rules.set(rule, value.trim())?;
        }
        Ok(rules)
    }
}

/// Splits the text at commas. A part without `=` continues the previous setting, because schedules also contain commas.
fn settings(text: &str) -> Vec<String> {
    let mut settings: Vec<String> = Vec::new();
    for part in text.split(',') {
        match settings.last_mut() {
            Some(last) if !part.contains('=') => last.extend([",", part]),
            _ => settings.push(part.to_owned()),
        }
    }
    settings
}

/// Formats all rules in the syntax that is parsed.
impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let set = AlertRule::ALL.map(|rule| format!("{rule}={}", self.value(rule)));
        f.write_str(&set.join(","))
    }
}

impl Serialize for Rules {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_match_the_documentation() {
        let expected = "denial-burst=50/1m,probing=30/10m,mass-revocation=100/10m,self-expansion=on,break-glass=on,\
                        elevation-hours=off,dormant=90d";
        assert_eq!(Rules::default().to_string(), expected);
        assert_eq!(expected.parse(), Ok(Rules::default()));
    }

    #[test]
    fn settings_override_only_their_own_defaults() {
        let set = "elevation-hours = 0 7 * * MON,WED/12h, probing=off,dormant=30d,denial-burst=9/5s";
        let expected = "denial-burst=9/5s,probing=off,mass-revocation=100/10m,self-expansion=on,break-glass=on,\
                        elevation-hours=0 7 * * MON,WED/12h,dormant=30d";
        assert_eq!(set.parse::<Rules>().unwrap().to_string(), expected);
        let off = "off".parse::<Rules>().unwrap().to_string();
        assert_eq!(off.matches("=off").count(), AlertRule::ALL.len(), "{off}");
    }

    #[test]
    fn an_invalid_setting_is_reported_with_the_remedy() {
        let render = |text: &str| {
            let error = text.parse::<Rules>().unwrap_err();
            let source = std::error::Error::source(&error).map_or_default(|source| format!(": {source}"));
            format!("{error}{source}")
        };
        for (bad, expected) in [
            (
                "",
                "`` is not a valid rule setting: give `RULE=VALUE` or `RULE=off`, where the rule is one of \
             denial-burst, ",
            ),
            ("denial-burst", "`denial-burst` is not a valid rule setting"),
            ("bursts=50/1m", "`bursts=50/1m` is not a valid rule setting"),
            ("probing=off,dormant", "probing: `off,dormant` is not a valid limit"),
            ("probing=many", "probing: `many` is not a valid limit: give a count up to 1000 and a window up to a day"),
            ("self-expansion=2/1m", "self-expansion: `2/1m` is neither `on` nor `off`"),
            ("elevation-hours=09:00-17:00", "elevation-hours: `09:00-17:00` is not a valid schedule: "),
            ("dormant=0s", "dormant: `0s` is not a valid duration"),
            ("dormant=36h", "dormant: `36h` is not a valid duration"),
            ("dormant=1h", "dormant: `1h` is not a valid duration: give whole days, such as `90d`"),
        ] {
            assert!(render(bad).starts_with(expected), "{bad}: {}", render(bad));
        }
    }
}
