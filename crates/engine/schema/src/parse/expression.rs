//! Parses permission expressions.

use portcullis_model::RelationName;

use super::{Naming, NeedsRecovery, Parsed, Parser};
use crate::expression::{Arrow, ArrowHop, Expression, Mode};
use crate::limit;
use crate::location::Location;
use crate::problem::ProblemKind;
use crate::token::TokenKind;

/// An expression and its depth.
struct Deep(Expression, usize);

impl Deep {
    fn is_operator(&self) -> bool {
        match self.0 {
            Expression::Nil
            | Expression::SelfObject
            | Expression::Granted
            | Expression::Computed(_)
            | Expression::Arrow(_) => false,
            Expression::Union(_) | Expression::Intersection(_) | Expression::Exclusion(..) => true,
        }
    }
}

/// The commutative operators, which are parsed as flat chains.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChainOperator {
    Union,
    Intersection,
}

impl Parser<'_, '_> {
    pub(super) fn expression(&mut self) -> Parsed<Expression> {
        self.exclusion().map(|Deep(expression, _)| expression)
    }

    /// Parses a chain of `-`, which has the lowest precedence and is left-associative.
    fn exclusion(&mut self) -> Parsed<Deep> {
        let mut closed = self.current.kind == TokenKind::ParenOpen;
        let mut base = self.row(ChainOperator::Intersection)?;
        while self.current.kind == TokenKind::Minus {
            let location = self.current.location;
            self.meet(&base, closed, location);
            self.advance();
            closed = self.current.kind == TokenKind::ParenOpen;
            let taken = self.row(ChainOperator::Intersection)?;
            self.meet(&taken, closed, location);
            closed = true;
            let levels = base.1.max(taken.1) + 1;
            base = self.limited(Deep(Expression::Exclusion(Box::new(base.0), Box::new(taken.0)), levels), location)?;
        }
        Ok(base)
    }

    /// Parses a chain of `&`, or of `+`, which has the highest precedence.
    fn row(&mut self, row: ChainOperator) -> Parsed<Deep> {
        let start = self.current.location;
        let mut closed = self.current.kind == TokenKind::ParenOpen;
        let sign = match row {
            ChainOperator::Union => TokenKind::Plus,
            ChainOperator::Intersection => TokenKind::And,
        };
        let first = self.operand(row)?;
        if self.current.kind != sign {
            return Ok(first);
        }
        let mut levels = 0;
        let mut operands = Vec::new();
        let mut next = first;
        loop {
            self.meet(&next, closed, start);
            let Deep(operand, below) = next;
            // Flatten a nested chain of the same operator.
            let (within, below) = match (row, operand) {
                (ChainOperator::Union, Expression::Union(within))
                | (ChainOperator::Intersection, Expression::Intersection(within)) => (within, below),
                (ChainOperator::Union | ChainOperator::Intersection, operand) => (vec![operand], below + 1),
            };
            operands.extend(within);
            levels = levels.max(below);
            if !self.accept(sign) {
                break;
            }
            closed = self.current.kind == TokenKind::ParenOpen;
            next = self.operand(row)?;
        }
        let joined = match row {
            ChainOperator::Union => Expression::Union(operands),
            ChainOperator::Intersection => Expression::Intersection(operands),
        };
        self.limited(Deep(joined, levels), start)
    }

    /// Records an operator nested in another without parentheses. An operand that merely starts with a parenthesis is
    /// not flagged.
    fn meet(&mut self, operand: &Deep, closed: bool, location: Location) {
        if operand.is_operator() && !closed && self.mixed.span().is_empty() {
            self.mixed = location;
        }
    }

    fn operand(&mut self, row: ChainOperator) -> Parsed<Deep> {
        match row {
            ChainOperator::Union => self.base(),
            ChainOperator::Intersection => self.row(ChainOperator::Union),
        }
    }

    fn limited(&mut self, deep: Deep, location: Location) -> Parsed<Deep> {
        if deep.1 > limit::NESTING_MAX { Err(self.too_deep(location)) } else { Ok(deep) }
    }

    fn too_deep(&mut self, location: Location) -> NeedsRecovery {
        self.found.add(location, ProblemKind::NestedTooDeep { max: limit::NESTING_MAX });
        NeedsRecovery
    }

    /// Parses a name, an arrow, `nil`, `self`, `granted`, or a parenthesised expression.
    fn base(&mut self) -> Parsed<Deep> {
        let location = self.current.location;
        if self.accept(TokenKind::ParenOpen) {
            self.depth += 1;
            if self.depth > limit::NESTING_MAX {
                return Err(self.too_deep(location));
            }
            let inner = self.exclusion()?;
            self.depth -= 1;
            self.expect(TokenKind::ParenClose, "an operator or `)`")?;
            if matches!(self.current.kind, TokenKind::Arrow | TokenKind::Dot) {
                return Err(self.unexpected("an operator: an arrow begins at a relation, not at parentheses"));
            }
            return Ok(inner);
        }
        if self.is_word("nil") {
            return Ok(self.leaf(Expression::Nil));
        }
        if self.is_word("self") && self.uses("self") {
            return Ok(self.leaf(Expression::SelfObject));
        }
        if self.is_word("granted") && self.uses("grants") {
            return Ok(self.leaf(Expression::Granted));
        }
        self.arrow()
    }

    fn leaf(&mut self, expression: Expression) -> Deep {
        self.leaves.push(self.current.location);
        self.advance();
        Deep(expression, 1)
    }

    /// Parses `a`, `a->b`, `a.any(b)`, `a.all(b)`, and chains of these.
    fn arrow(&mut self) -> Parsed<Deep> {
        let start = self.current.location;
        let mut target = self.relation_name("a relation or permission, `nil` or `(`")?;
        let mut steps = Vec::new();
        loop {
            let (next, mode) = if self.accept(TokenKind::Arrow) {
                (self.relation_name("the name of a relation or permission")?, Mode::Any)
            } else if self.accept(TokenKind::Dot) {
                let mode = self.mode()?;
                self.expect(TokenKind::ParenOpen, "`(` and the name of a relation or permission")?;
                let next = self.relation_name("the name of a relation or permission")?;
                self.expect(TokenKind::ParenClose, "`)`")?;
                (next, mode)
            } else {
                break;
            };
            if steps.len() == limit::ARROWS_MAX {
                self.found.add(start.to(self.end), ProblemKind::TooManyArrows { max: limit::ARROWS_MAX });
                return Err(NeedsRecovery);
            }
            steps.push(ArrowHop { relation: std::mem::replace(&mut target, next), mode });
        }
        self.leaves.push(start.to(self.end));
        let leaf =
            if steps.is_empty() { Expression::Computed(target) } else { Expression::Arrow(Arrow { steps, target }) };
        Ok(Deep(leaf, 1))
    }

    fn mode(&mut self) -> Parsed<Mode> {
        let mode = match self.word() {
            Some("any") => Mode::Any,
            Some("all") => Mode::All,
            _ => return Err(self.unexpected("`any` or `all`")),
        };
        self.advance();
        Ok(mode)
    }

    fn relation_name(&mut self, expected: &'static str) -> Parsed<RelationName> {
        let (text, location) = self.name(Naming::Mentioned, expected)?;
        self.checked(location, RelationName::new(text)).ok_or(NeedsRecovery)
    }
}
