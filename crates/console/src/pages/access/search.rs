//! Everything about one name, as a subject and as a resource.

use maud::html;
use portcullis_model::Subject;
use portcullis_service::{Code, Error};

use super::{GRANTS, locks, offboard, related, search_field};
use crate::{Context, Outcome, Page, ui};

pub(super) async fn show(cx: &Context, name: &str) -> Outcome {
    let subject: Subject = match name.parse() {
        Ok(subject) => subject,
        Err(problem) => {
            let problem = ui::problem(&Error::without_reason(Code::InvalidArgument, format!("{problem}")));
            let page = Page::new("Access", html! { div.stack { (search_field(cx, name)) (problem) } });
            return Ok(page.status(axum::http::StatusCode::BAD_REQUEST).back("Grants", cx.url(GRANTS, &[])).into());
        }
    };
    let is_object = matches!(subject, Subject::Object(_));
    let locks = locks::on(cx, name).await?;
    let deactivation = if is_object { offboard::deactivation(cx, name).await? } else { None };
    let body = html! {
        div.stack {
            (search_field(cx, name))
            @for lock in &locks { (locks::notice(cx, lock)) }
            @if let Some(deactivation) = &deactivation { (offboard::notice(cx, deactivation)) }
            (related::sections(cx, &subject, true).await?)
        }
    };
    let actions = html! {
        a.button href=(cx.url("/ui/audit", &[("subject", name)])) { "History" }
        @if cx.may("grant") { a.button href=(cx.url("/ui/access/grant/new", &[("subject", name)])) { "Grant a role" } }
        @if cx.may("revoke") && !matches!(subject, Subject::Wildcard(_)) {
            a.button href=(cx.url("/ui/access/lock", &[("target", name)])) { "Lock" }
        }
        @if cx.may("revoke") && cx.may("write") && is_object {
            a.button href=(cx.url("/ui/access/offboard", &[("subject", name)])) { "Offboard" }
        }
    };
    Ok(Page::new(name, body).back("Access", cx.url(GRANTS, &[])).actions(actions).into())
}
