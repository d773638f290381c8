//! Limits the work of compiling patterns, which their length and memory do not.
//!
//! Ignoring case visits every code point of a class, so the 11 bytes of `(?i)\p{Any}` take milliseconds. The unit of work is
//! one such visit. Each phase is charged before it runs, except for building the automaton, which its memory limit bounds.
//!
//! INVARIANT: the charges decide which log entries are refused, so changing one needs a new cluster version.

use std::collections::BTreeSet;

use regex_syntax::ast::parse::ParserBuilder;
use regex_syntax::ast::{Ast, ClassBracketed, ClassSet, ClassSetItem, ClassUnicode, Flag, Flags};
use regex_syntax::hir::{Class, Hir, HirKind};

use crate::error::PatternProblem;
use crate::limit;

const CODE_POINTS: u64 = 0x11_0000;

const PER_PATTERN: u64 = 50_000;
const PER_SOURCE_BYTE: u64 = 40;
/// Looking up a class such as `\pL`, and sorting its ranges.
const PER_UNICODE_CLASS: u64 = 40_000;
/// Testing one interval of the alphabet against one class.
const PER_INTERVAL: u64 = 8;
const PER_AUTOMATON_BYTE: u64 = 4;

/// The work that may still be spent on compiling patterns. Once a charge has failed, all later ones do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    left: Option<u64>,
}

impl Budget {
    pub(crate) const UNLIMITED: Self = Self { left: None };
    pub(crate) const LIMITED: Self = Self { left: Some(limit::PATTERN_WORK_MAX) };

    /// Charges for parsing a pattern in the engine's syntax.
    pub(super) fn charge_parsing(&mut self, source: &str) -> Result<(), PatternProblem> {
        self.charge(PER_PATTERN + PER_SOURCE_BYTE * source.len() as u64)?;
        if self.left.is_none() {
            return Ok(());
        }
        // The engine rejects such a pattern before it looks at any class.
        let Ok(ast) = ParserBuilder::new().nest_limit(limit::PATTERN_NESTING_MAX).build().parse(source) else {
            return Ok(());
        };
        Classes { source, budget: self, ignores_case: false }.charge(&ast)
    }

    /// Charges for deriving the alphabet of a pattern, and rewriting the pattern in it.
    pub(super) fn charge_alphabet(&mut self, pattern: &Hir) -> Result<(), PatternProblem> {
        if self.left.is_none() {
            return Ok(());
        }
        let mut ranges = BTreeSet::new();
        let sets = count_sets(pattern, &mut ranges);
        self.charge(PER_INTERVAL * sets * (128 + 2 * ranges.len() as u64))
    }

    /// Charges for having built an automaton, or having given up at that size.
    pub(super) fn charge_automaton(&mut self, bytes: usize) -> Result<(), PatternProblem> {
        self.charge(PER_AUTOMATON_BYTE * bytes as u64)
    }

    fn charge(&mut self, work: u64) -> Result<(), PatternProblem> {
        let Some(left) = self.left else { return Ok(()) };
        self.left = Some(left.saturating_sub(work));
        if work < left { Ok(()) } else { Err(PatternProblem::TooCostly) }
    }
}

/// Charges for the classes of a pattern. The parser limits the depth of the recursion.
struct Classes<'a> {
    source: &'a str,
    budget: &'a mut Budget,
    /// Whether any earlier flag has turned on `i`. Its scope is ignored, which can only overestimate.
    ignores_case: bool,
}

