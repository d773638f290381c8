//! Golden test scripts: caveats and contexts as text, with the expected output inline.
//!
//! Running a script regenerates its output, so a test compares the result with the script itself. To extend a script,
//! add commands and copy in the output.
//!
//! ```text
//! # A comment. Commands apply to the preceding caveat.
//! caveat (ip ipaddress, allowed list<string>) allowed.exists(range, ip.in_cidr(range)) -> ok
//! evaluate {"allowed": ["10.0.0.0/8"]} with {"ip": "10.1.2.3"} -> holds
//! evaluate {"ip": "10.1.2.3"} -> missing allowed
//! write {"up": "10.1.2.3"} -> error: unknown parameter `up`: remove it, or did you mean `ip`?
//! referenced -> ip, allowed
//! cost -> 82 steps, at most 1000000
//! caveat (n int) n + "x"
//!   0..7 `+` is not defined for int and string: …
//! ```
//!
//! The context before `with` is the relationship's. Without `with`, the only context is the request's.

use std::fmt::Write;

use portcullis_model::Context;

use crate::{Error, Problem, Program, Type, Verdict, compile};

/// Separates a command from its output.
const ARROW: &str = " ->";

/// Runs a script and returns it with the actual output filled in.
pub(crate) fn play(script: &str) -> String {
    let mut played = String::new();
    let mut program = None;
    // Indented lines are compile errors, which are regenerated.
    for line in script.lines().filter(|line| !line.starts_with("  ")) {
        let source_line = line.rsplit_once(ARROW).map_or(line, |(source_line, _)| source_line);
        played.push_str(source_line);
        let (word, rest) = source_line.split_once(' ').unwrap_or((source_line, ""));
        match word {
            "" | "#" => {}
            "caveat" => {
                let (answer, compiled) = compiled(rest);
                played.push_str(&answer);
                program = compiled;
            }
            _ => {
                let answer = program.as_ref().map(|program| answer(program, word, rest));
                write!(played, "{ARROW} {}", answer.as_deref().unwrap_or("there is no caveat")).unwrap();
            }
        }
        played.push('\n');
    }
    played
}

fn compiled(rest: &str) -> (String, Option<Program>) {
    let (parameters, expression) = parameters(rest);
    match compile(&parameters, expression) {
        Ok(program) => (format!("{ARROW} ok"), Some(program)),
        Err(problems) => (problems.iter().map(|problem| display(problem, expression)).collect(), None),
    }
}

fn display(problem: &Problem, expression: &str) -> String {
    let about = expression.get(problem.span.clone()).expect("a span is within the expression, between characters");
    let about: String = about.chars().take(20).collect();
    format!("\n  {}..{} [{about}] {problem}", problem.span.start, problem.span.end)
}

fn answer(program: &Program, word: &str, rest: &str) -> String {
    let context = |text: &str| text.parse::<Context>().unwrap_or_else(|error| panic!("`{text}`: {error}"));
    match word {
        "evaluate" => {
            let (relationship, request) = rest.split_once(" with ").unwrap_or(("{}", rest));
            verdict(&program.evaluate(&context(relationship), &context(request)))
        }
        "write" => match program.check_context(&context(rest)) {
            Ok(()) => "ok".to_owned(),
            Err(error) => format!("error: {error}"),
        },
        "referenced" => program.referenced().map(AsRef::as_ref).collect::<Vec<_>>().join(", "),
        "cost" => {
            let cost = program.cost_bound();
            format!("{} steps, at most {}", cost.assumed_steps, cost.most_steps)
        }
        _ => panic!("`{word}` is nothing that a script can say"),
    }
}

/// Formats a verdict for a script.
pub(crate) fn verdict(verdict: &Result<Verdict, Error>) -> String {
    match verdict {
        Ok(Verdict::Holds) => "holds".to_owned(),
        Ok(Verdict::Fails) => "fails".to_owned(),
        Ok(Verdict::Missing(names)) => {
            format!("missing {}", names.iter().map(AsRef::as_ref).collect::<Vec<_>>().join(", "))
        }
        Err(error) => format!("error: {error}"),
    }
}

/// Parses `(name type, …) EXPRESSION`.
fn parameters(text: &str) -> (Vec<(String, Type)>, &str) {
    let (list, expression) = text.strip_prefix('(').and_then(|text| text.split_once(')')).expect("parameters");
    let declared = list.split(", ").filter(|parameter| !parameter.is_empty());
    let read = declared.map(|parameter| {
        let (name, kind) = parameter.split_once(' ').expect("a name and a type");
        (name.to_owned(), parameter_type(kind))
    });
    (read.collect(), expression.trim_start())
}

pub(crate) fn parameter_type(text: &str) -> Type {
    let inner = |name: &str| text.strip_prefix(name)?.strip_prefix('<')?.strip_suffix('>').map(parameter_type);
    match text {
        "any" => Type::Any,
        "bool" => Type::Bool,
        "string" => Type::String,
        "int" => Type::Int,
        "uint" => Type::Uint,
        "double" => Type::Double,
        "bytes" => Type::Bytes,
        "duration" => Type::Duration,
        "timestamp" => Type::Timestamp,
        "ipaddress" => Type::IpAddress,
        _ => inner("list")
            .map(|element| Type::List(Box::new(element)))
            .or_else(|| inner("map").map(|value| Type::Map(Box::new(value))))
            .unwrap_or_else(|| panic!("`{text}` is no type")),
    }
}
