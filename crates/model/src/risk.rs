//! Risk scores of subjects, supplied by an external system.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Object, Timestamp, limit};

/// The name of the integer caveat parameter that receives the subject's risk score.
pub const SUBJECT_RISK: &str = "subject_risk";

/// An externally supplied risk score. Its meaning is defined by the caveats that use it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Risk {
    /// The scored subject.
    pub subject: Object,
    /// The score.
    pub score: RiskScore,
    /// The time at which the score was set, by the leader's clock.
    pub scored_at: Timestamp,
}

/// A score from 0 (no risk) to [`limit::RISK_SCORE_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct RiskScore(u32);

/// A score is too high.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid risk score: give a number from 0 to {most}", most = limit::RISK_SCORE_MAX)]
pub struct RiskScoreError(u32);

impl TryFrom<u32> for RiskScore {
    type Error = RiskScoreError;

    fn try_from(score: u32) -> Result<Self, RiskScoreError> {
        if score > limit::RISK_SCORE_MAX { Err(RiskScoreError(score)) } else { Ok(Self(score)) }
    }
}

impl From<RiskScore> for u32 {
    fn from(score: RiskScore) -> Self {
        score.0
    }
}

impl fmt::Display for RiskScore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
