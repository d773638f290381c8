//! Restores the phrases that version 8 passed in the fields of its diagnostics, before `wording` formats them.
//!
//! INVARIANT: a phrase that is reworded in the code has a row here, and no second column changes.

use crate::problem::{ProblemKind, Problems};

/// Each current phrase, and that of version 8.
const PHRASES: [(&str, &str); 5] = [
    ("a feature such as `expiration` or `self`", "what to use: `expiration`, `self`, …"),
    ("names after partials are expanded", "names in it, partials in place"),
    ("no type argument: remove the `<…>`", "no type of its own: remove what is between `<` and `>`"),
    (
        "the caveat first, as in `with a_caveat and expiration`",
        "the caveat before, as in `with a_caveat and expiration`",
    ),
    ("`=` and an expression", "`=` and what the permission is computed from"),
];

pub(crate) fn problems(problems: &Problems) -> Problems {
    let mut problems = problems.clone();
    for problem in &mut problems.problems {
        if let ProblemKind::Unexpected { expected: phrase, .. }
        | ProblemKind::ParameterTypeArguments { expected: phrase, .. }
        | ProblemKind::TooLarge { what: phrase, .. } = &mut problem.kind
        {
            *phrase = restored(phrase).unwrap_or(*phrase);
        }
    }
    problems
}

fn restored(phrase: &str) -> Option<&'static str> {
    PHRASES.iter().find(|(current, _)| *current == phrase).map(|(_, old)| *old)
}
