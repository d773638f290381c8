//! The Schema page: an editor, and a review of the change before it is written.

mod editor;
mod line_diff;
mod trial;

use axum::response::{self, IntoResponse};
use maud::{Html, html};
use portcullis_machine::Refusal;
use portcullis_schema::{Edition, Problems, Schema, Shared, diff};
use portcullis_service::error::Cause;
use portcullis_service::{Code, Error};
use portcullis_wire::v1;

use super::access::{changed_meanwhile, reason_field, relationship_table};
use super::parameters::number;
use crate::ui::{self, Tone};
use crate::warnings::{self, Change};
use crate::{Context, Outcome, Page, Reply, Route};

const PATH: &str = "/ui/schema";
const WRITE: &str = "/ui/schema/write";
const CHECK: &str = "/ui/schema/check";

pub(super) const ROUTES: &[Route] = &[
    Route::get(PATH, |cx| Box::pin(show(cx))),
    Route::post(PATH, |cx| Box::pin(review(cx))),
    Route::post(CHECK, |cx| Box::pin(check(cx))),
    Route::post(WRITE, |cx| Box::pin(write(cx))),
];

/// Returns the stored schema, which is empty and has version 0 if there is none.
pub(crate) async fn stored(cx: &Context) -> Result<v1::ReadSchemaResponse, Error> {
    let message = v1::ReadSchemaRequest { tenant: cx.tenant.clone(), consistency: None };
    match Box::pin(cx.service.read_schema(cx.request(message))).await {
        Err(error) if error.details().reason.as_deref() == Some("SCHEMA_NOT_FOUND") => {
            Ok(v1::ReadSchemaResponse::default())
        }
        read => read,
    }
}

/// Returns the stored schema, compiled, if there is one and the user can read it.
pub(crate) async fn current(cx: &Context) -> Option<Schema> {
    // A refused call would be recorded.
    if !cx.may("read") {
        return None;
    }
    let stored = Box::pin(stored(cx)).await.ok().filter(|stored| stored.version > 0)?;
    compile(&stored.schema).await.ok()?.ok()
}

/// Compiles on another thread, because a large schema takes seconds.
pub(crate) async fn compile(text: &str) -> Result<Result<Schema, Problems>, Error> {
    let text = text.to_owned();
    let compiled =
        tokio::task::spawn_blocking(move || Shared::compile(Edition::LATEST, &text).schema().map_err(Problems::clone));
    compiled.await.map_err(|problem| Error::without_reason(Code::Internal, problem.to_string()))
}

async fn show(cx: &Context) -> Outcome {
    let stored = stored(cx).await?;
    let body = html! {
        @if stored.version == 0 { (ui::empty("This tenant has no schema", "Grants work without one. A schema adds relations, and permissions computed from them.")) }
        @if cx.may("define") { (form(cx, &stored.schema, stored.version, &[], false)) }
        @else if stored.version > 0 { (editor::source(&stored.schema)) }
    };
    Ok(page(&body, stored.version).into())
}

fn page(body: &Html, version: u64) -> Page {
    let actions = html! { @if version > 0 { (ui::badge(Tone::Neutral, &format!("Version {version}"))) } };
    Page::new("Schema", html! { div.stack { (body) } })
        .lead("The types, relations and permissions of this tenant.")
        .actions(actions)
}

