//! Commands on their way to the leader.

mod action;

use std::marker::PhantomData;
use std::str::FromStr;

use portcullis_model::{Context, NameError};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::command::Declaration;
use crate::elevation::Elevation;
use crate::metadata::Annotatable;
use crate::{Command, Outcome, Output};
pub use action::{Action, PLACEHOLDER_ID, placeholder};

/// A command that any node may send to the leader.
pub trait Operation: Sized + Send {
    type Output: Output;

    fn proposal(self) -> Proposal<Self::Output>;
}

/// A command with output `O`, before the leader has completed it.
///
/// INVARIANT: only an [`Operation`] or an [`Action`] makes one, so it can be encoded for peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal<O = Outcome> {
    command: Command,
    generates_id: bool,
    output: PhantomData<fn() -> O>,
}

impl<O> Proposal<O> {
    pub(crate) fn new(command: Command) -> Self {
        Self { command, generates_id: false, output: PhantomData }
    }

    /// Sets whether the leader replaces the [`PLACEHOLDER_ID`] of the new grant, lock, request or access review.
    pub fn generating_id(self, generates_id: bool) -> Self {
        Self { generates_id, ..self }
    }

    pub fn untyped(self) -> Proposal {
        Proposal::new(self.command).generating_id(self.generates_id)
    }

    pub fn command(&self) -> &Command {
        &self.command
    }

    pub fn declaration(&self) -> Declaration<'_> {
        self.command.declaration()
    }

    /// Returns the command. A generated id is made from `random`.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the caller names every other record")]
    pub fn complete(mut self, random: [u8; 16]) -> Command {
        if self.generates_id {
            match &mut self.command {
                Command::CreateGrant(grant) => grant.id = generated_id('g', random),
                Command::CreateLock(lock) => lock.id = generated_id('l', random),
                Command::Elevate(Elevation::Grant(step)) => step.grant.id = generated_id('g', random),
                Command::Elevate(Elevation::Request(request)) => request.id = generated_id('r', random),
                Command::Elevate(Elevation::RequestWithKeepAlive(step)) => step.request.id = generated_id('r', random),
                Command::Elevate(Elevation::CreateReview(review)) => review.id = generated_id('v', random),
                _ => {}
            }
        }
        self.command
    }

    /// Returns the proposal without what it states about the caller, if anything. A retry may have a newer token or other rights.
    #[expect(clippy::wildcard_enum_match_arm, reason = "no other step describes its caller")]
    pub fn without_claims(&self) -> Option<Self> {
        let Command::Elevate(step) = &self.command else { return None };
        let mut step = step.clone();
        match &mut step {
            Elevation::Request(request) => request.identity = Context::default(),
            Elevation::RequestWithKeepAlive(step) => step.request.identity = Context::default(),
            Elevation::Extend(extend) => {
                extend.identity = Context::default();
                extend.by_right = false;
            }
            Elevation::End(end) => end.by_right = false,
            _ => return None,
        }
        Some(Self::new(Command::Elevate(step)).generating_id(self.generates_id))
    }
}

impl<O: Output> Operation for Proposal<O> {
    type Output = O;

    fn proposal(self) -> Self {
        self
    }
}

impl From<Action> for Proposal {
    fn from(action: Action) -> Self {
        let (command, generates_id) = action.decode();
        Self::new(command).generating_id(generates_id)
    }
}

impl Annotatable for Proposal {
    const NAME: &'static str = "Action";
    const POSITION: u32 = 18;
}

impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let action = Action::encode(self.command.clone(), self.generates_id);
        action.expect("INVARIANT: every operation has an action").serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let action = Action::deserialize(deserializer)?;
        if matches!(&action, Action::Other { command, .. } if !command.is_operation()) {
            return Err(serde::de::Error::custom("only the leader proposes this command"));
        }
        Ok(action.into())
    }
}

fn generated_id<T: FromStr<Err = NameError>>(letter: char, random: [u8; 16]) -> T {
    format!("{letter}-{:032x}", u128::from_be_bytes(random)).parse().expect("INVARIANT: the id matches the grammar")
}
