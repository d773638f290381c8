//! The ways to a permission, along which the holder of a grant meets bans. `portcullis_schema` defines the terms.

use portcullis_model::TypeName;
use portcullis_schema::{Expression, Permission, Schema};

use crate::program::{Arrow, Expr, ItemKey};

#[derive(Clone, Debug)]
pub(crate) struct Ways {
    pub(crate) all: Way,
    /// Whether any of them has a ban.
    pub(crate) has_bans: bool,
    /// The permission's own bans, except those that apply only to arrows. A holder meets them whichever way she takes.
    pub(crate) own: Vec<Ban>,
}

/// The part of an expression that gives access.
#[derive(Clone, Debug)]
pub(crate) enum Way {
    /// The terms `self` and `granted`. A relation starts a way too.
    Start,
    Item(ItemKey),
    Arrow {
        arrow: Arrow,
        has_bans: bool,
    },
    Any(Vec<Way>),
    All(Vec<Way>),
    Unless(Box<Way>, Ban),
}

/// The right side of a `-`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ban {
    pub(crate) item: ItemKey,
    /// What an explanation calls it: the item itself if that has a name, and otherwise the permission that subtracts it.
    pub(crate) shown: ItemKey,
}

struct Builder<'a> {
    schema: &'a Schema,
    of: &'a TypeName,
    permission: ItemKey,
    as_item: &'a mut dyn FnMut(&Expr) -> ItemKey,
    own: Vec<Ban>,
}

impl Ways {
    /// Takes a permission as written and as compiled. `as_item` adds an expression to the program.
    pub(crate) fn new(
        schema: &Schema,
        (of, written): (&TypeName, &Permission),
        (permission, compiled): (ItemKey, &Expr),
        as_item: &mut dyn FnMut(&Expr) -> ItemKey,
    ) -> Self {
        let mut builder = Builder { schema, of, permission, as_item, own: Vec::new() };
        let all = builder.way(&written.expression, compiled);
        Self { all, has_bans: schema.has_bans(of, written.name.as_str()), own: builder.own }
    }
}

impl Builder<'_> {
    fn way(&mut self, written: &Expression, compiled: &Expr) -> Way {
        let mut each = |written: &[Expression], compiled: &[Expr]| -> Vec<Way> {
            written.iter().zip(compiled).map(|(written, compiled)| self.way(written, compiled)).collect()
        };
        match (written, compiled) {
            (_, Expr::Nil) => Way::Any(Vec::new()),
            (_, Expr::Itself | Expr::Granted(_)) => Way::Start,
            (_, Expr::Computed(item)) => Way::Item(*item),
            (Expression::Union(written), Expr::Union(compiled)) => Way::Any(each(written, compiled)),
            (Expression::Intersection(written), Expr::Intersection(compiled)) => Way::All(each(written, compiled)),
            (Expression::Arrow(written), Expr::Arrow(arrow)) => {
                Way::Arrow { arrow: arrow.clone(), has_bans: self.schema.leads_to_bans(self.of, written) }
            }
            (Expression::Exclusion(written, _), Expr::Exclusion(operands)) => {
                let [base, taken] = &**operands;
                let ban = if let Expr::Computed(item) = taken {
                    Ban { item: *item, shown: *item }
                } else {
                    Ban { item: (self.as_item)(taken), shown: self.permission }
                };
                self.own.extend(self.schema.is_local(self.of, written).then_some(ban));
                Way::Unless(Box::new(self.way(written, base)), ban)
            }
            (_, Expr::Union(_) | Expr::Intersection(_) | Expr::Arrow(_) | Expr::Exclusion(_)) => {
                unreachable!("INVARIANT: compiling keeps the shape of an expression")
            }
        }
    }
}
