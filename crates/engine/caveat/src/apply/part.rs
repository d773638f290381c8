//! Time accessors, such as the hour of a timestamp or the number of hours in a duration.

use super::{Applied, wrong_operands};
use crate::edition::Edition;
use crate::function::{Function, Part};
use crate::value::Value;
use crate::zone::Zone;

/// Returns a component of `time` in the time zone `zone`, which defaults to UTC.
pub(super) fn of(edition: Edition, part: Part, time: &Value, zone: Option<&Value>) -> Applied {
    let parsed = match zone {
        None => Zone::Fixed(0),
        Some(Value::Text(zone)) => Zone::parse(edition, zone)?,
        Some(other) => return wrong_operands(Function::Part(part), &[time, other]),
    };
    let wrong = || wrong_operands(Function::Part(part), &[time]);
    let number = match time {
        Value::Timestamp(date_time) => {
            let reading = date_time.read(parsed.offset_seconds(*date_time));
            match part {
                Part::FullYear => reading.year,
                Part::Month => reading.month - 1,
                Part::Date => reading.day,
                Part::DayOfMonth => reading.day - 1,
                Part::DayOfWeek => reading.day_of_week,
                Part::DayOfYear => reading.day_of_year,
                Part::Hours => reading.hour,
                Part::Minutes => reading.minute,
                Part::Seconds => reading.second,
                Part::Milliseconds => i64::from(reading.nanos / 1_000_000),
            }
        }
        // For a duration, the result is the total length in that unit and not a component.
        Value::Duration(span) if zone.is_none() => match part {
            Part::Hours => span.nanos() / 3_600_000_000_000,
            Part::Minutes => span.nanos() / 60_000_000_000,
            Part::Seconds => span.nanos() / 1_000_000_000,
            Part::Milliseconds => span.nanos() / 1_000_000,
            Part::FullYear | Part::Month | Part::Date | Part::DayOfMonth | Part::DayOfWeek | Part::DayOfYear => {
                return wrong();
            }
        },
        _ => return wrong(),
    };
    Ok(Value::Int(number))
}
