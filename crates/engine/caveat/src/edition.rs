//! Editions of the schema and caveat languages.

/// The languages as a cluster version defines them: which syntax is accepted, and how problems are worded.
///
/// The state machine compiles text in the edition of the log entry that carries it, so that all builds accept and refuse the same
/// entries. New syntax must therefore be conditional on the edition. Text that is already stored is compiled in
/// [`Edition::LATEST`], so an edition must accept all that earlier editions accept. A program is evaluated by the rules of the
/// edition that it was compiled in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Edition {
    version: u32,
    is_openfga: bool,
}

impl Edition {
    /// The edition of cluster version 8 and all earlier versions. Its diagnostics are part of the replicated state.
    pub const V8: Self = Self::of(8);
    /// The edition of cluster version 9. It adds optional values, `type`, named time zones and `use grants`, and corrects
    /// patterns, conversions and the ordering of NaN.
    pub const V9: Self = Self::of(9);
    /// The edition of cluster version 10. It adds `ipaddress` and `use openfga`.
    pub const V10: Self = Self::of(10);
    /// The edition of cluster version 11. A timestamp keeps its offset, IPv4-mapped addresses and ranges are IPv4, and OpenFGA's
    /// addresses may have a zone.
    pub const V11: Self = Self::of(11);
    /// Everything that this build supports.
    pub const LATEST: Self = Self::of(u32::MAX);

    pub const fn of(cluster_version: u32) -> Self {
        Self { version: if cluster_version < 8 { 8 } else { cluster_version }, is_openfga: false }
    }

    /// Returns the same edition, with or without OpenFGA's conversions: times and durations have only CEL's forms, and an
    /// IPv6 address may have a zone.
    #[must_use]
    pub const fn with_openfga(self, is_openfga: bool) -> Self {
        Self { is_openfga, ..self }
    }

    pub(crate) const fn is_openfga(self) -> bool {
        self.is_openfga
    }

    /// Returns whether times and durations may have any form that a flag takes.
    pub(crate) fn has_flag_forms(self) -> bool {
        self > Self::V8 && !self.is_openfga
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ProblemKind, Type, Verdict, compile_in};

    /// Returns whether an expression holds in versions 10 and 11, or `None` where it fails.
    fn verdicts(is_openfga: bool, kind: &Type, value: &str, expression: &str) -> [Option<bool>; 2] {
        let context = format!(r#"{{"v":"{value}"}}"#).parse().unwrap();
        [Edition::V10, Edition::V11].map(|edition| {
            let program = compile_in(edition.with_openfga(is_openfga), &[("v".to_owned(), kind.clone())], expression);
            let verdict = program.ok()?.evaluate(&context, &context).ok()?;
            Some(verdict == Verdict::Holds)
        })
    }

    #[test]
    fn offsets_and_mapped_ranges_count_from_version_11_on() {
        for (kind, value, expression) in [
            (Type::Timestamp, "2024-12-25T22:00:00-05:00", "string(v).startsWith('2024-12-25')"),
            (Type::String, "2024-12-25T22:00:00-05:00", "string(timestamp(v)) == v"),
            (Type::IpAddress, "10.0.0.1", "v.in_cidr('::ffff:10.0.0.0/104')"),
            (Type::String, "::ffff:0.0.0.0/96", "ipaddress('10.0.0.1').in_cidr(v)"),
        ] {
            for is_openfga in [false, true] {
                assert_eq!(verdicts(is_openfga, &kind, value, expression), [Some(false), Some(true)], "{expression}");
            }
        }
        let mapped = |is_openfga| verdicts(is_openfga, &Type::IpAddress, "::ffff:10.0.0.1", "v.in_cidr('10.0.0.0/8')");
        assert_eq!((mapped(false), mapped(true)), ([Some(false), Some(true)], [Some(true); 2]));
    }

    #[test]
    fn openfga_takes_zones_from_version_11_on() {
        for (value, expression, expected) in [
            ("fe80::1%eth0", "v.in_cidr('fe80::/10') || v.in_cidr('::/0')", Some(false)),
            ("FE80:0::1%eth0", "v == ipaddress('fe80::1%eth0')", Some(true)),
            ("fe80::1%eth0", "v == ipaddress('fe80::1') || v == ipaddress('fe80::1%eth1')", Some(false)),
            ("::ffff:10.0.0.1%eth0", "v.in_cidr('10.0.0.0/8')", Some(true)),
            ("fe80::1%", "v == v", None),
            ("10.0.0.1%eth0", "v == v", None),
            ("fe80::1", "v.in_cidr('fe80::%eth0/10')", None),
        ] {
            assert_eq!(verdicts(true, &Type::IpAddress, value, expression), [None, expected], "{value} {expression}");
            assert_eq!(verdicts(false, &Type::IpAddress, value, expression), [None; 2], "{value} {expression}");
        }
    }

    #[test]
    fn a_constant_that_only_version_11_rejects_still_compiles() {
        let expression = "v.in_cidr(string(ipaddress('::ffff:10.0.0.0')) + '/104')";
        assert_eq!(verdicts(false, &Type::IpAddress, "::ffff:10.0.0.1", expression), [Some(true); 2]);
    }

    /// In tests the table of functions has `sizeSince10`, which cluster version 10 adds.
    #[test]
    fn a_later_function_is_unknown_to_earlier_editions() {
        let parameters = [("text".to_owned(), Type::String)];
        let compile = |version, expression| compile_in(Edition::of(version), &parameters, expression);
        assert!(compile(10, "sizeSince10(text) > 0").is_ok());
        for version in [1, 8, 9] {
            let problems = compile(version, "sizeSince10(text) > 0").unwrap_err();
            assert!(matches!(problems[0].kind, ProblemKind::UnknownFunction { .. }), "{problems:?}");
        }
        let suggestion = |version| match compile(version, "sizeSince1(text) > 0").unwrap_err().remove(0).kind {
            ProblemKind::UnknownFunction { similar, .. } => similar,
            other => panic!("{other:?}"),
        };
        assert_eq!((suggestion(8), suggestion(10).as_deref()), (None, Some("sizeSince10")));
    }
}
