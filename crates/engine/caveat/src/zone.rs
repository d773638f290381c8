//! The time zone argument of functions such as `getHours`.

use portcullis_model::TimeZone;

use crate::date_time::{DateTime, zone_seconds};
use crate::edition::Edition;
use crate::error::{Error, shortened};

/// A fixed offset or a named zone.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Zone {
    /// Seconds ahead of UTC.
    Fixed(i64),
    Named(TimeZone),
}

impl Zone {
    pub(crate) fn parse(edition: Edition, text: &str) -> Result<Self, Box<Error>> {
        let named = || if edition >= Edition::V9 { TimeZone::named(text).map(Self::Named) } else { None };
        let zone = zone_seconds(text).map(Self::Fixed).or_else(named);
        zone.ok_or_else(|| Box::new(Error::NotZone { given: shortened(text) }))
    }

    /// Returns how many seconds the zone is ahead of UTC at a time.
    pub(crate) fn offset_seconds(self, at: DateTime) -> i64 {
        match self {
            Self::Fixed(seconds) => seconds,
            Self::Named(zone) => zone.offset_seconds(at.seconds()),
        }
    }
}
