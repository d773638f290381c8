//! Sums up a denial: what stands in the way, and which relationships and grants were sought and not found.

use maud::{Html, html};
use portcullis_model::RoleId;
use portcullis_service::{Explained, Statement, Truth};
use portcullis_wire::v1;

use super::steps::NestedStep;
use crate::pages::access::{name_link, record_link};
use crate::{Context, ui};

/// The number of roles that are named.
const ROLES_SHOWN: usize = 10;

pub(super) fn card(cx: &Context, item: &v1::CheckItem, steps: &[NestedStep<'_>], explained: &Explained) -> Html {
    let roles = explained.roles.as_slice();
    let mut findings = Findings { cx, item, roles, lines: Vec::new() };
    findings.visit(steps, &item.resource);
    let body = html! {
        @if !findings.lines.is_empty() { ul.changes { @for line in &findings.lines { li { (line) } } } }
        @else if roles.is_empty() { p { "No role includes this permission, and no relation leads to it from this resource." } }
        @else { p { "No relation or grant leads to this permission from this resource." } }
        @if has_no_parent(explained) { p.muted { (name_link(cx, &item.resource)) " has no parent from which it inherits access." } }
    };
    ui::card("What is missing", &body)
}

/// Returns whether neither the search for grants nor an arrow led away from the resource.
fn has_no_parent(explained: &Explained) -> bool {
    let statements = || explained.steps.iter().map(|step| &step.statement);
    !explained.response.truncated
        && statements().any(|one| matches!(one, Statement::Scopes(scopes) if scopes.len() == 1))
        && !statements().any(|one| matches!(one, Statement::Arrow { .. } | Statement::ArrowTooWide { .. }))
}

struct Findings<'a> {
    cx: &'a Context,
    item: &'a v1::CheckItem,
    /// The roles that include the permission.
    roles: &'a [RoleId],
    lines: Vec<Html>,
}

impl Findings<'_> {
    /// Visits the steps that belong to a userset or an object.
    fn visit(&mut self, steps: &[NestedStep<'_>], parent: &str) {
        let cx = self.cx;
        let subject = ui::id(&self.item.subject);
        let is_related = steps.iter().any(|step| matches!(step.statement, Statement::Has { .. }));
        for step in steps {
            match step.statement {
                Statement::Lock { target, truth, .. } => {
                    let verb = if *truth == Truth::Holds { "denies" } else { "may deny" };
                    self.add(html! { "A lock on " (name_link(cx, target)) " " (verb) " the access." });
                }
                Statement::Deactivated { .. } => self.add(html! { (subject) " is deactivated." }),
                Statement::Has { userset, subject: holder, qualifier } => self.add(unmet(userset, holder, qualifier)),
                Statement::Arrow { from, to, qualifier } if !qualifier.is_empty() && holds(&step.below) => {
                    self.add(unmet(from, to, qualifier));
                }
                Statement::NoSubjects | Statement::NotAmong(_) if !is_related => {
                    self.add(html! { "A relationship: " (subject) " is not in " (name_link(cx, parent)) "." });
                }
                Statement::NotGranted { permission, .. } => {
                    let object = parent.split('#').next().unwrap_or(parent);
                    self.add(html! { "A grant of a role with " (ui::id(&permission.to_string())) " on " (name_link(cx, object)) " or above it." });
                }
                Statement::Scopes(scopes) if !self.roles.is_empty() => self.add(self.grant(scopes)),
                Statement::Excluding => self.exclusions(&step.below),
                Statement::Member { userset, truth: Truth::Fails } => self.visit(&step.below, userset),
                Statement::Granted(Truth::Fails) | Statement::Arrow { .. } => self.visit(&step.below, parent),
                _ => {}
            }
        }
    }

    fn exclusions(&mut self, steps: &[NestedStep<'_>]) {
        for step in steps {
            match step.statement {
                Statement::Member { userset, truth: Truth::Holds } => {
                    self.add(html! { (ui::id(&self.item.subject)) " is excluded, because it is in " (name_link(self.cx, userset)) "." });
                }
                Statement::Arrow { .. } => self.exclusions(&step.below),
                _ => {}
            }
        }
    }

    fn grant(&self, scopes: &[String]) -> Html {
        html! {
            "An active grant of "
            @for (index, role) in self.roles.iter().take(ROLES_SHOWN).enumerate() {
                @if index > 0 { " or " }
                (record_link(self.cx, "role", role.as_str()))
            }
            @if self.roles.len() > ROLES_SHOWN { " or another role with the permission" }
            " on "
            @for (index, scope) in scopes.iter().enumerate() { @if index > 0 { " or " } (name_link(self.cx, scope)) }
            ", to " (ui::id(&self.item.subject)) " or one of its groups."
        }
    }

    fn add(&mut self, line: Html) {
        let text = line.clone().into_string();
        if self.lines.iter().all(|known| known.clone().into_string() != text) {
            self.lines.push(line);
        }
    }
}

fn holds(steps: &[NestedStep<'_>]) -> bool {
    steps.iter().any(|step| matches!(step.statement, Statement::Member { truth: Truth::Holds, .. }))
}

/// Describes a relationship that would lead to the subject, if it applied.
fn unmet(userset: &str, subject: &str, qualifier: &str) -> Html {
    let relationship = ui::id(&format!("{userset}@{subject}{qualifier}"));
    html! { "A condition: " (relationship) " exists, and applies only while its caveat holds and it has not expired." }
}
