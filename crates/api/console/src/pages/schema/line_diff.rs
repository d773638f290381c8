//! Compares two texts line by line.

use maud::{Html, html};

/// The number of unchanged lines shown around a change.
const CONTEXT: usize = 2;
/// The maximum size of the comparison table. Beyond it, the differing block is shown as replaced.
const CELLS_MAX: usize = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Edit {
    Kept,
    Removed,
    Added,
}

pub(super) fn draw(old: &str, new: &str) -> Html {
    let edits = compare(&old.lines().collect::<Vec<_>>(), &new.lines().collect::<Vec<_>>());
    let is_shown = |index: usize| {
        edits[index.saturating_sub(CONTEXT)..edits.len().min(index + CONTEXT + 1)]
            .iter()
            .any(|(edit, _)| *edit != Edit::Kept)
    };
    html! {
        div.diff {
            @for (index, (edit, line)) in edits.iter().enumerate() {
                @match edit {
                    Edit::Removed => del { span.sr-only { "Removed: " } (line) },
                    Edit::Added => ins { span.sr-only { "Added: " } (line) },
                    Edit::Kept if is_shown(index) => div { (line) },
                    Edit::Kept => { @if index == 0 || is_shown(index - 1) { div.muted { "⋯" } } },
                }
            }
        }
    }
}

fn compare<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<(Edit, &'a str)> {
    let prefix = old.iter().zip(new).take_while(|(one, other)| one == other).count();
    let suffix =
        old[prefix..].iter().rev().zip(new[prefix..].iter().rev()).take_while(|(one, other)| one == other).count();
    let removed = &old[prefix..old.len() - suffix];
    let added = &new[prefix..new.len() - suffix];
    let all = |edit: Edit, lines: &[&'a str]| lines.iter().map(|line| (edit, *line)).collect::<Vec<_>>();
    let middle = if removed.len().saturating_mul(added.len()) > CELLS_MAX {
        [all(Edit::Removed, removed), all(Edit::Added, added)].concat()
    } else {
        shortest(removed, added)
    };
    [all(Edit::Kept, &old[..prefix]), middle, all(Edit::Kept, &old[old.len() - suffix..])].concat()
}

/// Returns the edits that keep a longest common subsequence.
fn shortest<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<(Edit, &'a str)> {
    let width = new.len() + 1;
    let mut common = vec![0_u32; (old.len() + 1) * width];
    for (row, line) in old.iter().enumerate().rev() {
        for (column, other) in new.iter().enumerate().rev() {
            let cell = row * width + column;
            common[cell] =
                if line == other { common[cell + width + 1] + 1 } else { common[cell + 1].max(common[cell + width]) };
        }
    }
    let mut row = 0;
    let mut column = 0;
    let mut edits = Vec::new();
    loop {
        let cell = row * width + column;
        let (edit, line) = match (old.get(row), new.get(column)) {
            (Some(line), Some(other)) if line == other => (Edit::Kept, line),
            (Some(line), other) if other.is_none() || common[cell + width] >= common[cell + 1] => (Edit::Removed, line),
            (_, Some(line)) => (Edit::Added, line),
            (_, None) => return edits,
        };
        edits.push((edit, *line));
        row += usize::from(edit != Edit::Added);
        column += usize::from(edit != Edit::Removed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_lines_are_kept() {
        for (old, new, expected) in
            [("a b c d e", "a c x d y", "a -b c +x d -e +y"), ("", "a", "+a"), ("a a", "a", "a -a"), ("a", "a", "a")]
        {
            let edits =
                compare(&old.split_whitespace().collect::<Vec<_>>(), &new.split_whitespace().collect::<Vec<_>>());
            let edits = edits.iter().map(|(edit, line)| format!("{}{line}", ["", "-", "+"][*edit as usize]));
            assert_eq!(edits.collect::<Vec<_>>().join(" "), expected);
        }
    }
}
