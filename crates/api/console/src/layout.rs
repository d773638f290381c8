//! The document around a page: its head, the navigation and the title.

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use maud::{DOCTYPE, Html, html};

use crate::ui::{self, Tone};
use crate::visit::Visit;
use crate::{Context, HOME, Page, Prefix, SIGN_OUT, assets, notices};

const APPROVALS: &str = "/ui/approvals";

/// Each section's label, path, icon, and the rights of which any one shows it.
const SECTIONS: [(&str, &str, &str, &[&str]); 7] = [
    ("My access", HOME, "M12 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8M4 21c1-4 4-6 8-6s7 2 8 6", &[]),
    ("Approvals", APPROVALS, "M3 13l3-8h12l3 8v6H3zM3 13h5l1 3h6l1-3h5", &[]),
    ("Access", "/ui/access", "M8 11a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9M11.5 12.5L20 4M16 8l3 3", &["read"]),
    ("Explain", "/ui/explain", "M3 4h6v5H3zM15 15h6v5h-6zM6 9v5q0 3.5 3.5 3.5H15M9 6.5h9V15", &["read"]),
    ("Schema", "/ui/schema", "M8 7l-5 5 5 5M16 7l5 5-5 5M13.5 5l-3 14", &["read"]),
    ("Audit", "/ui/audit", "M5 3h10l4 4v14H5zM9 9h3M9 13h6M9 17h6", &["read", "audit"]),
    ("Cluster", "/ui/cluster", "M3 4h18v7H3zM3 13h18v7H3zM7 7.5h1M7 16.5h1", &["read"]),
];

/// What surrounds a page, which depends on whether its user is signed in.
struct Frame {
    class: &'static str,
    header: Html,
    notices: Html,
}

pub(crate) fn signed_in(cx: &Context, page: &Page) -> Response {
    let section = SECTIONS.iter().rfind(|(_, path, ..)| cx.path().starts_with(*path)).map(|(_, path, ..)| *path);
    let is_shown =
        |rights: &[&str]| rights.is_empty() || cx.unavailable.is_some() || rights.iter().any(|right| cx.may(right));
    let navigation = html! {
        a.skip href="#main" { "Skip to content" }
        header.sidebar {
            (brand(&cx.visit.prefix, &cx.url(HOME, &[])))
            a.tenant href=(cx.url("/ui/tenants", &[])) title="Switch tenant" { span.muted { "Tenant " } strong { (cx.tenant) } }
            nav aria-label="Sections" {
                @for (label, path, icon, rights) in SECTIONS {
                    @if is_shown(rights) {
                        a href=(cx.url(path, &[])) aria-current=[(section == Some(path)).then_some("page")] {
                            svg viewBox="0 0 24 24" aria-hidden="true" { path d=(icon) {} }
                            (label)
                            @if path == APPROVALS { (notices::waiting(cx)) }
                        }
                    }
                }
            }
            div.account {
                span #user title=(cx.subject) { (cx.subject) }
                @let label = if cx.service.requires_credentials() { "Sign out" } else { "Switch user" };
                (ui::form(cx, SIGN_OUT, &html! { button.small { (label) } }))
            }
        }
    };
    let frame = Frame { class: "shell", header: navigation, notices: notices::ending(cx) };
    document(&cx.visit.prefix, Some(&cx.visit), page, &frame)
}

pub(crate) fn signed_out(prefix: &Prefix, visit: Option<&Visit>, page: &Page) -> Response {
    let header = html! { header { (brand(prefix, &prefix.before(HOME))) } };
    document(prefix, visit, page, &Frame { class: "entry", header, notices: Html::default() })
}

pub(crate) fn respond(status: StatusCode, content: Html) -> Response {
    (status, [(CONTENT_TYPE, "text/html; charset=utf-8")], content.into_string()).into_response()
}

fn document(prefix: &Prefix, visit: Option<&Visit>, page: &Page, Frame { class, header, notices }: &Frame) -> Response {
    let mut headers = HeaderMap::new();
    let message = visit.and_then(|visit| visit.take_message(&mut headers));
    let content = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (page.title) " · Portcullis" }
                link rel="icon" href=(assets::url(prefix, "icon.svg"));
                link rel="stylesheet" href=(assets::url(prefix, "console.css"));
                script type="module" src=(assets::url(prefix, "console.js")) {}
            }
            body class=(class) data-now=[visit.map(|visit| visit.console.service.wall_time().0)] {
                (header)
                (main(page, message, notices))
                div #connection role="status" {}
                template #unknown { (ui::unknown_outcome()) }
            }
        }
    };
    let mut response = respond(page.status, content);
    response.headers_mut().extend(headers);
    response
}

fn main(page: &Page, message: Option<(Tone, String)>, notices: &Html) -> Html {
    html! {
        main #main tabindex="-1" {
            div.heading {
                div {
                    @if let Some((label, url)) = &page.back { a.back href=(url) { (label) } }
                    h1 { (page.title) }
                    @if !page.lead.is_empty() { p.muted { (page.lead) } }
                }
                @if !ui::is_empty(&page.actions) { div.row { (page.actions) } }
            }
            noscript { (ui::notice(Tone::Warn, &html! { "Confirmations and live updates need JavaScript." })) }
            @if let Some((tone, text)) = message {
                div #message class={ "notice " (tone.class()) } role="status" { (ui::prose(&text)) }
            }
            (notices)
            (page.body)
        }
    }
}

fn brand(prefix: &Prefix, url: &str) -> Html {
    html! { a.brand href=(url) { img src=(assets::url(prefix, "icon.svg")) alt="" width="28" height="28"; span { "Portcullis" } } }
}
