//! Editions of the schema and caveat languages.

use core::net::IpAddr;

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
    /// Everything that this build supports.
    pub const LATEST: Self = Self::of(u32::MAX);

    pub const fn of(cluster_version: u32) -> Self {
        Self { version: if cluster_version < 8 { 8 } else { cluster_version }, is_openfga: false }
    }

    /// Returns the same edition, with or without OpenFGA's conversions: times and durations have only CEL's forms, and an
    /// IPv4-mapped address is its IPv4 address.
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

    pub(crate) fn address(self, text: &str) -> Option<IpAddr> {
        text.parse().ok().map(|address: IpAddr| if self.is_openfga { address.to_canonical() } else { address })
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
