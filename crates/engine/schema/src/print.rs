//! Prints a schema in canonical form.
//!
//! The output is indented with tabs, has one member per line, parenthesises nested operators, and puts comments before
//! the declaration that they belong to. Compiling the output gives the same schema, and printing that gives the same
//! text.

use std::fmt::{self, Display, Formatter, Write};

use crate::caveat::Caveat;
use crate::expression::{Arrow, Expression, Mode};
use crate::schema::{Definition, Item, Member, Permission, Relation, Schema};

/// Returns the canonical text of a schema, the same as `Display`.
pub fn print(schema: &Schema) -> String {
    schema.to_string()
}

impl Display for Schema {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for directive in self.directives() {
            writeln!(f, "use {}", directive.word())?;
        }
        for (index, item) in self.items().iter().enumerate() {
            if index > 0 || !self.directives().is_empty() {
                f.write_char('\n')?;
            }
            match item {
                Item::Definition(definition) => writeln!(f, "{definition}")?,
                Item::Caveat(caveat) => writeln!(f, "{caveat}")?,
            }
        }
        Ok(())
    }
}

impl Display for Definition {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        comments(self.doc(), "", f)?;
        write!(f, "definition {} {{", self.name())?;
        let mut before: Option<Member<'_>> = None;
        for member in self.members() {
            f.write_char('\n')?;
            let doc = match member {
                Member::Relation(relation) => &relation.doc,
                Member::Permission(permission) => &permission.doc,
            };
            // A blank line precedes a commented member and separates relations from permissions.
            let apart = |before: Member<'_>| doc.is_some() || before.is_permission() != member.is_permission();
            if before.is_some_and(apart) {
                f.write_char('\n')?;
            }
            comments(doc.as_deref(), "\t", f)?;
            match member {
                Member::Relation(relation) => write!(f, "\t{relation}")?,
                Member::Permission(permission) => write!(f, "\t{permission}")?,
            }
            before = Some(member);
        }
        f.write_str(if before.is_some() { "\n}" } else { "}" })
    }
}

/// Omits the comments.
impl Display for Relation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "relation {}: ", self.name)?;
        joined(&self.subjects, " | ", f)
    }
}

/// Omits the comments.
impl Display for Permission {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "permission {}", self.name)?;
        if !self.types.is_empty() {
            f.write_str(": ")?;
            joined(&self.types, " | ", f)?;
        }
        write!(f, " = {}", self.expression)
    }
}

impl Display for Caveat {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        comments(self.doc.as_deref(), "", f)?;
        write!(f, "caveat {}(", self.name)?;
        for (index, parameter) in self.parameters.iter().enumerate() {
            let comma = if index > 0 { ", " } else { "" };
            write!(f, "{comma}{} {}", parameter.name, parameter.parameter_type)?;
        }
        write!(f, ") {{\n\t{}\n}}", self.expression)
    }
}

impl Display for Expression {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("nil"),
            Self::SelfObject => f.write_str("self"),
            Self::Granted => f.write_str("granted"),
            Self::Computed(name) => write!(f, "{name}"),
            Self::Arrow(arrow) => write!(f, "{arrow}"),
            Self::Union(operands) => row(operands, " + ", f),
            Self::Intersection(operands) => row(operands, " & ", f),
            Self::Exclusion(base, taken) => {
                match &**base {
                    // `-` is left-associative, so the left operand needs no parentheses.
                    Self::Exclusion(..) => write!(f, "{base}")?,
                    base => operand(base, f)?,
                }
                f.write_str(" - ")?;
                operand(taken, f)
            }
        }
    }
}

impl Display for Arrow {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let names = self.steps.iter().map(|step| &step.relation).chain([&self.target]);
        let modes = self.steps.iter().map(|step| Some(step.mode));
        for (name, mode) in names.zip([None].into_iter().chain(modes)) {
            match mode {
                None => write!(f, "{name}")?,
                Some(Mode::Any) => write!(f, "->{name}")?,
                Some(Mode::All) => write!(f, ".all({name})")?,
            }
        }
        Ok(())
    }
}

fn row(operands: &[Expression], sign: &str, f: &mut Formatter<'_>) -> fmt::Result {
    for (index, part) in operands.iter().enumerate() {
        if index > 0 {
            f.write_str(sign)?;
        }
        operand(part, f)?;
    }
    Ok(())
}

/// Prints an operand, in parentheses unless it is a leaf.
fn operand(expression: &Expression, f: &mut Formatter<'_>) -> fmt::Result {
    match expression {
        Expression::Nil
        | Expression::SelfObject
        | Expression::Granted
        | Expression::Computed(_)
        | Expression::Arrow(_) => {
            write!(f, "{expression}")
        }
        Expression::Union(_) | Expression::Intersection(_) | Expression::Exclusion(..) => write!(f, "({expression})"),
    }
}

fn joined(parts: &[impl Display], between: &str, f: &mut Formatter<'_>) -> fmt::Result {
    for (index, part) in parts.iter().enumerate() {
        let between = if index > 0 { between } else { "" };
        write!(f, "{between}{part}")?;
    }
    Ok(())
}

/// Prints each comment on its own lines. The lines of a block comment are aligned on their stars.
fn comments(doc: Option<&str>, indent: &str, f: &mut Formatter<'_>) -> fmt::Result {
    for line in doc.into_iter().flat_map(|doc| doc.split('\n')) {
        match line {
            "" => writeln!(f)?,
            starred if starred.starts_with('*') => writeln!(f, "{indent} {starred}")?,
            other => writeln!(f, "{indent}{other}")?,
        }
    }
    Ok(())
}
