//! Editions of the schema and caveat languages.

/// The languages as a cluster version defines them: which syntax is accepted, and how problems are worded.
///
/// The state machine compiles text in the edition of the log entry that carries it, so that all builds accept and refuse the same
/// entries. New syntax must therefore be conditional on the edition. Text that is already stored is compiled in
/// [`Edition::LATEST`], so an edition must accept all that earlier editions accept. A program is evaluated by the rules of the
/// edition that it was compiled in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Edition(u32);

impl Edition {
    /// The edition of cluster version 8 and all earlier versions. Its diagnostics are part of the replicated state.
    pub const V8: Self = Self(8);
    /// The edition of cluster version 9. It adds optional values, `type`, named time zones and `use grants`, and corrects
    /// patterns, conversions and the ordering of NaN.
    pub const V9: Self = Self(9);
    /// The edition of cluster version 10. It adds `ipaddress` and `use openfga`.
    pub const V10: Self = Self(10);
    /// Everything that this build supports.
    pub const LATEST: Self = Self(u32::MAX);

    pub const fn of(cluster_version: u32) -> Self {
        if cluster_version < Self::V8.0 { Self::V8 } else { Self(cluster_version) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ProblemKind, Type, compile_in};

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
