//! Warnings about constructs that are valid but probably unintended.
//!
//! The warnings and their names are SpiceDB's. As in SpiceDB, a comment on the relation or permission suppresses one:
//! `// spicedb-ignore-warning: arrow-references-relation`. One SpiceDB warning is absent, because a permission that
//! references itself is an error here.

use std::collections::BTreeSet;
use std::fmt;

use portcullis_model::{RelationName, TypeName};

use crate::expression::{Arrow, Expression};
use crate::location::Location;
use crate::schema::{Definition, Member, Permission, Schema, SubjectKind};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    pub kind: WarningKind,
    pub object_type: TypeName,
    /// The name of the relation or permission.
    pub member: String,
    pub location: Location,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WarningKind {
    /// The name of a member ends with the name of its definition.
    RepeatsType,
    /// Different operators are mixed without parentheses.
    MixedOperators,
    /// An arrow targets a relation, rather than a permission, of another definition.
    ArrowToRelation {
        /// The arrow, as printed.
        arrow: String,
        /// The other definition.
        target_type: TypeName,
    },
    /// A step or the target of an arrow exists on none of the types that it could apply to, so the arrow never grants
    /// access.
    ArrowToNowhere {
        /// The arrow, as printed.
        arrow: String,
        missing: RelationName,
    },
    /// An arrow follows a relation that allows usersets. It uses only their objects and ignores their relations.
    ArrowOverUserset {
        /// The arrow, as printed.
        arrow: String,
        userset: String,
    },
}

/// Returns the warnings for a schema, in source order.
pub fn lint(schema: &Schema) -> Vec<Warning> {
    let mut warnings = Vec::new();
    for definition in schema.definitions() {
        for member in definition.members() {
            let mut linter = Linter { schema, definition, member, warnings: &mut warnings };
            linter.name();
            if let Member::Permission(permission) = member {
                linter.permission(permission);
            }
        }
    }
    warnings
}

struct Linter<'a> {
    schema: &'a Schema,
    definition: &'a Definition,
    member: Member<'a>,
    warnings: &'a mut Vec<Warning>,
}

impl Linter<'_> {
    fn name(&mut self) {
        let name = self.definition.name().as_str();
        let own = name.rsplit('/').next().unwrap_or(name);
        if self.member.name().ends_with(own) {
            self.warn(WarningKind::RepeatsType, self.member.location());
        }
    }

    fn permission(&mut self, permission: &Permission) {
        if !permission.mixed.span().is_empty() {
            self.warn(WarningKind::MixedOperators, permission.mixed);
        }
        for ((leaf, _), location) in permission.expression.leaves().into_iter().zip(&permission.leaves) {
            if let Expression::Arrow(arrow) = leaf {
                self.arrow(arrow, *location);
            }
        }
    }

    fn arrow(&mut self, arrow: &Arrow, location: Location) {
        let schema = self.schema;
        let mut types: BTreeSet<&TypeName> = [self.definition.name()].into();
        let mut usersets = None;
        for step in &arrow.steps {
            let mut next = BTreeSet::new();
            let mut missing = true;
            for definition in types.iter().filter_map(|name| schema.definition(name)) {
                let Some(relation) = definition.relation(step.relation.as_str()) else { continue };
                missing = false;
                for subject in &relation.subjects {
                    next.insert(&subject.object_type);
                    if let SubjectKind::Userset(name) = &subject.kind {
                        usersets.get_or_insert_with(|| format!("{}#{name}", subject.object_type));
                    }
                }
            }
            if missing {
                let arrow = arrow.to_string();
                let missing = step.relation.clone();
                return self.warn(WarningKind::ArrowToNowhere { arrow, missing }, location);
            }
            types = next;
        }
        let found =
            types.iter().filter_map(|name| Some((*name, schema.definition(name)?.member(arrow.target.as_str())?)));
        let found: Vec<_> = found.collect();
        let mut relations =
            found.iter().filter(|(name, member)| !member.is_permission() && *name != self.definition.name());
        if let Some((target_type, _)) = relations.next() {
            let target_type = (*target_type).clone();
            self.warn(WarningKind::ArrowToRelation { arrow: arrow.to_string(), target_type }, location);
        }
        if found.is_empty() {
            let missing = arrow.target.clone();
            let arrow = arrow.to_string();
            self.warn(WarningKind::ArrowToNowhere { arrow, missing }, location);
        }
        if let Some(userset) = usersets {
            self.warn(WarningKind::ArrowOverUserset { arrow: arrow.to_string(), userset }, location);
        }
    }

    fn warn(&mut self, kind: WarningKind, location: Location) {
        let doc = match self.member {
            Member::Relation(relation) => relation.doc.as_deref(),
            Member::Permission(permission) => permission.doc.as_deref(),
        };
        let silenced = |line: &str| line.strip_prefix("// spicedb-ignore-warning: ") == Some(kind.name());
        if doc.unwrap_or_default().split('\n').any(silenced) {
            return;
        }
        let object_type = self.definition.name().clone();
        self.warnings.push(Warning { kind, object_type, member: self.member.name().to_owned(), location });
    }
}

impl WarningKind {
    /// Returns the SpiceDB name of the warning, which a comment uses to suppress it.
    pub fn name(&self) -> &'static str {
        match self {
            Self::RepeatsType => "relation-name-references-parent",
            Self::MixedOperators => "mixed-operators-without-parentheses",
            Self::ArrowToRelation { .. } => "arrow-references-relation",
            Self::ArrowToNowhere { .. } => "arrow-references-unreachable-relation",
            Self::ArrowOverUserset { .. } => "arrow-walks-subject-relation",
        }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, object_type, member, .. } = self;
        write!(f, "`{object_type}#{member}`: ")?;
        match kind {
            WarningKind::RepeatsType => write!(f, "the name ends with the name of its definition: remove that suffix")?,
            WarningKind::MixedOperators => {
                write!(
                    f,
                    "operators are mixed, and `+` binds tighter than `&`, and `&` tighter than `-`: add parentheses"
                )?;
            }
            WarningKind::ArrowToRelation { arrow, target_type } => {
                write!(
                    f,
                    "`{arrow}` targets a relation of `{target_type}`: define a permission there, and target that"
                )?;
            }
            WarningKind::ArrowToNowhere { arrow, missing } => {
                write!(
                    f,
                    "`{arrow}` never matches, because no type that it reaches has `{missing}`: correct or remove it"
                )?;
            }
            WarningKind::ArrowOverUserset { arrow, userset } => write!(
                f,
                "`{arrow}` follows the object of `{userset}` and not its members: allow the object itself in the relation"
            )?,
        }
        write!(f, " ({})", kind.name())
    }
}
