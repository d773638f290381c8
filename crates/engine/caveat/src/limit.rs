//! Limits on caveats. `docs/reference/limits.md` repeats these values.

pub const EXPRESSION_BYTES_MAX: usize = 100_000;
/// Maximum nesting depth of an expression: parentheses, nested operators, calls and field selections. A chain of `&&`
/// or of `||` is one level, regardless of its length.
pub const NESTING_MAX: usize = 256;
pub const PARAMETERS_MAX: usize = 128;
pub const PROBLEMS_MAX: usize = 20;
/// Maximum number of steps in an evaluation. A step is one expression node, one visited element, or 64 bytes of text.
pub const STEPS_MAX: u64 = 1_000_000;
/// Number of elements that cost estimation assumes for a list or map in the context.
pub const ELEMENTS_ASSUMED: u64 = 10;
/// Length that cost estimation assumes for a string in the context, in bytes.
pub const TEXT_BYTES_ASSUMED: u64 = 64;
pub const PATTERNS_MAX: usize = 64;
pub const PATTERN_BYTES_MAX: usize = 1_024;
/// Maximum total memory for the compiled patterns of an expression, in bytes.
pub const PATTERN_MEMORY_BYTES_MAX: usize = 1_024 * 1_024;
/// Maximum memory for a pattern supplied by a context, in bytes. Such a pattern is compiled on every use.
pub const GIVEN_PATTERN_MEMORY_BYTES_MAX: usize = 64 * 1_024;
/// Maximum work of compiling the patterns of an entitlement's condition, and again of those that one evaluation of it builds.
/// The unit is one code point of a class whose case is ignored.
pub const PATTERN_WORK_MAX: u64 = 10_000_000;
pub const PATTERN_NESTING_MAX: u32 = 50;
pub const TEXT_BYTES_MAX: usize = 1_024 * 1_024;
pub const VALUE_NESTING_MAX: u32 = 512;
