//! Checks for duplicate and unused caveat parameters.

use std::collections::BTreeSet;

use portcullis_caveat::Program;

use crate::caveat::Caveat;
use crate::excerpt::Diagnostics;
use crate::problem::ProblemKind;

pub(super) fn check(caveat: &Caveat, allows_unused: bool, found: &mut Diagnostics) {
    let mut seen = BTreeSet::new();
    for parameter in &caveat.parameters {
        let name = parameter.name.clone();
        let caveat_name = caveat.name.to_string();
        let is_mentioned = |program: &Program| program.referenced().any(|referenced| **referenced == *parameter.name);
        if !seen.insert(parameter.name.as_str()) {
            found.add(parameter.location, ProblemKind::DuplicateParameter { caveat: caveat_name, name });
        } else if !allows_unused && !caveat.program.as_ref().is_none_or(is_mentioned) {
            found.add(parameter.location, ProblemKind::UnusedParameter { caveat: caveat_name, name });
        }
    }
}
