//! Reads the YAML files that users write.
//!
//! YAML gives a meaning to characters with which conditions and names may begin, and the parser drops what it has no use for:
//! `!a && b` is read as `b`. The tokens are therefore checked first, and a file that would lose text is refused.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{anyhow, bail};
use serde::de::DeserializeOwned;
use serde_saphyr::granit_parser::{Parser, ScalarStyle, Scanner, Span, StrInput, TokenType};
use serde_saphyr::{Budget, Options, UserMessageFormatter};

const QUOTE: &str = "put the whole value in quotes";

/// Parses every document that is not empty. An error has a position, and quotes the text around it.
pub(super) fn documents<T: DeserializeOwned>(text: &str) -> anyhow::Result<Vec<T>> {
    refuse_dropped_text(text)?;
    // The defaults would refuse a few megabytes. An item takes at least a byte, so these limits still stop a blow-up by aliases.
    let mut budget = Budget::default();
    budget.max_nodes = budget.max_nodes.max(text.len());
    budget.max_events = budget.max_events.max(2 * text.len());
    let mut options = Options::default();
    options.budget = Some(budget);
    serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        let message = error.render_with_formatter(&UserMessageFormatter);
        let message = message.strip_prefix("error: ").unwrap_or(&message);
        if let Some(index) = text.lines().position(|line| line.contains(":\u{a0}") || line.starts_with('\u{a0}')) {
            anyhow!("{message}\nline {} has a no-break space: replace it with an ordinary one", index + 1)
        } else if Parser::new_from_str(text).any(|event| event.is_err()) {
            anyhow!("{message}\nif a value has characters such as `!`, `*`, `@`, `: ` or quotes, {QUOTE}")
        } else {
            anyhow!("{message}")
        }
    })
}

/// Refuses the text that the parser would drop. Syntax errors are left to the parser, which describes them better.
pub(super) fn refuse_dropped_text(text: &str) -> anyhow::Result<()> {
    // The keys of each open collection. The parser tells `1` from `"1"`, and the second item would replace the first.
    let mut keys: Vec<BTreeSet<Cow<'_, str>>> = Vec::new();
    let mut is_key = false;
    let mut anchor = None;
    // The anchors of scalars that no alias has used yet, with their lines.
    let mut unused = BTreeMap::new();
    let unused_anchor = |name: &str, line: usize| {
        anyhow!("line {line}: YAML reads `&{name}` as an anchor, which nothing uses: {QUOTE}")
    };
    for token in Scanner::new(StrInput::new(text)) {
        let Ok(token) = token else { return Ok(()) };
        let (span, token) = token.into_parts();
        let line = span.start.line();
        let was_key = std::mem::take(&mut is_key);
        let previous_anchor = anchor.take();
        match token {
            TokenType::Tag(..) => {
                let tag = span.slice(text).unwrap_or("!").trim_end();
                bail!("line {line}: YAML reads `{tag}` as a tag, and would drop it: {QUOTE}, or remove the tag");
            }
            TokenType::TagDirective(..) | TokenType::ReservedDirective(..) => {
                bail!("line {line}: YAML reads this line as a directive, and would drop it: remove it, or {QUOTE}");
            }
            TokenType::Anchor(name) => {
                if let Some(first) = unused.get(&name) {
                    return Err(unused_anchor(&name, *first));
                }
                anchor = Some((name, line));
                is_key = was_key;
            }
            TokenType::Alias(name) => {
                unused.remove(&name);
            }
            TokenType::Scalar(style, value) => {
                unused.extend(previous_anchor);
                refuse_comment(text, span, style, &value)?;
                if was_key && keys.last_mut().is_some_and(|keys| !keys.insert(value.clone())) {
                    bail!("line {line}: duplicate key `{value}`: remove one");
                }
            }
            TokenType::Key => is_key = true,
            TokenType::BlockMappingStart
            | TokenType::BlockSequenceStart
            | TokenType::FlowMappingStart
            | TokenType::FlowSequenceStart => keys.push(BTreeSet::new()),
            TokenType::BlockEnd | TokenType::FlowMappingEnd | TokenType::FlowSequenceEnd => {
                keys.pop();
            }
            _ => {}
        }
    }
    unused.iter().min_by_key(|(_, line)| **line).map_or(Ok(()), |(name, line)| Err(unused_anchor(name, *line)))
}

