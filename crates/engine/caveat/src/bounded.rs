//! Expressions that the state machine compiles while every other tenant's commands wait.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use crate::edition::Edition;
use crate::pattern::Budget;
use crate::problem::Problem;
use crate::program::{Program, compile_within};
use crate::types::Type;

/// The stored expressions that exceed the budget, by edition and text, for each list of parameters.
///
/// Nothing is evicted: [`compile_bounded`] admits no new ones, so there are at most as many as earlier versions stored.
static OVER_BUDGET: Mutex<BTreeMap<(Edition, String), Vec<Program>>> = Mutex::new(BTreeMap::new());

/// Like [`compile_in`](crate::compile_in), but refuses patterns that need more than
/// [`PATTERN_WORK_MAX`](crate::limit::PATTERN_WORK_MAX) in total. Each evaluation has the same budget for the patterns that it builds.
pub fn compile_bounded(
    edition: Edition,
    parameters: &[(String, Type)],
    expression: &str,
) -> Result<Program, Vec<Problem>> {
    compile_within(edition, parameters, expression, Budget::LIMITED, Budget::LIMITED)
}

/// Like [`compile_bounded`], for an expression that may have been stored before there was a budget. If its literal patterns exceed
/// the budget, it is compiled in full, once in the life of the process.
pub fn compile_stored(
    edition: Edition,
    parameters: &[(String, Type)],
    expression: &str,
) -> Result<Program, Vec<Problem>> {
    let over_budget = || OVER_BUDGET.lock().unwrap_or_else(PoisonError::into_inner);
    let key = (edition, expression.to_owned());
    let has_parameters = |program: &&Program| {
        let known = program.parameters().iter().map(|(name, kind)| (&**name, kind));
        known.eq(parameters.iter().map(|(name, kind)| (name.as_str(), kind)))
    };
    let kept = over_budget().get(&key).and_then(|programs| programs.iter().find(has_parameters)).cloned();
    if let Some(program) = kept.or_else(|| compile_bounded(edition, parameters, expression).ok()) {
        return Ok(program);
    }
    let program = compile_within(edition, parameters, expression, Budget::UNLIMITED, Budget::LIMITED)?;
    over_budget().entry(key).or_default().push(program.clone());
    Ok(program)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use portcullis_model::{Context, Value};

    use super::*;
    use crate::pattern::PARSED;
    use crate::{Error, PatternProblem, ProblemKind, Verdict, compile_in};

    fn parameters() -> [(String, Type); 1] {
        [("text".to_owned(), Type::String)]
    }

    fn evaluate(program: &Program, text: &str) -> Result<Verdict, Error> {
        let context = Context::new(BTreeMap::from([(Arc::from("text"), Value::Text(text.into()))])).unwrap();
        program.evaluate(&context, &Context::default())
    }

    fn matching(pattern: &str, times: usize) -> String {
        vec![format!("text.matches(r'{pattern}')"); times].join(" || ")
    }

    /// Returns the result of `work`, and the number of patterns that it passed to the engine.
    fn counted<T>(work: impl FnOnce() -> T) -> (T, usize) {
        let before = PARSED.get();
        (work(), PARSED.get() - before)
    }

    #[test]
    fn costly_patterns_are_refused_before_the_work_is_done() {
        let folded = |class: &str| format!("(?i){}", class.repeat(10));
        for (pattern, parsed_max) in [
            (folded(r"\p{Any}"), 0),
            (folded(r"\P{Any}"), 0),
            (folded(r"[a\S]"), 0),
            (folded(r"[a[:^digit:]]"), 0),
            (folded(r"[\x00-\x{10FFFF}]"), 0),
            (format!("(?x:(?i:{}))", r"\p{Any} ".repeat(10)), 0),
            (r"\pL".repeat(300), 0),
            (r"(?i)\p{Any}".to_owned(), 8),
            (format!(r"\pL{}", ".".repeat(1_000)), 1),
            ("(a{200}){200}".to_owned(), 3),
        ] {
            let (compiled, parsed) = counted(|| compile_bounded(Edition::V9, &parameters(), &matching(&pattern, 16)));
            let too_costly = ProblemKind::Pattern { problem: PatternProblem::TooCostly };
            assert!(compiled.unwrap_err().iter().any(|problem| problem.kind == too_costly), "{pattern}");
            assert!(parsed <= parsed_max, "{pattern}: {parsed}");
        }
    }

    #[test]
    fn usual_patterns_fit() {
        for (pattern, times) in [(r"(?i)^[\w.]+@[^@]+\.com$", 64), (r"(?i)^[\pL\pN]{1,64}$", 8), (r"(?i)[\s\S]+", 4)] {
            assert!(compile_bounded(Edition::V9, &parameters(), &matching(pattern, times)).is_ok(), "{pattern}");
        }
    }

    #[test]
    fn an_evaluation_has_one_budget_for_the_patterns_that_it_builds() {
        let expression = vec!["'!'.matches(text)"; 20].join(" || ");
        let program = compile_bounded(Edition::V9, &parameters(), &expression).unwrap();
        assert_eq!(evaluate(&program, "!"), Ok(Verdict::Holds));
        let (verdict, parsed) = counted(|| evaluate(&program, r"(?i)a\p{Any}\p{Any}"));
        assert!(matches!(verdict, Err(Error::NotPattern { problem: PatternProblem::TooCostly, .. })), "{verdict:?}");
        assert_eq!(parsed, 4);
    }

    #[test]
    fn a_stored_expression_over_the_budget_is_compiled_once() {
        let expression = matching(&format!("(?i){}", r"\p{Any}".repeat(10)), 1);
        assert!(compile_in(Edition::V8, &parameters(), &expression).is_ok());
        for expected in [1, 0] {
            let (program, parsed) = counted(|| compile_stored(Edition::V9, &parameters(), &expression).unwrap());
            assert_eq!((evaluate(&program, "0123456789"), parsed), (Ok(Verdict::Holds), expected));
        }
        assert!(compile_bounded(Edition::V9, &parameters(), &expression).is_err());
        assert!(compile_stored(Edition::V9, &[], &expression).is_err());
    }
}
