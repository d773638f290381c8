//! Shows one audit record, with the value before and after each change.

use std::collections::BTreeSet;

use maud::{Html, html};
use portcullis_service::audit_export::leaf;
use portcullis_service::{Code, Error, error};
use portcullis_wire::v1;
use serde_json::Value;
use v1::audit_record::Verification;

use super::{RECORDS, records, tenant};
use crate::pages::parameters::{number, offset};
use crate::ui::{self, Tone};
use crate::{Context, Outcome, Page};

/// The maximum size of one value on the page.
const VALUE_BYTES_MAX: usize = 16 * 1_024;

pub(super) async fn show(cx: &Context) -> Outcome {
    let index = number(cx, "index")?.ok_or_else(|| error::invalid("index", "a value is required"))?;
    let record = records::whole(cx, &tenant(cx).await?, index).await?;
    let leaf = leaf(&record.leaf)?;
    let skip = offset(cx)?;
    let json = portcullis_audit::record::parse(&record.json)
        .map_err(|problem| Error::without_reason(Code::Internal, problem.to_string()))?;
    let changes = json["changes"].as_array().map_or_default(Vec::as_slice);
    let end = skip.saturating_add(ui::PAGE_SIZE as usize);
    let next = if end < changes.len() { end.to_string() } else { String::new() };
    let facts = ui::facts(&[
        ("Command", html! { (leaf.command) @if leaf.refused { " " (ui::badge(Tone::Bad, "Refused")) } }),
        ("Time", records::time(&leaf)),
        ("Actor", records::actor(&leaf)),
        ("Authenticated by", html! { (leaf.verified) }),
        ("Tenant", html! { (leaf.tenant) }),
        ("Revision", html! { (leaf.revision) }),
        ("Repeats revision", html! { @if let Some(revision) = leaf.repeats { (revision) } }),
        ("Reason", html! { (leaf.reason.as_deref().unwrap_or_default()) }),
        ("Refusal", html! { (refusal(&json["refusal"])) }),
    ]);
    let caveat = match record.verification() {
        Verification::Erased => "An erasure has modified this record, so it no longer matches its leaf.",
        Verification::Secret => "A secret is left out of this record, so it does not match its leaf.",
        Verification::Verifiable | Verification::Unspecified => "",
    };
    let body = html! {
        div.stack {
            @if !caveat.is_empty() { (ui::notice(Tone::Info, &html! { (caveat) })) }
            (ui::card("Summary", &facts))
            @for (ordinal, one) in changes.iter().enumerate().skip(skip).take(end - skip) {
                (change(ordinal, one, json["beforeRecorded"] == true))
            }
            (ui::pager(cx, "skip", &next))
            @if !json["request"].is_null() {
                details.card { summary { "Request" } pre.code tabindex="0" { (shortened(format!("{:#}", json["request"]))) } }
            }
        }
    };
    Ok(Page::new(format!("Record {index}"), body).back("Audit", cx.url(RECORDS, &[("all", cx.param("all"))])).into())
}

fn change(ordinal: usize, change: &Value, has_before: bool) -> Html {
    let before = &change["before"];
    let after = &change["after"];
    let names: BTreeSet<&str> =
        [before, after].into_iter().filter_map(Value::as_object).flatten().map(|(name, _)| &**name).collect();
    let fields = names.iter().map(|name| (*name, &before[*name], &after[*name]));
    let mut fields: Vec<_> = if names.is_empty() { vec![("value", before, after)] } else { fields.collect() };
    fields.retain(|(_, before, after)| !before.is_null() || !after.is_null());
    let rows = html! {
        @for (name, before, after) in &fields {
            tr.compared {
                td { (name) }
                td.value {
                    @if !has_before { span.muted { "Not recorded" } }
                    @else if before == after || before.is_null() { (text(before)) } @else { del { (text(before)) } }
                }
                td.value { @if before == after || after.is_null() { (text(after)) } @else { ins { (text(after)) } } }
            }
        }
    };
    let title = format!("Change {}: {}", ordinal + 1, text(&change["kind"]));
    let body = html! {
        @if let Some(removed) = change.get("removed") { p { "Removed " (ui::id(&text(removed))) } }
        @if !fields.is_empty() { (ui::table(&title, &["Field", "Before", "After"], &rows)) }
    };
    ui::card(&title, &body)
}

/// Words a stored refusal: the name of its innermost variant, and that variant's values.
fn refusal(mut value: &Value) -> String {
    let mut name = "";
    while let Some((key, inner)) = value.as_object().filter(|map| map.len() == 1).and_then(|map| map.iter().next())
        && key.starts_with(char::is_uppercase)
    {
        name = key.as_str();
        value = inner;
    }
    let values = match value {
        Value::Object(fields) => {
            let field = |(name, value): (&String, &Value)| format!("{} {}", words(name), text(value));
            fields.iter().map(field).collect::<Vec<_>>().join(", ")
        }
        other => text(other),
    };
    if name.is_empty() { values } else { format!("{}: {values}", words(name)) }
}

/// Splits a name in camel case.
fn words(name: &str) -> String {
    let mut words = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !words.is_empty() {
            words.extend([' ', letter.to_ascii_lowercase()]);
        } else {
            words.push(letter);
        }
    }
    words
}

fn text(value: &Value) -> String {
    shortened(match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    })
}

fn shortened(mut text: String) -> String {
    if text.len() > VALUE_BYTES_MAX {
        text.truncate(text.floor_char_boundary(VALUE_BYTES_MAX));
        text.push_str("… (`portcullis audit show` prints the rest)");
    }
    text
}
