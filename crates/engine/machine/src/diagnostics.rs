//! Keeps diagnostic text out of the replicated state.
//!
//! A refusal is stored in the change record and in the idempotency record, and both are hashed. From
//! [`old_rules::UNSTORED_DIAGNOSTICS`] on they hold the refusal without its prose, so builds that word a diagnostic differently still
//! agree. The caller receives the whole refusal.
//!
//! A retry with the same idempotency key is answered from the stored refusal. Its text is produced again by deciding the command
//! once more and discarding the effects.
//!
//! INVARIANT: nothing that is stored depends on diagnostic text, and [`restored`] changes only the reply.

use crate::command::{Context, Stop};
use crate::elevation::{self, access_review};
use crate::invariant::precondition::Expected;
use crate::{Envelope, Guards, Precondition, Read, Refusal, State, Target, old_rules};

/// Replaces the text in the reply to a retry if the state has changed so that the command is no longer refused in the same way.
const NOT_KEPT: &str = "(details were given in the first reply to this idempotency key)";

/// Returns the refusal of a command in the form that is stored.
pub(crate) fn stored<S: State>(context: &Context<'_, S>, envelope: &Envelope, refusal: &Refusal) -> Read<Refusal> {
    if envelope.version < old_rules::UNSTORED_DIAGNOSTICS {
        return Ok(refusal.clone());
    }
    let mut stored = without_text(refusal.clone());
    if let Refusal::PreconditionFailed { what, expected } = &mut stored
        && !matches!(expected, Expected::Allows(_))
    {
        // A retry usually meets another state, so the position of the precondition is kept to name it again.
        for (position, (precondition, _)) in targeted(envelope).enumerate() {
            match precondition.check(context, &envelope.command) {
                Ok(()) => {}
                Err(Stop::Refused(_)) => {
                    *what = position.to_string();
                    break;
                }
                Err(Stop::Unreadable(unreadable)) => return Err(unreadable),
            }
        }
    }
    Ok(stored)
}

/// Returns the reply to a retry of a command whose refusal is stored.
pub(crate) fn restored<S: State>(context: &Context<'_, S>, envelope: &Envelope, stored: &Refusal) -> Read<Refusal> {
    let mut refusal = stored.clone();
    if envelope.version < old_rules::UNSTORED_DIAGNOSTICS {
        return Ok(refusal);
    }
    if let Refusal::PreconditionFailed { what, expected } = stored
        && let Some((_, target)) = what.parse().ok().and_then(|position| targeted(envelope).nth(position))
    {
        return Ok(target.refusal(expected.clone()));
    }
    if let Refusal::PreconditionFailed { expected: Expected::Allows(failed), .. } = stored
        && let Some(guards) = Guards::among(&envelope.preconditions)
    {
        return Ok(guards.refusal(failed));
    }
    // A refusal that was stored under an earlier version still has its text.
    let Some(text) = text(&mut refusal).filter(|text| text.is_empty()) else { return Ok(refusal) };
    NOT_KEPT.clone_into(text);
    match envelope.command.decide(context) {
        Err(Stop::Refused(again)) if without_text(again.clone()) == *stored => Ok(again),
        Err(Stop::Refused(_)) | Ok(_) => Ok(refusal),
        Err(Stop::Unreadable(unreadable)) => Err(unreadable),
    }
}

/// Returns the caller's preconditions. Those that the leader adds have no target, and may differ between retries.
fn targeted(envelope: &Envelope) -> impl Iterator<Item = (&Precondition, &Target)> {
    envelope.preconditions.iter().filter_map(|precondition| Some((precondition, precondition.target()?)))
}

fn without_text(mut refusal: Refusal) -> Refusal {
    if let Some(text) = text(&mut refusal) {
        text.clear();
    }
    refusal
}

/// Returns the field that holds prose. Other strings are identifiers or repeat the caller's input. A refusal that is added later
/// should have typed fields only; one with prose must be listed here.
#[expect(clippy::wildcard_enum_match_arm, reason = "what a released refusal stores cannot change")]
fn text(refusal: &mut Refusal) -> Option<&mut String> {
    use access_review::Refusal as Review;
    use elevation::Refusal as Elevation;
    match refusal {
        Refusal::PreconditionFailed { what: text, .. }
        | Refusal::TooMany { what: text, .. }
        | Refusal::SchemaInvalid(text)
        | Refusal::SubjectNotAllowed { allowed: text, .. }
        | Refusal::CaveatContext { problem: text, .. } => Some(text),
        Refusal::Configuration(crate::configuration::Refusal::Item { refusal, .. }) => text(refusal),
        Refusal::Elevation(refusal) => match &mut **refusal {
            Elevation::EntitlementInvalid(text)
            | Elevation::ConditionInvalid { problem: text, .. }
            | Elevation::RequirementNotMet { problem: text, .. }
            | Elevation::RequestClosed { state: text, .. }
            | Elevation::NotReviewer { asked: text, .. }
            | Elevation::NoSuchTerm { what: text, .. }
            | Elevation::SponsorInvalid { what: text, .. }
            | Elevation::AccessReview(Review::ReviewersInvalid(text) | Review::Over { state: text, .. }) => Some(text),
            _ => None,
        },
        _ => None,
    }
}