impl Classes<'_> {
    fn charge(&mut self, ast: &Ast) -> Result<(), PatternProblem> {
        match ast {
            Ast::Empty(_) | Ast::Literal(_) | Ast::Dot(_) | Ast::Assertion(_) => Ok(()),
            Ast::Flags(set) => {
                self.note(&set.flags);
                Ok(())
            }
            Ast::ClassPerl(_) => self.budget.charge(PER_UNICODE_CLASS),
            Ast::ClassUnicode(class) => self.unicode(class).map(drop),
            Ast::ClassBracketed(class) => self.bracketed(class).map(drop),
            Ast::Repetition(repetition) => self.charge(&repetition.ast),
            Ast::Group(group) => {
                if let Some(flags) = group.flags() {
                    self.note(flags);
                }
                self.charge(&group.ast)
            }
            Ast::Alternation(alternation) => alternation.asts.iter().try_for_each(|part| self.charge(part)),
            Ast::Concat(concat) => concat.asts.iter().try_for_each(|part| self.charge(part)),
        }
    }

    fn note(&mut self, flags: &Flags) {
        self.ignores_case |= flags.flag_state(Flag::CaseInsensitive) == Some(true);
    }

    /// Charges for adding the other cases to a class of `size` code points, and returns `size`.
    fn fold(&mut self, size: u64) -> Result<u64, PatternProblem> {
        if self.ignores_case {
            self.budget.charge(size.min(CODE_POINTS))?;
        }
        Ok(size)
    }

    /// Charges for a class, and returns an upper bound on its size. So do the following methods.
    fn unicode(&mut self, class: &ClassUnicode) -> Result<u64, PatternProblem> {
        self.budget.charge(PER_UNICODE_CLASS)?;
        let text = self.source.get(class.span.start.offset..class.span.end.offset);
        let size = match text.and_then(|text| regex_syntax::parse(text).ok()).map(Hir::into_kind) {
            Some(HirKind::Class(Class::Unicode(found))) => found.iter().map(|range| range.len() as u64).sum(),
            // The class is empty, or a single character.
            Some(_) => 1,
            None => return self.fold(CODE_POINTS),
        };
        // A class is folded before it is negated.
        self.fold(if class.is_negated() { CODE_POINTS.saturating_sub(size) } else { size })?;
        Ok(size)
    }

    fn bracketed(&mut self, class: &ClassBracketed) -> Result<u64, PatternProblem> {
        let size = self.folded_set(&class.kind)?;
        Ok(if class.negated { CODE_POINTS } else { size })
    }

    fn folded_set(&mut self, set: &ClassSet) -> Result<u64, PatternProblem> {
        let size = match set {
            ClassSet::Item(item) => self.item(item)?,
            ClassSet::BinaryOp(operation) => self.folded_set(&operation.lhs)? + self.folded_set(&operation.rhs)?,
        };
        self.fold(size)
    }

    fn item(&mut self, item: &ClassSetItem) -> Result<u64, PatternProblem> {
        match item {
            ClassSetItem::Empty(_) | ClassSetItem::Literal(_) => Ok(1),
            ClassSetItem::Range(range) => Ok(u64::from(range.end.c).abs_diff(u64::from(range.start.c)) + 1),
            ClassSetItem::Ascii(class) => Ok(if class.negated { CODE_POINTS } else { 128 }),
            ClassSetItem::Perl(_) => self.budget.charge(PER_UNICODE_CLASS).map(|()| CODE_POINTS),
            ClassSetItem::Unicode(class) => self.unicode(class),
            ClassSetItem::Bracketed(class) => self.bracketed(class),
            ClassSetItem::Union(union) => union.items.iter().map(|item| self.item(item)).sum(),
        }
    }
}

/// Returns the number of classes and literal characters outside ASCII, and collects their ranges.
fn count_sets(pattern: &Hir, ranges: &mut BTreeSet<(char, char)>) -> u64 {
    match pattern.kind() {
        HirKind::Literal(literal) => {
            let text = String::from_utf8_lossy(&literal.0);
            let letters = text.chars().filter(|letter| !letter.is_ascii());
            ranges.extend(letters.clone().map(|letter| (letter, letter)));
            letters.count() as u64
        }
        HirKind::Class(Class::Unicode(class)) => {
            ranges.extend(class.iter().map(|range| (range.start(), range.end())));
            1
        }
        HirKind::Class(Class::Bytes(_)) => 1,
        other => other.subs().iter().map(|part| count_sets(part, ranges)).sum(),
    }
}
