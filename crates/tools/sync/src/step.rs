//! Decides what a writer of relationships writes next, or why it holds the rest. [`crate::order`] explains the order.

use portcullis_machine::Impact;
use portcullis_machine::command::Update;

use crate::order::{Limit, by_subject};

const TOO_LARGE: &str = "the changes that may both give and take access do not fit in one write: undo some of them, \
    or run `portcullis sync repair --allow-split`";

/// How one key of the table differs from the tenant.
pub(crate) struct Change {
    /// The key, as messages show it.
    pub(crate) key: String,
    /// The update that is still to be tried.
    pub(crate) update: Option<Update>,
    /// What the tenant lacks; `None` once it is written.
    pub(crate) impact: Impact,
    /// Whether it affects only the checks of its own subject.
    pub(crate) is_personal: bool,
    pub(crate) refusal: Option<String>,
}

/// What the snapshot had beyond a batch, apart from entries that are known only to give access.
#[derive(Clone, Copy, Debug, serde::Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Unread {
    Anything,
    Middle,
    /// New rows of relations that only gave access when they were last classified.
    Insertions,
}

/// What a batch may do.
#[derive(Clone, Copy)]
pub(crate) struct Situation {
    pub(crate) unread: Option<Unread>,
    pub(crate) needs_repair: bool,
    /// Whether an operator has allowed the middle step to be split anyhow.
    pub(crate) may_split: bool,
    /// The limits of a write of all changes, or `None` after the first step.
    pub(crate) all_at_once: Option<Limit>,
    /// The limits of a write of the middle step.
    pub(crate) middle: Limit,
}

/// A part of the safe order. The numbers are positions of changes.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// One write of everything. Its refusal blames no change.
    All(Vec<usize>),
    /// Changes that only take access, in any order.
    Takes(Vec<usize>),
    /// Writes that must each stay whole, because they may both give and take access.
    Middle(Vec<Vec<usize>>),
    /// Changes that only give access, in any order.
    Gives(Vec<usize>),
}

pub(crate) enum Next {
    Write(Step),
    /// A change that may take access cannot be written, so whatever may give access waits.
    Hold(String),
    Done,
}

/// Returns every step, for a writer that has all of its updates and stops at the first refusal. They are one write if they fit in
/// `all_at_once`. A middle step with several writes is not safe, so the writer must refuse it or warn.
pub fn steps(updates: &[Update], impacts: &[Impact], all_at_once: Option<Limit>, middle: Limit) -> Vec<Step> {
    let change = |(update, impact): (&Update, &Impact)| Change {
        key: String::new(),
        update: Some(update.clone()),
        // Such a writer also writes what affects no check.
        impact: if *impact == Impact::None { Impact::Gives } else { *impact },
        is_personal: false,
        refusal: None,
    };
    let mut changes: Vec<Change> = updates.iter().zip(impacts).map(change).collect();
    let mut situation = Situation { unread: None, needs_repair: false, may_split: true, all_at_once, middle };
    let mut steps = Vec::new();
    while let Next::Write(step) = next_step(&changes, &situation) {
        for at in step.positions() {
            changes[at].update = None;
        }
        steps.push(step);
        situation.all_at_once = None;
    }
    steps
}

pub(crate) fn next_step(changes: &[Change], situation: &Situation) -> Next {
    let Situation { unread, needs_repair, may_split, all_at_once, middle } = *situation;
    let is_complete = Unread::is_complete(unread);
    let [takes, both, gives] = [Impact::Takes, Impact::Both, Impact::Gives].map(|impact| pending(changes, impact));
    let split = |limit: Limit, groups: Vec<Vec<usize>>| limit.pack(groups, |at| changes[at].update.as_ref());
    let blocker = changes.iter().filter(|change| change.may_take()).find_map(|Change { key, refusal, .. }| {
        Some(format!("`{key}` may take access, and must be corrected first: {}", refusal.as_ref()?))
    });
    if let Some(limit) = all_at_once.filter(|_| is_complete && !needs_repair && blocker.is_none()) {
        let all = [&takes[..], &both[..], &gives[..]].concat();
        if split(limit, singly(&all)).len() == 1 {
            return Next::Write(Step::All(all));
        }
    }
    if !takes.is_empty() {
        return Next::Write(Step::Takes(takes));
    }
    if needs_repair || unread == Some(Unread::Anything) {
        return Next::Done;
    }
    if let Some(reason) = blocker {
        return Next::Hold(reason);
    }
    let writes = split(middle, singly(&both));
    if !may_split && (writes.len() > 1 || !is_complete) {
        // A check depends on one subject's changes, so different subjects may be written apart.
        let subjects = by_subject(both.iter().filter_map(|at| Some((*at, changes[*at].update.as_ref()?))));
        let is_divisible = is_complete
            && both.iter().all(|at| changes[*at].is_personal)
            && subjects.iter().all(|own| split(middle, singly(own)).len() == 1);
        if !is_divisible {
            return Next::Hold(TOO_LARGE.to_owned());
        }
        return Next::Write(Step::Middle(split(middle, subjects)));
    }
    if !writes.is_empty() {
        return Next::Write(Step::Middle(writes));
    }
    if is_complete && !gives.is_empty() { Next::Write(Step::Gives(gives)) } else { Next::Done }
}

