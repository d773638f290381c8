//! Executes a fault schedule on a cluster.

mod context;
mod restarts;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use portcullis_tests::wait;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::history::{FaultEnd, FaultStart, IneffectiveFault, Record, Retired};
use crate::nemesis::{Effect, Progress, ResolvedFault};
use crate::observer::Observer;
use crate::recorder::Recorder;
use crate::schedule::{Chooser, ScheduledFault, Situation};

pub use context::FaultContext;
use context::{ActiveEffects, Later};
pub use restarts::{RestartSequence, Then, Turn};

/// How long an aimed fault waits for a revocation in flight.
const AIM_PATIENCE: Duration = Duration::from_millis(500);
/// How long an aimed fault waits for a leader to be known.
const LEADER_PATIENCE: Duration = Duration::from_secs(2);
/// The polling interval for the progress of active faults.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The timeout for all faults to finish after the fault phase.
const FINISH_PATIENCE: Duration = Duration::from_mins(2);

/// The fault injector.
pub struct Injector<'a> {
    cluster: &'a mut Cluster,
    recorder: &'a Arc<Recorder>,
    observer: &'a Arc<Observer>,
    holds: ActiveEffects,
    lasting: Vec<ActiveFault>,
    /// Background tasks started by faults.
    later: Later,
}

/// An active fault.
struct ActiveFault {
    /// The end time, measured from the actual injection, which may be later than scheduled.
    until: Instant,
    step: ScheduledFault,
    blow: ResolvedFault,
    /// Its progress at the last poll.
    progress: Progress,
}

impl ActiveFault {
    fn ends_by_itself(&self) -> bool {
        match self.progress {
            Progress::ForItsTime => false,
            Progress::UnderWay | Progress::Struck { .. } | Progress::Over => true,
        }
    }

    fn is_over(&self, now: Instant) -> bool {
        match self.progress {
            Progress::ForItsTime => self.until <= now,
            Progress::UnderWay | Progress::Struck { .. } => false,
            Progress::Over => true,
        }
    }
}

impl<'a> Injector<'a> {
    /// Creates an injector with no active faults.
    pub fn new(cluster: &'a mut Cluster, recorder: &'a Arc<Recorder>, observer: &'a Arc<Observer>) -> Self {
        Self { cluster, recorder, observer, holds: ActiveEffects::default(), lasting: Vec::new(), later: Later::new() }
    }

    /// Executes the schedule, waits until `time` has elapsed, and heals all remaining faults.
    pub async fn run(mut self, schedule: Vec<ScheduledFault>, time: Duration) -> anyhow::Result<()> {
        let began = Instant::now();
        for step in schedule {
            self.end_until(began + Duration::from_millis(step.at_ms)).await?;
            self.begin(step).await?;
        }
        self.end_until(began + time).await?;
        self.end_all().await
    }

    /// Waits until `then`, healing faults as they end.
    async fn end_until(&mut self, then: Instant) -> anyhow::Result<()> {
        loop {
            self.go_on()?;
            let now = Instant::now();
            let over = self.lasting.iter().enumerate().filter(|(_, lasting)| lasting.is_over(now));
            if let Some((place, _)) = over.min_by_key(|(_, lasting)| lasting.until) {
                self.end(place)?;
            } else if then <= now {
                return Ok(());
            } else {
                let untils =
                    self.lasting.iter().filter(|lasting| !lasting.ends_by_itself()).map(|lasting| lasting.until);
                let due = untils.chain([then]).min().unwrap_or(then);
                let due = if self.lasting.is_empty() { due } else { due.min(now + LOOK_EVERY) };
                self.rest(due).await?;
            }
        }
    }

