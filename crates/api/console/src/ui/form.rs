//! Forms and their fields.

use maud::{Html, Output, ToHtml, html};

use super::Tone;
use crate::context::KEY;
use crate::cookies::random_token;
use crate::session::CSRF;
use crate::{Context, times};

/// A labelled input.
#[derive(Default)]
pub(crate) struct Field<'a> {
    label: &'a str,
    name: &'a str,
    value: &'a str,
    hint: Option<&'a str>,
    placeholder: Option<&'a str>,
    kind: Option<&'a str>,
    rows: Option<u32>,
    options: Option<&'a [(&'a str, &'a str)]>,
    is_required: bool,
}

/// Returns a form that posts to `action`, with the CSRF token and a new idempotency key.
pub(crate) fn form(cx: &Context, action: &str, body: &Html) -> Html {
    html! {
        form.stack method="post" action=(cx.url(action, &[])) {
            (hidden(CSRF, &cx.session.csrf))
            (hidden(KEY, &random_token()))
            (body)
        }
    }
}

/// Returns a form whose fields become the query of `path`.
pub(crate) fn search(cx: &Context, path: &str, body: &Html) -> Html {
    let tenant = cx.tenant_in_urls();
    html! { form.search action=(cx.visit.url(path, &[])) { @if !tenant.is_empty() { (hidden("tenant", tenant)) } (body) } }
}

/// Returns a button that opens a dialog with a question and a form.
pub(crate) fn confirm(cx: &Context, action: &str, label: &str, question: &str, fields: &Html, tone: Tone) -> Html {
    let body = html! {
        p.question { (question) }
        (fields)
        div.row.end { button type="button" data-close { "Cancel" } (submit(label, if tone == Tone::Bad { tone } else { Tone::Info })) }
    };
    html! {
        button.small.destructive[tone == Tone::Bad] type="button" aria-haspopup="dialog" data-open { (label) }
        dialog aria-label=(label) { (form(cx, action, &body)) }
    }
}

pub(crate) fn field<'a>(label: &'a str, name: &'a str, value: &'a str) -> Field<'a> {
    Field { label, name, value, ..Field::default() }
}

/// Returns the label of a field for a time, which names its zone. The form must also have [`zone`].
pub(crate) fn time_label(cx: &Context, label: &str) -> String {
    format!("{label} ({})", times::zone_name(cx))
}

pub(crate) fn zone(cx: &Context) -> Html {
    hidden(times::ZONE, times::zone_name(cx))
}

pub(crate) fn hidden(name: &str, value: &str) -> Html {
    html! { input type="hidden" name=(name) value=(value); }
}

pub(crate) fn submit(label: &str, tone: Tone) -> Html {
    html! { button.primary[matches!(tone, Tone::Info | Tone::Good)].danger[matches!(tone, Tone::Warn | Tone::Bad)] { (label) } }
}

impl<'a> Field<'a> {
    pub(crate) fn hint(self, hint: &'a str) -> Self {
        Self { hint: Some(hint), ..self }
    }

    pub(crate) fn placeholder(self, placeholder: &'a str) -> Self {
        Self { placeholder: Some(placeholder), ..self }
    }

    pub(crate) fn required(self) -> Self {
        self.required_if(true)
    }

    pub(crate) fn required_if(self, is_required: bool) -> Self {
        Self { is_required, ..self }
    }

    /// Sets the input's `type`.
    pub(crate) fn kind(self, kind: &'a str) -> Self {
        Self { kind: Some(kind), ..self }
    }

    /// Makes the field a text area.
    pub(crate) fn rows(self, rows: u32) -> Self {
        Self { rows: Some(rows), ..self }
    }

    /// Makes the field a choice between values, each with its label.
    pub(crate) fn options(self, options: &'a [(&'a str, &'a str)]) -> Self {
        Self { options: Some(options), ..self }
    }
}

impl ToHtml for Field<'_> {
    fn append_html_to(&self, output: &mut Output) {
        let &Self { label, name, value, hint, placeholder, kind, rows, options, is_required } = self;
        output.push(html! {
            label.field {
                span { (label) }
                @if let Some(options) = options {
                    select name=(name) required[is_required] {
                        @for (choice, text) in options { option value=(choice) selected[*choice == value] { (text) } }
                    }
                } @else if let Some(rows) = rows {
                    // A parser drops the first line break of a text area.
                    textarea name=(name) rows=(rows) placeholder=[placeholder] required[is_required] { "\n" (value) }
                } @else {
                    input type=(kind.unwrap_or("text")) name=(name) value=(value) placeholder=[placeholder]
                        required[is_required] autocomplete="off" autocapitalize="none" spellcheck="false";
                }
                @if let Some(hint) = hint { small { (hint) } }
            }
        });
    }
}
