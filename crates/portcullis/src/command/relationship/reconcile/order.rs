//! Divides changes into commits, so that no state on the way allows what neither end allows.
//!
//! Changes that only narrow access come first, and those that only widen it last. Between them, a check sees at most what the old
//! state allows until its remaining changes are written, and at most what the new one allows afterwards. Those changes must
//! therefore share a commit: they are grouped by subject or by resource, whichever keeps the groups independent.
//!
//! Exclusions are grouped too if they can be, and shrinking groups are written first. The number of relationships then never exceeds
//! that of both ends, so a quota that fits the result refuses nothing.

use std::collections::BTreeMap;

use portcullis_model::{Qualifier, Relationship, Tuple};

use super::influence::{Influence, Links, Sign};
use super::{Action, Change};

/// The size of a commit, or its limit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    pub(super) changes: usize,
    pub(super) bytes: usize,
}

/// No safe order was found.
#[derive(Debug, thiserror::Error)]
#[error(
    "{count} changes, such as `{example}`, can both give and take access, depend on each other and do not fit in one commit: \
     reconcile nested groups, parents and members in separate runs, with narrower filters"
)]
pub(super) struct Entangled {
    count: usize,
    example: Box<Relationship>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Takes back access that a relationship gives. No quota refuses it.
    Revoke,
    Exclude,
    Grouped,
    Readmit,
    Give,
}

/// Which exclusions are grouped with the changes that both give and take.
#[derive(Clone, Copy)]
enum Exclusions {
    All,
    Personal,
    None,
}

impl Size {
    pub(super) fn of(changes: &[Change]) -> Self {
        Self { changes: changes.len(), bytes: changes.iter().map(|change| change.tuple.to_string().len()).sum() }
    }

    pub(super) fn fits(self, max: Self) -> bool {
        self.changes <= max.changes && self.bytes <= max.bytes
    }
}

/// Returns the commits in order. `links` must include the changed relationships.
pub(super) fn commits(changes: &[Change], links: &Links, max: Size) -> Result<Vec<Vec<Change>>, Entangled> {
    let influence = Influence::new(links, changes.iter().map(|change| &change.tuple.relationship.resource));
    let best = |changes: &[Change]| {
        let plan = |exclusions| plan(changes, links, &influence, exclusions, max);
        plan(Exclusions::All).or_else(|_| plan(Exclusions::Personal)).or_else(|_| plan(Exclusions::None))
    };
    // As a last resort, a relationship that gets another caveat is absent in between.
    best(changes).or_else(|_| best(&changes.iter().flat_map(|change| split(change, &influence)).collect::<Vec<_>>()))
}

fn plan(
    changes: &[Change],
    links: &Links,
    influence: &Influence<'_>,
    exclusions: Exclusions,
    max: Size,
) -> Result<Vec<Vec<Change>>, Entangled> {
    let phase = |change: &Change| {
        let relationship = &change.tuple.relationship;
        let is_grouped = match exclusions {
            Exclusions::All => true,
            Exclusions::Personal => links.is_personal(relationship),
            Exclusions::None => false,
        };
        match influence.sign(relationship).zip(holds_more(change)) {
            Some((Sign::Gives, false)) => Phase::Revoke,
            Some((Sign::Gives, true)) => Phase::Give,
            Some((Sign::Takes, true)) if !is_grouped => Phase::Exclude,
            Some((Sign::Takes, false)) if !is_grouped => Phase::Readmit,
            Some((Sign::Takes, _)) | None => Phase::Grouped,
        }
    };
    let phases: Vec<Phase> = changes.iter().map(phase).collect();
    let of = |wanted| changes.iter().zip(&phases).filter(move |(_, phase)| **phase == wanted).map(|(one, _)| one);
    let singly = |wanted| of(wanted).map(|change| vec![change.clone()]);

    let grouped: Vec<&Change> = of(Phase::Grouped).collect();
    let all = |test: &dyn Fn(&Relationship) -> bool| grouped.iter().all(|change| test(&change.tuple.relationship));
    let by = |key: fn(&Relationship) -> String| {
        let mut groups: BTreeMap<String, Vec<Change>> = BTreeMap::new();
        for change in &grouped {
            groups.entry(key(&change.tuple.relationship)).or_default().push((*change).clone());
        }
        let fit = groups.values().all(|group| Size::of(group).fits(max));
        fit.then(|| groups.into_values().collect::<Vec<_>>())
    };
    let groups = all(&|one| links.is_personal(one)).then(|| by(|one| one.subject.to_string())).flatten();
    let groups = groups.or_else(|| all(&|one| influence.is_local(one)).then(|| by(|one| one.resource.to_string()))?);
    let Some(mut groups) = groups.or_else(|| by(|_| String::new())) else {
        return Err(Entangled { count: grouped.len(), example: Box::new(grouped[0].tuple.relationship.clone()) });
    };
    groups.sort_by_cached_key(|group| group.iter().map(growth).sum::<isize>());

    // A commit is refused as a whole, so revocations share none with changes that a quota may refuse.
    let mut commits = pack(singly(Phase::Revoke), max);
    let rest = singly(Phase::Exclude).chain(groups).chain(singly(Phase::Readmit));
    commits.extend(pack(rest, max));
    commits.extend(pack(singly(Phase::Give), max));
    Ok(commits)
}

/// Returns whether the relationship holds more often after the change, or `None` if it holds under other conditions.
pub(super) fn holds_more(Change { action, tuple }: &Change) -> Option<bool> {
    let implies = |one: &Qualifier, other: &Qualifier| {
        (other.caveat.is_none() || one.caveat == other.caveat)
            && other.expires.is_none_or(|other| one.expires.is_some_and(|one| one <= other))
    };
    match action {
        Action::Create => Some(true),
        Action::Delete => Some(false),
        Action::Update(old) if implies(old, &tuple.qualifier) => Some(true),
        Action::Update(old) => implies(&tuple.qualifier, old).then_some(false),
    }
}

fn split(change: &Change, influence: &Influence<'_>) -> Vec<Change> {
    let Tuple { relationship, .. } = &change.tuple;
    if holds_more(change).is_some() || influence.sign(relationship) != Some(Sign::Gives) {
        return vec![change.clone()];
    }
    vec![
        Change { action: Action::Delete, tuple: relationship.clone().into() },
        Change { action: Action::Create, tuple: change.tuple.clone() },
    ]
}

fn growth(change: &Change) -> isize {
    match change.action {
        Action::Create => 1,
        Action::Update(_) => 0,
        Action::Delete => -1,
    }
}

/// Fills commits with whole groups.
fn pack(groups: impl Iterator<Item = Vec<Change>>, max: Size) -> Vec<Vec<Change>> {
    let mut commits: Vec<Vec<Change>> = Vec::new();
    let mut used = Size::default();
    for group in groups {
        let size = Size::of(&group);
        used = Size { changes: used.changes + size.changes, bytes: used.bytes + size.bytes };
        if used.fits(max)
            && let Some(last) = commits.last_mut()
        {
            last.extend(group);
        } else {
            commits.push(group);
            used = size;
        }
    }
    commits
}

#[cfg(test)]
mod tests;
