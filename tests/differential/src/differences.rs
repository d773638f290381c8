//! Intentional differences from SpiceDB. `docs/integrate/spicedb.md` lists them with their consequences.

use portcullis_model::{Subject, Tuple};
use portcullis_schema::{Definition, Expression, Problem, ProblemKind, Schema};

use crate::answer::Answer;
use crate::compare::{Compared, Comparison};
use crate::fixture::{Fixture, Source};
use crate::generate::are_confused;
use crate::ours::Ours;
use crate::queries::Question;

/// An intentional difference.
pub(crate) struct Difference {
    pub(crate) name: &'static str,
    /// How the implementations differ.
    pub(crate) reason: &'static str,
    is_it: fn(&Fixture, &Comparison, &Compared) -> bool,
}

/// All intentional differences. The first that explains a mismatch applies.
pub(crate) const DIFFERENCES: &[Difference] = &[
    Difference {
        name: "a wildcard can be checked",
        reason: "`user:*` as the subject of a check stands for any user who is not named",
        is_it: |_, _, compared| {
            matches!(&compared.question, Question::Check { subject: Subject::Wildcard(_), .. })
                && is_error(&compared.theirs, "wildcard")
        },
    },
    Difference {
        name: "batch checks match single checks",
        reason: "in SpiceDB a check may have a different result in a batch than alone",
        is_it: |_, _, compared| {
            matches!(compared.question, Question::Check { .. })
                && compared.their_check.as_ref().is_some_and(|check| says_the_same(&compared.ours, check))
        },
    },
    Difference {
        name: "lookups match checks",
        reason: "in SpiceDB a lookup may disagree with a check, most often under `self` and `.all`",
        is_it: |_, _, compared| {
            !matches!(compared.question, Question::Check { .. })
                && compared.their_check.as_ref().is_some_and(|check| says_the_same(&compared.ours, check))
        },
    },
    Difference {
        name: "a wildcard matches only objects",
        reason: "`user:*` does not include usersets such as `user:alice#friend`; in SpiceDB it does",
        is_it: |world, comparison, compared| {
            let Some(Question::Check { resource, permission, subject, context }) = compared.question.as_check() else {
                return false;
            };
            wildcards_name(world, &subject).iter().any(|world| {
                let ours = Ours::new(world, comparison.ours.now());
                let ours = ours.check(&resource, &permission, &subject, &context);
                let mut theirs = [&compared.theirs].into_iter().chain(&compared.their_check);
                theirs.any(|theirs| says_the_same(&ours, theirs))
            })
        },
    },
    Difference {
        name: "subjects with different relations are distinct",
        reason: "if a relation allows `user with x` and `user#y`, SpiceDB applies the caveat of one to the other",
        is_it: |world, _, compared| is_answer(&compared.question) && confuses(world),
    },
    Difference {
        name: "wildcards are always detected",
        reason: "SpiceDB may miss one under an arrow or userset if two definitions have relations of the same name",
        is_it: |_, comparison, compared| {
            is_only_there(compared)
                && has_problem(comparison, |problem| {
                    matches!(
                        problem.kind,
                        ProblemKind::ArrowOverWildcard { .. } | ProblemKind::UsersetOfWildcard { .. }
                    )
                })
        },
    },
    Difference {
        name: "cycles in the data terminate",
        reason: "a repeated step is a denial; SpiceDB fails at its maximum depth, or its lookup does not terminate",
        is_it: |world, _, compared| {
            is_answer(&compared.question)
                && ["max depth exceeded", "timed out"].iter().any(|text| is_error(&compared.theirs, text))
                && world.has_loop()
        },
    },
    Difference {
        name: "line breaks are not significant",
        reason: "in SpiceDB they end a relation or permission",
        is_it: |_, comparison, compared| is_only_here(compared) && comparison.takes_printed,
    },
    Difference {
        name: "arrows can be chained",
        reason: "in SpiceDB each needs its own permission",
        is_it: |_, comparison, compared| {
            is_only_here(compared) && comparison.ours.schema.as_ref().is_ok_and(has_long_arrows)
        },
    },
    Difference {
        name: "names may be short",
        reason: "in SpiceDB they have at least three characters and do not end in `_`",
        is_it: |_, _, compared| is_only_here(compared) && is_error(&compared.theirs, "does not match regex"),
    },
    Difference {
        name: "cyclic permissions are rejected",
        reason: "in SpiceDB they fail when they are checked",
        is_it: |_, comparison, compared| {
            is_only_there(compared)
                && has_problem(comparison, |problem| matches!(problem.kind, ProblemKind::CyclicPermission { .. }))
        },
    },
    Difference {
        name: "a trailing `and` is rejected",
        reason: "SpiceDB reads `with when and` as `with when`",
        is_it: |_, comparison, compared| {
            let after_and =
                |problem: &Problem| matches!(problem.kind, ProblemKind::Unexpected { expected: "`expiration`", .. });
            is_only_there(compared) && has_problem(comparison, after_and)
        },
    },
    Difference {
        name: "a caveat expression that always fails is rejected",
        reason: "in SpiceDB it fails when it is evaluated",
        is_it: |_, comparison, compared| {
            is_only_there(compared)
                && has_problem(
                    comparison,
                    |problem| matches!(&problem.kind, ProblemKind::Caveat(kind) if kind.to_string().contains("always fails")),
                )
        },
    },
    Difference {
        name: "all missing parameters are named",
        reason: "SpiceDB may name some only after others are supplied",
        is_it: |_, _, compared| says_the_same(&compared.ours, &compared.theirs),
    },
    Difference {
        name: "a failing caveat is an error only if it affects the result",
        reason: "in SpiceDB it is an error whenever it is evaluated",
        is_it: |_, _, compared| {
            is_answer(&compared.question)
                && (is_error(&compared.theirs, "evaluat") && is_error(&compared.theirs, "caveat"))
        },
    },
];