/// Deletions come first, because they make room under a quota.
fn pending(changes: &[Change], impact: Impact) -> Vec<usize> {
    let is_pending = |at: &usize| changes[*at].impact == impact && changes[*at].update.is_some();
    let mut positions: Vec<usize> = (0..changes.len()).filter(is_pending).collect();
    positions.sort_by_key(|at| !matches!(changes[*at].update, Some(Update::Delete(_))));
    positions
}

pub(crate) fn singly(positions: &[usize]) -> Vec<Vec<usize>> {
    positions.iter().map(|at| vec![*at]).collect()
}

impl Step {
    pub fn positions(&self) -> Vec<usize> {
        match self {
            Self::All(positions) | Self::Takes(positions) | Self::Gives(positions) => positions.clone(),
            Self::Middle(writes) => writes.concat(),
        }
    }
}

impl Unread {
    /// Returns whether a batch has every change of its snapshot that may take access.
    pub(crate) fn is_complete(unread: Option<Self>) -> bool {
        matches!(unread, None | Some(Self::Insertions))
    }
}

impl Change {
    pub(crate) fn may_take(&self) -> bool {
        matches!(self.impact, Impact::Takes | Impact::Both)
    }

    /// Returns the queue in which the key's entries stay, if they do.
    pub(crate) fn queue(&self) -> Option<&'static str> {
        if self.may_take() {
            Some("middle")
        } else if self.refusal.is_some() {
            Some("refused")
        } else {
            (self.impact == Impact::Gives).then_some("gives")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THREE: Limit = Limit { updates: 3, bytes: usize::MAX };
    const USUAL: Situation =
        Situation { unread: None, needs_repair: false, may_split: false, all_at_once: Some(THREE), middle: THREE };

    /// Plays a batch in which every write succeeds. A word is an impact's initial and a subject. `W` is `B` for more than its
    /// subject, and `!` marks a row that is refused already.
    fn play(words: &str, mut situation: Situation) -> String {
        let change = |(number, word): (usize, &str)| {
            let key = format!("doc:d{number}#r@user:{}", word[1..].trim_end_matches('!'));
            let refusal = word.ends_with('!').then(|| "invalid".to_owned());
            let impact = match &word[..1] {
                "T" => Impact::Takes,
                "G" => Impact::Gives,
                _ => Impact::Both,
            };
            let update = refusal.is_none().then(|| Update::Touch(key.parse().unwrap()));
            Change { key, update, impact, is_personal: !word.starts_with('W'), refusal }
        };
        let mut changes: Vec<Change> = words.split(' ').enumerate().map(change).collect();
        let mut log = Vec::new();
        loop {
            let writes = match next_step(&changes, &situation) {
                Next::Write(Step::All(write) | Step::Takes(write) | Step::Gives(write)) => vec![write],
                Next::Write(Step::Middle(writes)) => writes,
                Next::Hold(why) if why == TOO_LARGE => return format!("{}too large", log.concat()),
                Next::Hold(_) => return format!("{}held", log.concat()),
                Next::Done => return format!("{}done", log.concat()),
            };
            situation.all_at_once = None;
            for write in writes {
                log.push(format!("{} ", write.iter().map(ToString::to_string).collect::<String>()));
                for at in write {
                    (changes[at].update, changes[at].impact) = (None, Impact::None);
                }
            }
        }
    }

    #[test]
    fn access_is_given_only_after_all_that_may_take_it() {
        let apart = Situation { all_at_once: None, ..USUAL };
        let unread = |unread| Situation { unread: Some(unread), ..USUAL };
        for (words, situation, expected) in [
            ("Ga Bb Tc", USUAL, "210 done"),
            ("Ga Bb Tc", apart, "2 1 0 done"),
            ("Ga Gb Bc Td Te", USUAL, "34 2 01 done"),
            ("Ga Bb Tc", Situation { needs_repair: true, ..USUAL }, "2 done"),
            ("Ga Bb Tc", unread(Unread::Anything), "2 done"),
            ("Ga Bb Tc", unread(Unread::Insertions), "210 done"),
            ("Ga Bb Tc", unread(Unread::Middle), "2 too large"),
            ("Ga Bb Tc", Situation { may_split: true, ..unread(Unread::Middle) }, "2 1 done"),
            ("Ga Bb Tc Td!", USUAL, "2 held"),
            ("Ga Bb Tc Bd!", USUAL, "2 held"),
            ("Ga Bb Tc Gd!", USUAL, "210 done"),
            ("Ba Bb Ba Bb Gc", apart, "02 13 4 done"),
            ("Ba Bb Ba Wc Gc", apart, "too large"),
            ("Ba Ba Ba Ba Tc", apart, "4 too large"),
            ("Ba Bb Ba Wc Gc", Situation { may_split: true, ..apart }, "012 3 4 done"),
        ] {
            assert_eq!(play(words, situation), expected, "{words}");
        }
    }
}
