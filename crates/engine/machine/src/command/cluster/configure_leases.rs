use std::time::Duration;

use portcullis_lease::{AssumedBounds, Configuration, Drift, Parameters, ParametersError, Roster};
use portcullis_model::{NodeId, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, WriteSet};

/// Changes the lease parameters and roster. Omitted fields are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigureLeases {
    pub length: Option<Duration>,
    pub renewal: Option<Duration>,
    /// How long a holder may leave an entry unacknowledged.
    pub lag: Option<Duration>,
    pub drift_ppm: Option<u32>,
    /// The nodes that may hold leases.
    pub roster: Option<Roster>,
}

impl ConfigureLeases {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Box<Configuration>>, Stop> {
        let before = context.state.leases()?;
        let parameters = self.parameters(before.parameters()).map_err(Refusal::LeaseParameters)?;
        let roster = self.roster.as_ref().unwrap_or(before.roster()).clone();
        if self.roster.is_some() {
            check(&roster, context)?;
        }
        if parameters == before.parameters() && roster == *before.roster() {
            return Ok((Box::new(before), Vec::new()));
        }
        let after = Box::new(before.changed(parameters, roster, context.revision.0));
        Ok((after.clone(), vec![Effect::Leases(after)]))
    }

    /// Widens `assumed_bounds` for a leader that does not know whether this command was applied.
    pub fn widen(&self, assumed_bounds: AssumedBounds) -> AssumedBounds {
        // An out-of-range value can be ignored, because the command is then refused.
        assumed_bounds.with_change(self.length, self.drift_ppm.and_then(|ppm| Drift::from_ppm(ppm).ok()))
    }

    fn parameters(&self, before: Parameters) -> Result<Parameters, ParametersError> {
        let drift = self.drift_ppm.map_or(Ok(before.drift()), Drift::from_ppm)?;
        let length = self.length.unwrap_or(before.length());
        let renewal = self.renewal.unwrap_or(before.renewal());
        Parameters::new(length, renewal, self.lag.unwrap_or(before.lag()), drift)
    }
}

fn check<S: State>(roster: &Roster, context: &Context<'_, S>) -> Result<(), Stop> {
    let Roster::Only(nodes) = roster else { return Ok(()) };
    if nodes.is_empty() {
        return Err(Refusal::RosterEmpty.into());
    }
    for node in nodes.iter().copied().map(NodeId) {
        if context.state.is_retired(node)? {
            return Err(Refusal::RosterNodeRetired(node).into());
        }
        if !context.state.is_admitted(node)? {
            return Err(Refusal::RosterNodeUnknown(node).into());
        }
    }
    Ok(())
}