    /// Drives the background tasks until `until`.
    async fn rest(&mut self, until: Instant) -> anyhow::Result<()> {
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(until) => return Ok(()),
                Some((node, ended)) = self.later.next() => self.note(node, ended),
            }
        }
    }

    fn note(&mut self, node: u64, ended: anyhow::Result<()>) {
        if let Err(error) = ended {
            self.cluster.alarm(node, format!("still failing after retries: {error:#}"));
        }
    }

    /// Heals all active faults. Faults that determine their own end come last, because a frozen node must resume before
    /// it can shut down.
    async fn end_all(&mut self) -> anyhow::Result<()> {
        self.go_on()?;
        while let Some(place) = self.lasting.iter().rposition(|lasting| !lasting.ends_by_itself()) {
            self.end(place)?;
        }
        self.lasting.iter_mut().for_each(|lasting| lasting.blow.act.finish());
        let began = Instant::now();
        while !self.lasting.is_empty() {
            self.end_until(Instant::now() + LOOK_EVERY).await?;
            let what = self.lasting.first().map_or_default(|lasting| lasting.blow.what.clone());
            anyhow::ensure!(began.elapsed() < FINISH_PATIENCE, "a fault did not end after {FINISH_PATIENCE:?}: {what}");
        }
        while let Some((node, ended)) = self.later.next().await {
            self.note(node, ended);
        }
        for (node, why) in self.cluster.retired() {
            self.recorder.record(&Record::Retired(Retired { node, at_us: self.recorder.now_us(), why }));
        }
        Ok(())
    }

    async fn begin(&mut self, step: ScheduledFault) -> anyhow::Result<()> {
        // A fault that started late may overlap the next one. A nemesis has one active fault at a time.
        let earlier = |lasting: &ActiveFault| lasting.step.nemesis == step.nemesis && !lasting.ends_by_itself();
        while let Some(place) = self.lasting.iter().position(earlier) {
            self.end(place)?;
        }
        let alone = |lasting: &ActiveFault| lasting.step.nemesis == step.nemesis && !lasting.blow.act.allows_overlap();
        if self.lasting.iter().any(alone) {
            eprintln!("skipped {:?}, because the previous fault has not ended", step.fault);
            return Ok(());
        }
        if step.aimed {
            let leads = async || Ok(self.observer.situation().leader.is_some());
            // Without a leader the fault is still injected, but is not counted as hitting one.
            let _ = wait::until_true("a leader", LEADER_PATIENCE, leads).await;
            self.recorder.until_revoking(AIM_PATIENCE).await;
        }
        self.cluster.notice_ended()?;
        let situation = self.observer.situation();
        let mut blow = step.fault.blow(&mut Chooser::new(&situation, step.rng));
        let mut victims = blow.victims.clone();
        blow.act.strike(&mut victims, &mut self.field(step.number))?;
        blow.victims.clone_from(&victims);
        let until = Instant::now() + Duration::from_millis(step.lasts_ms);
        if blow.act.strikes_at_once() {
            self.strike(&step, blow.what.clone(), victims, situation);
        }
        self.lasting.push(ActiveFault { until, step, blow, progress: Progress::ForItsTime });
        self.go_on()
    }

    /// Polls the progress of all active faults.
    fn go_on(&mut self) -> anyhow::Result<()> {
        if self.lasting.is_empty() {
            return Ok(());
        }
        self.cluster.notice_ended()?;
        let mut all = std::mem::take(&mut self.lasting);
        for lasting in &mut all {
            let situation = self.observer.situation();
            lasting.progress = lasting.blow.act.go_on(&mut self.field(lasting.step.number))?;
            if let Progress::Struck { node, what } = &lasting.progress {
                self.strike(&lasting.step, what.clone(), vec![*node], situation);
            }
        }
        self.lasting = all;
        Ok(())
    }

    fn strike(&self, step: &ScheduledFault, what: String, victims: Vec<u64>, situation: Situation) {
        let Situation { leader, holders, .. } = situation;
        let (at_us, nemesis) = (self.recorder.now_us(), step.nemesis.name().to_owned());
        let holders = holders.into_iter().collect();
        let strike = FaultStart { step: step.number, at_us, nemesis, what, victims, leader, holders };
        eprintln!("{:>8.3} s  {}", seconds(at_us), told(&strike));
        self.recorder.record(&Record::Strike(strike));
    }

    /// Heals an active fault.
    fn end(&mut self, place: usize) -> anyhow::Result<()> {
        let ActiveFault { step, mut blow, .. } = self.lasting.remove(place);
        self.cluster.notice_ended()?;
        let bite = blow.act.end(&blow.victims, &mut self.field(step.number))?;
        let (at_us, step) = (self.recorder.now_us(), step.number);
        eprintln!("{:>8.3} s  end of: {}", seconds(at_us), blow.what);
        self.recorder.record(&Record::Relief(FaultEnd { step, at_us }));
        match bite {
            Effect::Bit => {}
            Effect::Nothing(why) => {
                eprintln!("{:>8.3} s  NO EFFECT: {why}", seconds(at_us));
                self.recorder.record(&Record::Idle(IneffectiveFault { step, at_us, why }));
            }
        }
        Ok(())
    }

    fn field(&mut self, step: u32) -> FaultContext<'_> {
        FaultContext {
            cluster: &mut *self.cluster,
            observer: self.observer,
            holds: &mut self.holds,
            later: &mut self.later,
            step,
        }
    }
}

fn told(strike: &FaultStart) -> String {
    let met = |met: bool, word: &'static str| if met { word } else { "" };
    let leads = strike.leader.is_some_and(|leader| strike.victims.contains(&leader));
    let holds = strike.holders.iter().any(|holder| strike.victims.contains(holder));
    format!("{}{}{}", strike.what, met(leads, ", including the leader"), met(holds, ", including a lease holder"))
}

fn seconds(us: u64) -> f64 {
    Duration::from_micros(us).as_secs_f64()
}