/// Refuses a scalar of which a part would become a comment, either of YAML or of the schema or condition that it holds.
fn refuse_comment(text: &str, span: Span, style: ScalarStyle, value: &str) -> anyhow::Result<()> {
    let after = span.end.byte_offset().and_then(|end| text.get(end..)).unwrap_or_default();
    // `group:eng #member` is cut short. Comments that are meant as such begin with `# `.
    if style == ScalarStyle::Plain
        && let Some(comment) = after.trim_start_matches([' ', '\t']).strip_prefix('#')
        && comment.trim_start_matches('#').starts_with(|letter: char| !letter.is_whitespace())
    {
        let line = span.end.line();
        let comment = comment.lines().next().unwrap_or_default();
        bail!("line {line}: YAML reads `#{comment}` as a comment: {QUOTE}, or begin the comment with `# `");
    }
    if style == ScalarStyle::Literal {
        return Ok(());
    }
    let Some((lines, _last)) = span.slice(text).and_then(|source| source.trim_end().rsplit_once('\n')) else {
        return Ok(());
    };
    for (line, source) in (span.start.line()..).zip(lines.lines().map(str::trim)) {
        let comment = if source.starts_with("//") { Some(source) } else { source.find(" //").map(|at| &source[at..]) };
        if comment.is_some_and(|comment| value.contains(&format!("{comment} "))) {
            bail!("line {line}: YAML joins the next line to this `//` comment: write the value as a block after `|`");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::documents;

    #[test]
    fn text_that_would_be_dropped_is_refused_by_line() {
        for (text, says) in [
            ("b: !scope.startsWith('x') && y", "quotes"),
            ("b: ! x", "quotes"),
            ("b: !!str x", "quotes"),
            ("b: !<x> y", "quotes"),
            ("b: !(x || y)", "quotes"),
            ("b: !x[0] && y", "quotes"),
            ("b: [!x y]", "quotes"),
            ("b: !x {c: d}", "quotes"),
            ("!x b: c", "quotes"),
            ("--- !x\nb: c", "quotes"),
            ("b: && x", "quotes"),
            ("b: &x y\nc: &x z\nd: *x", "quotes"),
            ("b: *.example.org", "quotes"),
            ("b: 'x' == y", "quotes"),
            ("b: group:eng #member", "quotes"),
            ("b: x // why\n  && y", "`|`"),
            ("b: {1: x, \"1\": y}", "duplicate"),
            ("b: {<<: {c: x}, <<: {c: y}}", "duplicate"),
        ] {
            let error = documents::<Value>(&format!("a: é\n{text}\n")).unwrap_err().to_string();
            assert!(error.contains("line 2") && error.contains(says), "{text}: {error}");
        }
        for text in ["%X y\n---\na: b", "%TAG ! x\n---\na: b", "a: >\n  // why\n  x\n", "a: b\n...\n!x c: d"] {
            assert!(documents::<Value>(text).is_err(), "{text}");
        }
    }

    #[test]
    fn comments_aliases_and_quoted_values_are_read() {
        let text = "%YAML 1.2\n---\n#top\na: &x '!a #b' #c\nb: *x # d\nc: &y {a: x != y}\nd: &z {<<: *y, b: g#m} ## e\n\
                    e: |\n  !x // f\n  y\nf: >\n  'https://x'\n  y // g\n";
        let expected = json!({
            "a": "!a #b", "b": "!a #b", "c": {"a": "x != y"}, "d": {"a": "x != y", "b": "g#m"}, "e": "!x // f\ny\n",
            "f": "'https://x' y // g\n",
        });
        assert_eq!(documents::<Value>(text).unwrap(), [expected]);
    }
}
