//! Script syntax for alerts.

use portcullis_model::{Alert, AlertRule};

use super::{LineError, number};
use crate::Command;
use crate::command::RaiseAlert;

/// `denial-burst user:eve 50`, `self-expansion user:eve 1 role:editor`.
pub(super) fn raise(words: &[&str]) -> Result<Command, LineError> {
    let [rule, subject, times, with @ ..] = words else { return Err(LineError::Unclear) };
    let rule = AlertRule::ALL.into_iter().find(|known| known.name() == *rule).ok_or(LineError::Unclear)?;
    let with = match with {
        [] => None,
        [with] => Some(with.parse()?),
        _ => return Err(LineError::Unclear),
    };
    Ok(Command::RaiseAlert(RaiseAlert {
        alert: Alert { rule, subject: subject.parse()?, with, times: number(times)? },
    }))
}

pub(super) fn render(alert: &Alert) -> String {
    let Alert { rule, subject, with, times } = alert;
    let with = with.as_ref().map_or_default(|with| format!(" with {with}"));
    format!("{rule} of {subject}{with}, {times} seen")
}
