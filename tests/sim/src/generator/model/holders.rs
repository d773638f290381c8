//! The bans that the holder of a grant meets.

use super::{Decision, Purpose, Walk, any, not, type_of};

/// A way from a relation to a permission.
struct Way {
    /// The objects on it, from that of the permission to that of the relation.
    objects: Vec<String>,
    /// False for an arrow that leads nowhere.
    has_start: bool,
    /// Whether no ban on it applies.
    is_open: Decision,
}

impl Walk<'_> {
    pub(super) fn granted_unless_banned(&mut self, object: &str, permission: &str) -> Decision {
        any(self.grants(object, permission), |grant| {
            let ways = self.ways(&[object.to_owned()], permission, &grant.scope);
            self.is(&grant.subject).min(passes(&ways, &grant.scope))
        })
    }

    /// Returns the ways to an expression on the last of the objects.
    fn ways(&mut self, objects: &[String], expression: &str, scope: &str) -> Vec<Way> {
        let object = objects.last().expect("INVARIANT: a way begins with the resource");
        let behind = |gate: Decision, ways: Vec<Way>| -> Vec<Way> {
            ways.into_iter().map(|way| Way { is_open: way.is_open.min(gate), ..way }).collect()
        };
        let end = |has_start| vec![Way { objects: objects.to_vec(), has_start, is_open: Decision::Allow }];
        if let Some((left, right)) = expression.rsplit_once(" - ") {
            behind(not(self.subtracted(object, "", right)), self.ways(objects, left, scope))
        } else if let Some((left, right)) = expression.rsplit_once(" & ") {
            let both = [left, right].map(|operand| self.ways(objects, operand, scope));
            behind(passes(&both[0], scope).min(passes(&both[1], scope)), both.into_iter().flatten().collect())
        } else if let Some((left, right)) = expression.rsplit_once(" + ") {
            [left, right].into_iter().flat_map(|operand| self.ways(objects, operand, scope)).collect()
        } else if let Some((relation, then)) = expression.split_once("->") {
            // It is the grant that gives access, so kept links count.
            let links = Walk { purpose: Purpose::Ban, path: Vec::new(), ..*self }.edges(object, relation);
            if links.is_empty() {
                return end(false);
            }
            let further = links.into_iter().map(|(next, _)| next).filter(|next| !objects.contains(next));
            further.flat_map(|next| self.ways(&[objects, &[next]].concat(), then, scope)).collect()
        } else if let Some(definition) = self.member(type_of(object), expression, " = ") {
            self.ways(objects, &definition.replace(['(', ')'], ""), scope)
        } else {
            end(true)
        }
    }
}

/// Returns whether one of the ways that count is open: those that start at the scope, or else those that pass it, or else all.
fn passes(ways: &[Way], scope: &str) -> Decision {
    let rank = |way: &Way| {
        let starts_at_scope = way.has_start && way.objects.last().is_some_and(|start| start == scope);
        (starts_at_scope, way.objects.iter().any(|object| object == scope), way.has_start)
    };
    ways.iter().map(|way| (rank(way), way.is_open)).max().map_or(Decision::Allow, |(_, is_open)| is_open)
}
