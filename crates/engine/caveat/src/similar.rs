//! Spelling suggestions.

/// Returns the known name closest to `name`, if any is close enough.
pub(crate) fn similar<'n>(name: &str, known: impl Iterator<Item = &'n str>) -> Option<&'n str> {
    // Names that differ by more than a third are unrelated. Long names are not compared.
    let max = (name.len() / 3).clamp(1, 3);
    let near = known.filter(|other| other.len().abs_diff(name.len()) <= max && name.len() <= 64);
    let counted = near.map(|other| (edit_distance(name, other), other));
    counted.filter(|(count, _)| *count <= max && *count < name.len()).min().map(|(_, other)| other)
}

/// Returns the case-insensitive edit distance in bytes. Old cluster versions replicate suggestions, so the measure must
/// not change.
fn edit_distance(one: &str, two: &str) -> usize {
    strsim::generic_levenshtein(&one.as_bytes().to_ascii_lowercase(), &two.as_bytes().to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_close_names_are_suggested() {
        let known = ["ip", "user_ip", "startsWith", "region"];
        for (name, found) in [
            ("userip", Some("user_ip")),
            ("startswith", Some("startsWith")),
            ("regoin", Some("region")),
            ("xy", None),
            ("", None),
            ("ips", Some("ip")),
        ] {
            assert_eq!(similar(name, known.into_iter()), found, "{name}");
        }
    }
}
