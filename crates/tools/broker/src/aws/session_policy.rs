//! The session policy of a rule.
//!
//! Parsing and printing JSON changes escapes and numbers, and drops repeated keys. So the file's text is kept, and the grant's end
//! is spliced into it.

use std::collections::BTreeMap;
use std::fmt::Write;

use anyhow::{Context, bail, ensure};
use portcullis_model::Timestamp;
use serde::de::IgnoredAny;
use serde_json::{Deserializer, Value, json};

use super::policy::{VERSION, whole_seconds};

/// The limits of STS.
const CHARS_MAX: usize = 2_048;
const CHAR_MAX: char = '\u{ff}';
const ALLOW_ALL: &str = r#"{"Statement":{"Action":"*","Effect":"Allow","Resource":"*"}}"#;

#[derive(PartialEq, Eq)]
pub(super) struct SessionPolicy {
    /// The parsed statements, printed again. The keys of existing sessions are derived from this form.
    pub(super) canonical: String,
    /// The document up to the end of its last statement.
    start: String,
}

impl SessionPolicy {
    /// Without a document, a session has all of the role's permissions.
    pub(super) fn parse(document: Option<&str>) -> anyhow::Result<Self> {
        let document = document.unwrap_or(ALLOW_ALL);
        let canonical = match serde_json::from_str::<Value>(document).context("it is not JSON")?.get("Statement") {
            Some(one @ Value::Object(_)) => json!([one]),
            Some(Value::Array(all)) if !all.is_empty() && all.iter().all(Value::is_object) => json!(all),
            _ => bail!("it has no `Statement`: give an IAM policy document"),
        };
        let text = compact(document)?;
        let mut members = members(&text)?;
        // Under AWS's default version, a variable in a denial would match nothing.
        let version = members.remove("Version").map_or_else(|| format!("\"{VERSION}\""), str::to_owned);
        let id = members.remove("Id").map_or_default(|id| format!(r#""Id":{id},"#));
        let statements = members.remove("Statement").unwrap_or_default().trim_matches(['[', ']']);
        if version == r#""2008-10-17""# && statements.contains("${") {
            tracing::warn!("a session policy of version `2008-10-17` treats variables as plain text: use `{VERSION}`");
        }
        for name in members.keys() {
            tracing::warn!(%name, "a session policy has an element that IAM does not define; it is not sent");
        }
        let start = format!(r#"{{"Version":{version},{id}"Statement":[{statements}"#);
        let policy = Self { canonical: canonical.to_string(), start };
        let count = policy.until(Some(Timestamp(0))).chars().count();
        ensure!(
            count <= CHARS_MAX,
            "with the grant's end it has {count} characters, and STS accepts {CHARS_MAX}: shorten it"
        );
        Ok(policy)
    }

    /// Returns the document, with a denial of all actions from the end.
    pub(super) fn until(&self, end: Option<Timestamp>) -> String {
        let denial = end.map(|end| {
            let condition = json!({ "DateGreaterThanEquals": { "aws:CurrentTime": whole_seconds(end) } });
            format!(",{}", json!({ "Effect": "Deny", "Action": "*", "Resource": "*", "Condition": condition }))
        });
        format!("{}{}]}}", self.start, denial.unwrap_or_default())
    }
}

/// Removes the white space between the tokens of valid JSON, and escapes the characters that STS refuses.
fn compact(json: &str) -> anyhow::Result<String> {
    let mut text = String::new();
    let mut is_quoted = false;
    let mut is_escaped = false;
    for letter in json.chars() {
        if letter > CHAR_MAX {
            for unit in letter.encode_utf16(&mut [0; 2]) {
                write!(text, "\\u{unit:04x}")?;
            }
        } else if is_quoted || !letter.is_ascii_whitespace() {
            text.push(letter);
        }
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
    }
    Ok(text)
}

/// Returns the text of each member of a compact object.
fn members(mut text: &str) -> anyhow::Result<BTreeMap<String, &str>> {
    let mut members = BTreeMap::new();
    while let Some(rest) = text.strip_prefix(['{', ',']) {
        let (name, rest) = split_value(rest)?;
        let (value, rest) = split_value(rest.trim_start_matches(':'))?;
        let name: String = serde_json::from_str(name)?;
        ensure!(!members.contains_key(&name), "it has `{name}` twice: merge them");
        members.insert(name, value);
        text = rest;
    }
    Ok(members)
}

fn split_value(text: &str) -> anyhow::Result<(&str, &str)> {
    let mut values = Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next().transpose()?;
    Ok(text.split_at(values.byte_offset()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_policy_ends_with_the_grant_and_must_fit() {
        let own = SessionPolicy::parse(Some(r#"{"Statement": {"Effect": "Allow"}}"#)).unwrap();
        assert_eq!(own.canonical, r#"[{"Effect":"Allow"}]"#);
        let policy: Value = serde_json::from_str(&own.until(Some(Timestamp(61_999)))).unwrap();
        assert_eq!(policy["Statement"][0], json!({ "Effect": "Allow" }));
        assert_eq!(
            policy["Statement"][1]["Condition"]["DateGreaterThanEquals"]["aws:CurrentTime"],
            "1970-01-01T00:01:01Z"
        );
        let long = json!({ "Statement": { "Sid": "x".repeat(1_900) } }).to_string();
        for refused in ["[]", long.as_str(), r#"{"Statement": {}, "Statement": {}}"#] {
            assert!(SessionPolicy::parse(Some(refused)).is_err(), "{refused}");
        }
    }
}