/// Returns the intentional difference that explains a mismatch.
pub(crate) fn explain(world: &Fixture, comparison: &Comparison, compared: &Compared) -> Option<&'static Difference> {
    DIFFERENCES.iter().find(|one| (one.is_it)(world, comparison, compared))
}

/// Returns whether two results match, ignoring missing parameters that SpiceDB does not name.
pub(crate) fn says_the_same(ours: &Answer, theirs: &Answer) -> bool {
    match (ours, theirs) {
        (Answer::Missing(ours), Answer::Missing(theirs)) => theirs.is_subset(ours),
        _ => ours.agrees(theirs),
    }
}

fn is_error(answer: &Answer, text: &str) -> bool {
    matches!(answer, Answer::Error(message) if message.contains(text))
}

fn is_answer(question: &Question) -> bool {
    !matches!(question, Question::Schema | Question::Relationships)
}

fn is_only_here(compared: &Compared) -> bool {
    matches!(compared.question, Question::Schema) && compared.ours == Answer::Yes
}

fn is_only_there(compared: &Compared) -> bool {
    matches!(compared.question, Question::Schema) && compared.theirs == Answer::Yes
}

fn has_problem(comparison: &Comparison, is_it: impl Fn(&Problem) -> bool) -> bool {
    comparison.ours.schema.as_ref().is_err_and(|problems| problems.iter().any(is_it))
}

/// Returns fixtures in which the wildcard relationships of a userset's type are copied to that userset. The copies are
/// unchanged, without expiration, or also limited to those without a caveat, since SpiceDB does not expect a userset to
/// have a wildcard's qualifiers.
fn wildcards_name(world: &Fixture, subject: &Subject) -> Vec<Fixture> {
    let Subject::Userset { object, .. } = subject else { return Vec::new() };
    let everyone = Subject::Wildcard(object.object_type.clone());
    let wildcards = world.tuples.iter().filter(|tuple| tuple.relationship.subject == everyone);
    let mut as_said: Vec<Tuple> = wildcards.cloned().collect();
    for tuple in &mut as_said {
        tuple.relationship.subject = subject.clone();
    }
    if as_said.is_empty() {
        return Vec::new();
    }
    let mut without_end = as_said.clone();
    for tuple in &mut without_end {
        tuple.qualifier.expires = None;
    }
    let without_caveat = without_end.iter().filter(|tuple| tuple.qualifier.is_none()).cloned().collect();
    let with_all = |tuples: Vec<Tuple>| [&tuples[..], &world.tuples].concat();
    let worlds = [as_said, without_end, without_caveat].map(with_all);
    worlds.map(|tuples| Fixture { source: world.source.clone(), tuples }).into()
}

fn confuses(world: &Fixture) -> bool {
    let Source::Sound(schema) = &world.source else { return false };
    let mut relations = schema.definitions.iter().flat_map(|one| &one.relations);
    relations.any(|relation| {
        let subjects = &relation.subjects;
        subjects.iter().any(|one| subjects.iter().any(|other| are_confused(one, other)))
    })
}

fn has_long_arrows(schema: &Schema) -> bool {
    schema.definitions().flat_map(Definition::permissions).any(|one| is_long(&one.expression))
}

fn is_long(expression: &Expression) -> bool {
    match expression {
        Expression::Nil | Expression::SelfObject | Expression::Granted | Expression::Computed(_) => false,
        Expression::Arrow(arrow) => arrow.steps.len() > 1,
        Expression::Union(operands) | Expression::Intersection(operands) => operands.iter().any(is_long),
        Expression::Exclusion(base, taken) => is_long(base) || is_long(taken),
    }
}
