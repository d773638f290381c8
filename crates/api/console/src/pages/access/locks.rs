//! Lists, creates and deletes locks.

use maud::{Html, html};
use portcullis_model::Subject;
use portcullis_service::{Error, error};
use portcullis_wire::{self as wire, v1};
use tokio::time::Instant;
use v1::create_lock_request::Until;

use super::{LOCKS, about, confirmation, coverage, listing, name_link, needs, reason_field, related, took, written};
use crate::ui::{self, Tone};
use crate::warnings::{self, Change};
use crate::{Context, Outcome, Page};

pub(super) async fn list(cx: &Context) -> Outcome {
    let found = read(cx, ui::PAGE_SIZE, cx.param("page")).await?;
    let rows = html! {
        @for lock in &found.locks {
            tr {
                td { (name_link(cx, &lock.target)) }
                td { (lock.reason) }
                td { (ui::actor(lock.locked_by.as_ref())) }
                td { (ui::time(lock.locked_at.as_ref())) }
                td { (end(lock)) }
                td { (unlock(cx, lock)) }
            }
        }
    };
    let body = html! {
        @if found.locks.is_empty() { (ui::empty("No locks", "A lock denies all access by a subject, or to a resource, and deletes nothing.")) }
        @else { (ui::card("", &ui::table("Locks", &["Target", "Reason", "Locked by", "Since", "Until", ""], &rows))) }
        (ui::pager(cx, "page", &found.next_page_token))
    };
    let actions =
        html! { @if cx.may("revoke") { a.button.primary href=(cx.url("/ui/access/lock", &[])) { "New lock" } } };
    Ok(listing(cx, &body).actions(actions).into())
}

async fn read(cx: &Context, page_size: u32, page_token: &str) -> Result<v1::ListLocksResponse, Error> {
    Box::pin(cx.service.list_locks(cx.request(v1::ListLocksRequest {
        tenant: cx.tenant.clone(),
        page_size,
        page_token: page_token.to_owned(),
        consistency: None,
    })))
    .await
}

/// Returns the locks that name `target`, one of its usersets, or one of the groups and ancestors in `covering`.
pub(super) async fn on(cx: &Context, target: &str, covering: &[String]) -> Result<Vec<v1::Lock>, Error> {
    let (mut locks, mut token) = (Vec::new(), String::new());
    loop {
        let page = read(cx, 0, &token).await?;
        locks.extend(page.locks.into_iter().filter(|lock| {
            lock.target == target || lock.target.split('#').next() == Some(target) || covering.contains(&lock.target)
        }));
        token = page.next_page_token;
        if token.is_empty() {
            return Ok(locks);
        }
    }
}

pub(super) fn notice(cx: &Context, lock: &v1::Lock) -> Html {
    let text = html! {
        div.spread {
            div {
                strong { (lock.target) " is locked" }
                @if lock.end.is_some() { " until " (ui::time(lock.end.as_ref())) }
                " by " (ui::actor(lock.locked_by.as_ref())) ". "
                @if !lock.reason.is_empty() { "Reason: " (lock.reason) }
            }
            (unlock(cx, lock))
        }
    };
    ui::notice(Tone::Warn, &text)
}

fn end(lock: &v1::Lock) -> Html {
    html! { @if lock.end.is_some() { (ui::time(lock.end.as_ref())) } @else { "It is removed" } }
}

fn unlock(cx: &Context, lock: &v1::Lock) -> Html {
    let question = format!("Remove the lock on {}? The access that only this lock denies applies again.", lock.target);
    let fields = html! { (ui::hidden("id", &lock.id)) (reason_field()) };
    html! { @if cx.may("grant") { (ui::confirm(cx, "/ui/access/unlock", "Unlock", &question, &fields, Tone::Warn)) } }
}

pub(super) async fn preview(cx: &Context) -> Outcome {
    let target = cx.param("target");
    let choice = html! {
        (ui::field("Subject or resource to lock", "target", target).placeholder("user:eve or folder:q3").required())
        button { "Preview" }
    };
    let subject = match wire::optional::<Subject>("target", target) {
        Ok(Some(Subject::Wildcard(_))) => {
            Err(error::invalid("target", "a wildcard cannot be locked: name one subject or group"))
        }
        parsed => parsed.map_err(error::field),
    };
    let fields = html! {
        (ui::hidden("target", target))
        (ui::field("Duration", "duration", "").placeholder("2h").hint("Empty means until the lock is removed."))
    };
    let body = html! {
        div.stack {
            (ui::search(cx, "/ui/access/lock", &choice))
            @match subject {
                Ok(None) => {},
                Ok(Some(subject)) => {
                    (ui::notice(Tone::Warn, &effect(&subject)))
                    (warnings::notices(&warnings::preview(cx, None, Change::Lock(target)).await))
                    (coverage::near_misses(cx, target, false).await)
                    (related::cards(cx, &subject, false).await?.unwrap_or_else(related::nothing))
                    @if cx.may("revoke") { (confirmation(cx, "/ui/access/lock", &fields, "Lock", &about(cx, target))) }
                    @else { (needs("revoke")) }
                },
                Err(error) => { (ui::problem(&error)) },
            }
        }
    };
    let page = Page::new("New lock", body).lead("A lock overrides all grants and relationships, and deletes nothing.");
    Ok(page.back("Locks", cx.url(LOCKS, &[])).into())
}

/// Says what a lock denies. A search for a group finds its object, and a lock on that does not lock its members out.
fn effect(target: &Subject) -> Html {
    let name = target.to_string();
    html! {
        @if matches!(target, Subject::Userset { .. }) {
            "Every check by a direct or nested member of " (ui::id(&name)) " is denied. "
        } @else {
            "Every check by " (ui::id(&name)) ", on it and on its descendants is denied. "
            @if !name.starts_with("user:") {
                "If it is a group, its members keep their access, also what the group gives them: to lock them out, lock " (ui::id(&format!("{name}#member"))) ". "
            }
        }
        "The grants and relationships below stay stored."
    }
}

pub(super) async fn create(cx: &Context) -> Outcome {
    let target = cx.required("target")?;
    let message = v1::CreateLockRequest {
        tenant: cx.tenant.clone(),
        id: String::new(),
        target: target.to_owned(),
        until: cx.duration("duration")?.map(Until::Duration),
        options: Some(cx.options()),
    };
    let began = Instant::now();
    let created = cx.service.create_lock(cx.request(message)).await?;
    let reply = written(about(cx, target), &format!("Locked {target} in {}.", took(began)), created.position.as_ref());
    let reply = warnings::add_to(reply, &created.warnings);
    Ok(coverage::add_to(reply, coverage::read(cx, target, false).await))
}

pub(super) async fn delete(cx: &Context) -> Outcome {
    let message = v1::DeleteLockRequest {
        tenant: cx.tenant.clone(),
        id: cx.required("id")?.to_owned(),
        options: Some(cx.options()),
    };
    let deleted = cx.service.delete_lock(cx.request(message)).await?;
    Ok(written(cx.url(LOCKS, &[]), "Removed the lock.", deleted.position.as_ref()))
}
