//! Parses the preconditions that a caller gives with a write.

use portcullis_machine::{GuardVerdict, Guards, Precondition};
use portcullis_model::{Revision, limit};
use portcullis_wire::{self as wire, FieldError, v1};

pub(super) fn preconditions(options: Option<&v1::WriteOptions>) -> Result<Vec<Precondition>, FieldError> {
    let given = options.map_or_default(|options| options.preconditions.as_slice());
    if given.len() > limit::UPDATES_MAX {
        let problem = format!("{} preconditions exceed the limit of {}", given.len(), limit::UPDATES_MAX);
        return Err(FieldError::new("options.preconditions", problem));
    }
    let (mut preconditions, mut checks) = (Vec::new(), Vec::new());
    for (index, precondition) in given.iter().enumerate() {
        let within = |error: FieldError| error.within(&format!("options.preconditions[{index}]"));
        match wire::guard(precondition).map_err(within)? {
            Some(guard) => checks.push(guard),
            None => preconditions.push(precondition_of(precondition).map_err(within)?),
        }
    }
    if checks.len() > limit::GUARDS_MAX {
        let problem = format!("{} guards exceed the limit of {}: send fewer", checks.len(), limit::GUARDS_MAX);
        return Err(FieldError::new("options.preconditions", problem));
    }
    // Guards come first, so that a denied caller learns nothing from the other preconditions.
    if !checks.is_empty() {
        preconditions.insert(0, Precondition::Guards(Box::new(Guards { checks, verdict: GuardVerdict::Unevaluated })));
    }
    Ok(preconditions)
}

fn precondition_of(precondition: &v1::Precondition) -> Result<Precondition, FieldError> {
    use portcullis_machine::Target;
    use v1::precondition::{Expectation, Target as Wire};
    let target = match &precondition.target {
        Some(Wire::Role(role)) => Target::Role(wire::field("role", role)?),
        Some(Wire::Grant(grant)) => Target::Grant(wire::field("grant", grant)?),
        Some(Wire::Relationship(filter)) => Target::tuples(wire::relationship_filter(Some(filter))?),
        None => {
            return Err(FieldError::new("target", "a value is required: specify a role, a grant or a relationship"));
        }
    };
    match Expectation::try_from(precondition.expectation) {
        Ok(Expectation::Exists | Expectation::Missing) if precondition.revision != 0 => {
            Err(FieldError::new("revision", "only `EXPECTATION_AT_REVISION` compares a revision: omit the field"))
        }
        Ok(Expectation::Exists) => Ok(Precondition::Exists(target)),
        Ok(Expectation::Missing) => Ok(Precondition::Missing(target)),
        Ok(Expectation::AtRevision) => Ok(Precondition::At(target, Revision(precondition.revision))),
        Ok(Expectation::Unspecified) | Err(_) => {
            let problem = format!("`{}` is not a valid expectation: see `Precondition`", precondition.expectation);
            Err(FieldError::new("expectation", problem))
        }
    }
}