fn form(cx: &Context, text: &str, version: u64, findings: &[editor::Finding], is_draft: bool) -> Html {
    let fields = html! {
        // The script warns before the page is left with a text that is not stored.
        @if is_draft { span #unsaved hidden {} }
        (ui::hidden("version", &version.to_string()))
        (editor::editor(text, findings, &cx.url(CHECK, &[])))
        div.row { (ui::submit("Review changes", Tone::Info)) span.muted.small { "Nothing is written before you confirm." } }
        (trial::fields(cx))
    };
    ui::form(cx, PATH, &fields)
}

/// Marks the errors of a draft while it is typed. Like a diff, this needs only the right to read the schema.
async fn check(cx: &Context) -> Outcome {
    stored(cx).await?;
    let text = cx.raw("schema");
    let findings = editor::findings(text, &compile(text).await?);
    Ok(Reply::Raw(response::Html(editor::editor(text, &findings, "").into_string()).into_response()))
}

async fn review(cx: &Context) -> Outcome {
    let text = cx.raw("schema");
    let message = v1::WriteSchemaRequest { tenant: cx.tenant.clone(), schema: text.to_owned(), options: None };
    let refused = match Box::pin(cx.service.dry_run_schema(cx.request(message))).await {
        Err(error) if error.details().cause.is_none() => return Err(error),
        decided => decided.err(),
    };
    let stored = stored(cx).await?;
    let new = compile(text).await?;
    let summary = match &new {
        Ok(new) => Box::pin(summary(cx, &stored, new, refused.as_ref())).await?,
        Err(_) => ui::notice(Tone::Bad, &html! { "The schema has errors. They are marked below." }),
    };
    // The editor keeps the version that it began with, so that every review warns of a change in the meantime.
    let edited = number(cx, "version")?.unwrap_or(stored.version);
    let form = form(cx, text, edited, &editor::findings(text, &new), text != stored.schema);
    let page = |trial: Html| page(&html! { div #review .stack { (trial) (summary) } (form) }, stored.version);
    Ok(Reply::Guarded(Box::pin(trial::run(cx, text, new.is_ok() && refused.is_none())).await?.map(page)))
}

async fn summary(
    cx: &Context,
    stored: &v1::ReadSchemaResponse,
    new: &Schema,
    refused: Option<&Error>,
) -> Result<Html, Error> {
    let text = cx.raw("schema");
    let old = compile(&stored.schema)
        .await?
        .map_err(|problems| Error::without_reason(Code::Internal, problems.to_string()))?;
    let found = warnings::preview(cx, Some(new), Change::Schema(Some(&old))).await;
    let warnings = warnings::notices(&found);
    if stored.version > 0 && old == *new {
        let unchanged = ui::notice(Tone::Info, &html! { "Nothing would change." });
        return Ok(refused.map_or(html! { (unchanged) (warnings) }, |error| refusal(cx, error)));
    }
    let changes = diff(&old, new);
    let changes = html! {
        ul.changes {
            @for change in &changes {
                li {
                    (ui::prose(&change.kind.to_string()))
                    @if change.takes_access { " " (ui::badge(Tone::Warn, "May remove access")) }
                    @if change.gives_access(&old, new) { " " (ui::badge(Tone::Warn, "May give access")) }
                }
            }
        }
        (line_diff::draw(&stored.schema, text))
    };
    let fields = html! {
        (ui::hidden("schema", text))
        (ui::hidden("version", &stored.version.to_string()))
        (reason_field())
        @if !found.is_empty() { label.row { input type="checkbox" required; "I have read the warnings about access" } }
        div.row { (ui::submit("Write schema", Tone::Info)) }
    };
    Ok(html! {
        @if number(cx, "version")?.is_some_and(|version| version != stored.version) {
            (ui::notice(Tone::Warn, &html! { "The schema was changed while you were editing. Your text replaces that change, as the diff shows." }))
        }
        @if let Some(error) = refused { (refusal(cx, error)) }
        (ui::card("Changes", &changes))
        (warnings)
        @if refused.is_none() { (ui::card("Confirm", &ui::form(cx, WRITE, &fields))) }
    })
}

fn refusal(cx: &Context, error: &Error) -> Html {
    let Some(Cause::Refused(Refusal::SchemaInUse { in_the_way, more })) = &error.details().cause else {
        return ui::problem(error);
    };
    let body = html! {
        (ui::notice(Tone::Bad, &html! { "The new schema does not allow these relationships. Delete them first, or allow them." }))
        (relationship_table(cx, "Relationships in the way", in_the_way, false))
        @if *more { p.muted { "There are more than these." } }
    };
    ui::card("Stored relationships in the way", &body)
}

async fn write(cx: &Context) -> Outcome {
    let text = cx.raw("schema");
    let stored = stored(cx).await?;
    // A repeated submission finds its own text stored.
    if number(cx, "version")? != Some(stored.version) && stored.schema != text {
        return Err(changed_meanwhile("schema"));
    }
    let message =
        v1::WriteSchemaRequest { tenant: cx.tenant.clone(), schema: text.to_owned(), options: Some(cx.options()) };
    let written = cx.service.write_schema(cx.request(message)).await?;
    Ok(Reply::done(cx.url(PATH, &[]), format!("Wrote the schema. {}", ui::in_force(written.position.as_ref()))))
}
