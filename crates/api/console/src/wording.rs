//! Rewords the service's errors, which name the fields of the API and the flags and commands of the CLI, for the console's forms.

use portcullis_model::Timestamp;
use portcullis_service::Error;
use portcullis_service::error::Cause;

use crate::pages::setting_label;

/// The fields that the API calls differently: their name there, their name in forms, and their label.
const RENAMED: [(&str, &str, &str); 8] = [
    ("first", "from", "From"),
    ("last", "until", "Until"),
    ("subject_type", "type", "Subject type"),
    ("period", "about", "Unused for"),
    ("page_token", "page", "Page"),
    ("grants", "grant", "Grants"),
    ("id", "id", "ID"),
    ("inherits", "inherits", "Inherited roles"),
];

/// The flags of the CLI, and the fields of forms that they correspond to.
const FLAGS: [(&str, &str); 25] = [
    ("approve", "steps"),
    ("at", "at"),
    ("auto-approve-if", "approve_if"),
    ("cool-down", "cool_down"),
    ("default", "default_duration"),
    ("deny-if", "deny_if"),
    ("elevated-only", "applies_only_when_it_was_requested"),
    ("emergency", "emergency"),
    ("for", "duration"),
    ("justification", "justification"),
    ("keep-alive", "keep_alive"),
    ("max", "max_duration"),
    ("max-holders", "max_holders"),
    ("max-total", "max_total"),
    ("max-uses", "max_uses"),
    ("min", "min_duration"),
    ("on-narrow", "on_narrow"),
    ("reason", "reason"),
    ("request-ttl", "request_ttl"),
    ("require", "require"),
    ("schedule", "schedule"),
    ("scope", "scope"),
    ("strict", "strict"),
    ("ticket", "ticket"),
    ("who", "who"),
];

/// The commands of the CLI that errors recommend.
const COMMANDS: &str = "access-review audit deactivation entitlement external grants key lock relationship request review risk role \
                        route schema shard sod target tenant";

/// A field of a form.
pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) label: String,
}

/// Returns the field that an error is about, if any, and the problem.
pub(crate) fn parts(error: &Error) -> (Option<Field>, String) {
    let details = error.details();
    if let Some(Cause::HistoryBegins(begins)) = details.cause {
        return (None, short_history(begins));
    }
    match &details.field {
        Some(invalid) => (Some(field(&invalid.field)), reworded(&invalid.problem)),
        None => (None, reworded(&details.message)),
    }
}

pub(crate) fn message(error: &Error) -> String {
    match parts(error) {
        (Some(field), problem) => format!("{}: {problem}", field.label),
        (None, problem) => problem,
    }
}

/// Says where history begins, and how to keep more.
pub(crate) fn short_history(begins: Timestamp) -> String {
    format!(
        "History begins at {begins}. If there was access before that, it is no longer recorded: by default, one day is kept. To keep \
         more from now on, have an operator raise the setting `history-retention-s` on every node, for example to `3024000` for 35 days."
    )
}

/// Replaces flags with the labels of fields, and drops a remedy that needs the command line.
pub(crate) fn reworded(text: &str) -> String {
    let text = text.replace("as by `portcullis id escape`", "as in a URL");
    let text = text
        .replace("0 s 0 ns is not a positive duration: give at least one millisecond", "it must be longer than zero");
    let text = text.replace(
        "use `touch` to create or replace it",
        "to change its caveat or expiration, run `portcullis relationship touch`",
    );
    let mut result = String::new();
    // Where the last remedy began. Text in backticks is the user's, and begins none.
    let mut remedy = None;
    for (index, part) in text.split('`').enumerate() {
        if index % 2 == 0 {
            remedy = part.rfind(": ").max(part.rfind("; ")).map(|at| result.len() + at).or(remedy);
            result.push_str(part);
            continue;
        }
        let (first, rest) = part.split_once(' ').unwrap_or((part, ""));
        let is_command = !rest.is_empty() && COMMANDS.split(' ').any(|command| command == first);
        if is_command && let Some(remedy) = remedy {
            result.truncate(remedy);
            break;
        }
        let flag = FLAGS.iter().find(|(flag, _)| first.strip_prefix("--") == Some(flag));
        let named = match flag.map(|(_, name)| field(name).label) {
            Some(label) if rest.is_empty() => format!("“{label}”"),
            Some(label) => format!("`{rest}` as “{label}”"),
            None => format!("`{part}`"),
        };
        result.push_str(&named);
    }
    result
}

/// Returns the field for a path in a message of the API, such as `entitlement.who[2]`.
fn field(path: &str) -> Field {
    let names = || path.split('.').map(|part| part.split('[').next().unwrap_or(part));
    // The parts of an approval step are typed in one field.
    let name = names().find(|name| *name == "steps").or_else(|| names().next_back()).unwrap_or(path);
    if let Some((_, name, label)) = RENAMED.iter().find(|(in_api, ..)| *in_api == name) {
        return Field { name: (*name).to_owned(), label: (*label).to_owned() };
    }
    let mut label = setting_label(name).map_or_else(|| name.replace('_', " "), str::to_owned);
    if let Some(first) = label.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    Field { name: name.to_owned(), label }
}

#[cfg(test)]
mod tests {
    use portcullis_service::error;

    use super::*;

    #[test]
    fn errors_name_the_fields_of_forms() {
        for (text, expected) in [
            ("`--max-total` must be at least `--max`", "“Maximum with renewals” must be at least “Maximum duration”"),
            ("it requires a reason: provide one with `--reason`", "it requires a reason: provide one with “Reason”"),
            ("use `--justification text` or a pattern", "use `text` as “Justification” or a pattern"),
            ("grant `a: b` does not exist: see `grants list`", "grant `a: b` does not exist"),
            ("with other characters escaped as by `portcullis id escape`", "with other characters escaped as in a URL"),
            ("`role x` is not an ID: use letters", "`role x` is not an ID: use letters"),
        ] {
            assert_eq!(reworded(text), expected);
        }
        for (path, label) in
            [("entitlement.who[2]", "Eligible subjects"), ("item.subject", "Subject"), ("last", "Until")]
        {
            assert_eq!(message(&error::invalid(path, "wrong")), format!("{label}: wrong"));
        }
    }
}
