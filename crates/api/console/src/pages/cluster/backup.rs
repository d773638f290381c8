//! The status of scheduled backups.

use maud::{Html, html};
use portcullis_wire::v1;

use super::nodes::bytes;
use crate::ui::{self, Tone};
use crate::{Context, Outcome, Page};

pub(super) async fn show(cx: &Context) -> Outcome {
    let status = cx.service.get_backup_status(cx.request(v1::GetBackupStatusRequest {})).await?;
    let described = html! {
        (describe(&status))
        @if cx.service.is_sharded() {
            p.muted { "These figures cover only the root. " code { "portcullis backup status" } " covers every shard." }
        }
    };
    let body = html! { div #backup { (ui::card("Backups", &described)) } };
    Ok(Page::new("Last backup", body).back("Cluster", cx.url(super::PATH, &[])).into())
}

fn describe(status: &v1::GetBackupStatusResponse) -> Html {
    if status.location.is_empty() {
        return html! { p.muted { "No backups are scheduled on this node. Set " code { "backup-to" } " on every node to schedule them." } };
    }
    let newest = html! {
        @if let Some(newest) = &status.newest {
            (ui::time(newest.created_at.as_ref())) ", revision " (newest.revision) ", " (bytes(newest.size_bytes))
        } @else { "None" }
    };
    let facts = ui::facts(&[
        ("Last backup", newest),
        ("Schedule", html! { "Every " (ui::duration(status.interval.as_ref())) }),
        ("Kept", html! { (status.backups) " of " (status.keep) }),
        ("Location", ui::id(&status.location)),
        (
            "Changes archived",
            html! { @if status.archive_lag.is_some() { "Up to revision " (status.archived_revision) } },
        ),
    ]);
    html! { @for problem in &status.problems { (ui::notice(Tone::Warn, &ui::prose(problem))) } (facts) }
}
