//! Limits of the schema language. `docs/reference/limits.md` repeats these values.

/// Maximum length of a schema, in bytes (4 MiB, the message size limit).
pub const TEXT_BYTES_MAX: usize = 4 * 1_024 * 1_024;
/// Maximum nesting depth of an expression: parentheses and nested operators. A chain of `+` or of `&` is one level, but
/// each `-` in a chain adds a level.
pub const NESTING_MAX: usize = 200;
/// Maximum number of chained arrows. `a->b->c` has two.
pub const ARROWS_MAX: usize = 32;
/// Maximum length of a caveat parameter name, in bytes.
pub const PARAMETER_BYTES_MAX: usize = 128;
/// Maximum nesting depth of a parameter type. `list<map<int>>` has three levels.
pub const PARAMETER_NESTING_MAX: usize = 8;
/// Maximum number of names that a schema mentions after partials are expanded: relations, permissions, allowed subjects
/// and the operands of expressions.
pub const MENTIONS_MAX: usize = 1_000_000;
/// Maximum number of references followed when checking the declared types of permissions.
pub const TYPE_STEPS_MAX: usize = 10_000_000;
pub const PROBLEMS_MAX: usize = 100;
/// Maximum number of references between relations and permissions. An arrow adds one for each type that it leads to.
pub const REFERENCES_MAX: usize = 2_000_000;
