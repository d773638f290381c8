//! `region`: all nodes of one region are gone at once.
//!
//! Nodes of such a run are in three regions, so one that takes a write far from the leader answers it itself, by what voters and holders
//! tell it. Other runs never go that way. Beside `slow`, regions are far from each other, too.

use std::sync::Arc;

use rand::rngs::StdRng;

use super::outage::Outage;
use super::{Act, Bite, Blow, Facility, Fault, Kind, nodes};
use crate::cluster::rig::region_of;
use crate::schedule::{Chooser, Whom};
use crate::torment::Field;

pub(super) struct Region;

/// The region of somebody is gone in this way.
#[derive(Clone, Copy, Debug)]
struct Lost(Whom, Outage);

impl Kind for Region {
    fn name(&self) -> &'static str {
        "region"
    }

    fn describe(&self) -> &'static str {
        "nodes are in three regions; that of the leader, a lease holder or anybody is killed, frozen or cut off as a whole"
    }

    fn needs(&self) -> &'static [Facility] {
        &[Facility::Namespaces, Facility::Regions]
    }

    fn lasts_ms(&self) -> (u64, u64) {
        (3_000, 8_000)
    }

    fn draw(&self, whom: Whom, _simple: bool, dice: &mut StdRng) -> Arc<dyn Fault> {
        Arc::new(Lost(whom, Outage::draw(dice)))
    }
}

impl Fault for Lost {
    fn blow(&self, chooser: &mut Chooser<'_>) -> Blow {
        let Self(whom, outage) = *self;
        let region = region_of(chooser.one(whom));
        let victims: Vec<u64> = chooser.all().into_iter().filter(|node| region_of(*node) == region).collect();
        let what = format!("{} the region `{region}`: {}", outage.verb(), nodes(&victims));
        Blow { victims, what, act: Box::new(*self) }
    }
}

impl Act for Lost {
    fn strike(&mut self, victims: &mut Vec<u64>, field: &mut Field<'_>) -> anyhow::Result<()> {
        victims.retain(|node| field.cluster.runs(*node));
        self.1.begin(victims, field)
    }

    fn end(&mut self, victims: &[u64], field: &mut Field<'_>) -> anyhow::Result<Bite> {
        self.1.end(victims, field)?;
        Ok(if victims.is_empty() { Bite::Nothing("none of them ran".to_owned()) } else { Bite::Bit })
    }
}
