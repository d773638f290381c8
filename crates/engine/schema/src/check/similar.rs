//! Spelling suggestions.

/// The maximum number of candidates to compare. Later ones are ignored.
const CANDIDATES_MAX: usize = 1_000;

/// Returns the candidate with the smallest edit distance, if it is close enough.
pub(super) fn to<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<String> {
    let max = (name.len() / 3).min(2);
    let candidates = candidates.take(CANDIDATES_MAX);
    let near = candidates.filter(|candidate| candidate.len().abs_diff(name.len()) <= max);
    let (changes, best) = near.map(|candidate| (changes(name, candidate), candidate)).min()?;
    (changes <= max).then(|| best.to_owned())
}

/// Returns the edit distance in bytes. Old cluster versions replicate suggestions, so the measure must not change.
fn changes(from: &str, to: &str) -> usize {
    strsim::generic_levenshtein(&from.as_bytes().to_vec(), &to.as_bytes().to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_names_are_suggested() {
        let names = ["viewer", "owner", "user"];
        assert_eq!(to("veiwer", names.into_iter()), Some("viewer".to_owned()));
        assert_eq!(to("usr", names.into_iter()), Some("user".to_owned()));
        assert_eq!(to("document", names.into_iter()), None);
    }
}
