//! Parses relations, permissions and spreads of partials.

use portcullis_model::{PermissionName, RelationName, TypeName};

use super::{Naming, NeedsRecovery, Parsed, Parser};
use crate::expression::Expression;
use crate::location::Location;
use crate::name::CaveatName;
use crate::problem::ProblemKind;
use crate::schema::{AllowedSubject, Permission, Relation, SubjectKind};
use crate::syntax::BlockMember;
use crate::token::TokenKind;

/// The caveat and expiration that follow `with`.
#[derive(Default)]
struct Conditions {
    caveat: Option<CaveatName>,
    expiration: bool,
}

impl Parser<'_, '_> {
    /// Parses `relation name: subject | subject`. Returns `None` if the name is invalid.
    pub(super) fn relation(&mut self) -> Parsed<Option<BlockMember>> {
        let doc = self.doc_before();
        self.advance();
        let (text, location) = self.name(Naming::Declared, "the name of a relation")?;
        let name = self.checked(location, RelationName::new(text));
        self.expect(TokenKind::Colon, "`:` and the types of subjects")?;
        if self.member_begins() {
            self.found.add(location, ProblemKind::EmptyRelation { name: text.to_owned() });
        }
        let mut subjects = Vec::new();
        // Keep the partly parsed relation, so that references to it are not reported as undefined.
        if !self.member_begins() && self.subjects(&mut subjects).is_err() {
            self.skip();
        }
        Ok(name.map(|name| BlockMember::Relation(Relation { name, doc, subjects, location })))
    }

    fn subjects(&mut self, subjects: &mut Vec<AllowedSubject>) -> Parsed<()> {
        subjects.extend(self.subject()?);
        while self.accept(TokenKind::Pipe) {
            subjects.extend(self.subject()?);
        }
        Ok(())
    }

    /// Returns whether the current token ends the preceding member.
    fn member_begins(&self) -> bool {
        let ends = matches!(
            self.current.kind,
            TokenKind::BraceClose | TokenKind::Semicolon | TokenKind::End | TokenKind::Ellipsis
        );
        ends || matches!(self.word(), Some("relation" | "permission" | "definition" | "caveat"))
    }

    /// Parses `type`, `type#relation` or `type:*` and its `with` clause. Returns `None` if a name is invalid.
    fn subject(&mut self) -> Parsed<Option<AllowedSubject>> {
        let (text, location) = self.path(Naming::Mentioned, "the type of a subject")?;
        let object_type = self.checked(location, TypeName::new(&text));
        let kind = match self.current.kind {
            TokenKind::Colon => {
                self.advance();
                self.expect(TokenKind::Star, "`*`")?;
                Some(SubjectKind::Wildcard)
            }
            TokenKind::Hash => {
                self.advance();
                if self.accept(TokenKind::Ellipsis) {
                    Some(SubjectKind::Direct)
                } else {
                    let (text, location) = self.name(Naming::Mentioned, "the name of a relation or permission")?;
                    self.checked(location, RelationName::new(text)).map(SubjectKind::Userset)
                }
            }
            _ => Some(SubjectKind::Direct),
        };
        let conditions = self.conditions()?;
        let location = location.to(self.end);
        Ok(object_type.zip(kind).zip(conditions).map(|((object_type, kind), conditions)| {
            let Conditions { caveat, expiration } = conditions;
            AllowedSubject { object_type, kind, caveat, expiration, location }
        }))
    }

    /// Parses an optional `with caveat`, `with expiration` or `with caveat and expiration`.
    fn conditions(&mut self) -> Parsed<Option<Conditions>> {
        if !self.is_word("with") {
            return Ok(Some(Conditions::default()));
        }
        self.advance();
        if self.is_word("expiration") && self.uses("expiration") {
            self.advance();
            if self.is_word("and") {
                return Err(self.unexpected("the caveat first, as in `with a_caveat and expiration`"));
            }
            return Ok(Some(Conditions { caveat: None, expiration: true }));
        }
        let (text, location) = self.path(Naming::Mentioned, "a caveat or `expiration`")?;
        let caveat = self.checked(location, CaveatName::new(&text));
        let mut expiration = false;
        if self.is_word("and") {
            self.advance();
            if !self.is_word("expiration") {
                return Err(self.unexpected("`expiration`"));
            }
            if !self.uses("expiration") {
                let kind = ProblemKind::NotInUse { what: "`with expiration`", feature: "expiration" };
                self.found.add(self.current.location, kind);
            }
            self.advance();
            expiration = true;
        }
        Ok(caveat.map(|caveat| Conditions { caveat: Some(caveat), expiration }))
    }

    /// Parses `permission name = expression` or `permission name: type | type = expression`. Returns `None` if the name
    /// is invalid.
    pub(super) fn permission(&mut self) -> Parsed<Option<BlockMember>> {
        let doc = self.doc_before();
        self.advance();
        let (text, location) = self.name(Naming::Declared, "the name of a permission")?;
        let name = self.checked(location, PermissionName::new(text));
        let types = if self.accept(TokenKind::Colon) { self.types()? } else { Vec::new() };
        self.expect(TokenKind::Equals, "`=` and an expression")?;
        self.mixed = Location::default();
        let (expression, leaves) = if self.member_begins() {
            self.found.add(location, ProblemKind::EmptyPermission { name: text.to_owned() });
            (Expression::Nil, vec![location])
        } else {
            self.leaves.clear();
            self.depth = 0;
            if let Ok(expression) = self.expression() {
                (expression, std::mem::take(&mut self.leaves))
            } else {
                // Keep the permission, so that references to it are not reported as undefined.
                self.skip();
                (Expression::Nil, vec![location])
            }
        };
        let mixed = self.mixed;
        Ok(name
            .map(|name| BlockMember::Permission(Permission { name, doc, types, expression, location, leaves, mixed })))
    }

    fn types(&mut self) -> Parsed<Vec<TypeName>> {
        let mut types = Vec::new();
        loop {
            let (text, location) = self.path(Naming::Mentioned, "the type of a subject")?;
            types.extend(self.checked(location, TypeName::new(&text)));
            if !self.accept(TokenKind::Pipe) {
                return Ok(types);
            }
        }
    }

    /// Parses `...name`.
    pub(super) fn spread(&mut self) -> Parsed<Option<BlockMember>> {
        let start = self.current.location;
        self.advance();
        if !self.uses("partial") {
            self.found.add(start, ProblemKind::NotInUse { what: "`...`", feature: "partial" });
        }
        let (text, location) = self.path(Naming::Mentioned, "the name of a partial")?;
        let name = self.checked(location, TypeName::new(&text)).ok_or(NeedsRecovery)?;
        Ok(Some(BlockMember::Spread(name, start.to(location))))
    }
}
