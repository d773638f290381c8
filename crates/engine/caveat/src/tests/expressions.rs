//! Generates expressions and contexts from a seed.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_model::{Context, Value};

use crate::Type;
use crate::script::parameter_type;

/// The parameters of generated expressions, each with sample values as JSON.
const PARAMETERS: [(&str, &str, &[&str]); 11] = [
    ("p", "bool", &["true", "false"]),
    ("q", "bool", &["true", "false"]),
    ("i", "int", &["0", "1", "2", "-3", "9223372036854775807"]),
    ("j", "int", &["0", "1", "7"]),
    ("u", "uint", &["0", "1", "18446744073709551615"]),
    ("d", "double", &["0.5", "1", "-2"]),
    ("s", "string", &[r#""""#, r#""a""#, r#""ab""#, r#""é""#]),
    ("t", "string", &[r#""a""#, r#""b""#]),
    ("l", "list<int>", &["[]", "[0]", "[1, 2, 2]", "[0, 1, 2, -3]"]),
    ("m", "map<int>", &["{}", r#"{"a": 1}"#, r#"{"a": 0, "ab": 2, "b": 1}"#]),
    ("v", "any", &["1", "null", r#""a""#, "[1, 2]", r#"{"a": 1, "b": [0]}"#, "true"]),
];

pub(super) fn parameters() -> Vec<(String, Type)> {
    PARAMETERS.iter().map(|(name, kind, _)| ((*name).to_owned(), parameter_type(kind))).collect()
}

/// A seeded random number generator.
pub(super) struct Rng(u64);

impl Rng {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        usize::try_from((mixed ^ (mixed >> 31)) % end as u64).unwrap()
    }

    pub(super) fn one<'o, T: ?Sized>(&mut self, of: &[&'o T]) -> &'o T {
        of[self.below(of.len())]
    }
}

/// A context with a value for each parameter.
pub(super) fn context(rng: &mut Rng) -> Context {
    let fields = PARAMETERS.iter().map(|(name, _, values)| format!("{name:?}: {}", rng.one(values)));
    format!("{{{}}}", fields.collect::<Vec<_>>().join(", ")).parse().unwrap()
}

/// Returns the fields of a context that `kept` selects.
pub(super) fn part(context: &Context, mut kept: impl FnMut(&str) -> bool) -> Context {
    let fields = context.fields().iter().filter(|(name, _)| kept(name));
    let fields: BTreeMap<Arc<str>, Value> = fields.map(|(name, value)| (Arc::clone(name), value.clone())).collect();
    Context::new(fields).unwrap()
}

/// Generates a well-typed condition with about `size` operators.
pub(super) fn condition(rng: &mut Rng, size: usize) -> String {
    Generator { rng, variables: 0 }.bool(size)
}

struct Generator<'d> {
    rng: &'d mut Rng,
    /// The number of variables in scope, named `x0` and so on. All are ints.
    variables: usize,
}

impl Generator<'_> {
    fn bool(&mut self, size: usize) -> String {
        if size == 0 {
            return self.rng.one(&["p", "q", "true", "false"]).to_owned();
        }
        let half = size / 2;
        match self.rng.below(15) {
            0 | 1 => format!("({} && {})", self.bool(half), self.bool(half)),
            2 | 3 => format!("({} || {})", self.bool(half), self.bool(half)),
            4 => format!("!{}", self.bool(size - 1)),
            5 => format!("({} ? {} : {})", self.bool(half), self.bool(half), self.bool(half)),
            6 => format!("({} {} {})", self.int(half), self.comparison(), self.int(half)),
            7 => format!("({} {} {})", self.text(half), self.comparison(), self.text(half)),
            8 => {
                let function = self.rng.one(&["startsWith", "endsWith", "contains", "matches"]);
                format!("{}.{function}({})", self.text(half), self.text(half))
            }
            9 => format!("({} in {})", self.int(half), self.list(half)),
            10 => {
                let name = self.rng.one(&["all", "exists", "exists_one"]);
                let list = self.list(half);
                self.loops(&list, name, |maker| maker.bool(half))
            }
            11 => self.rng.one(&["has(m.a)", "has(m.zz)", "has(v.a)", "(\"ab\" in m)"]).to_owned(),
            12 => format!("({} == {})", self.list(half), self.list(half)),
            13 => {
                let optional =
                    self.rng.one(&["m.?a", "m[?s].or(l[?i])", "v.?b[0]", "l[?j].optMap(y, y + i)", "optional.of(j)"]);
                match self.rng.below(3) {
                    0 => format!("({optional}.orValue({}) == {})", self.int(half), self.int(half)),
                    1 => format!("([?{optional}, 2] == {})", self.list(half)),
                    _ => format!("({optional} == optional.ofNonZeroValue({}))", self.int(half)),
                }
            }
            _ => {
                let number = self.rng.one(&["u", "d", "v", "1u", "0.5", "v.a", "double(u)", "v.b[0]"]);
                format!("({number} == {})", self.int(half))
            }
        }
    }

    fn comparison(&mut self) -> &'static str {
        self.rng.one(&["==", "!=", "<", "<=", ">", ">="])
    }

    fn int(&mut self, size: usize) -> String {
        if size == 0 {
            return match self.rng.below(4) {
                0 if self.variables > 0 => format!("x{}", self.rng.below(self.variables)),
                0 | 1 => self.rng.below(4).to_string(),
                _ => self.rng.one(&["i", "j"]).to_owned(),
            };
        }
        let half = size / 2;
        match self.rng.below(7) {
            0 => {
                let operator = self.rng.one(&["+", "-", "*", "/", "%"]);
                format!("({} {operator} {})", self.int(half), self.int(half))
            }
            1 => format!("{}.size()", self.list(half)),
            2 => format!("{}[{}]", self.list(half), self.int(half)),
            3 => self.rng.one(&["m.a", "m.ab", "m[t]", "int(d)", "int(u)", "m.size()"]).to_owned(),
            4 => format!("({} ? {} : {})", self.bool(half), self.int(half), self.int(half)),
            5 => format!("-{}", self.int(size - 1)),
            _ => format!("{}.size()", self.text(size - 1)),
        }
    }

    fn text(&mut self, size: usize) -> String {
        if size == 0 {
            return self.rng.one(&["s", "t", "\"a\"", "\"b\"", "\"^a?$\""]).to_owned();
        }
        match self.rng.below(3) {
            0 => format!("({} + {})", self.text(size / 2), self.text(size / 2)),
            1 => format!("string({})", self.int(size - 1)),
            _ => format!("({} ? {} : {})", self.bool(size / 2), self.text(size / 2), self.text(size / 2)),
        }
    }

    fn list(&mut self, size: usize) -> String {
        if size == 0 {
            return self.rng.one(&["l", "l", "[1, 2]", "[i, j]"]).to_owned();
        }
        let half = size / 2;
        match self.rng.below(4) {
            0 => format!("[{}, {}]", self.int(half), self.int(half)),
            1 => format!("({} + {})", self.list(half), self.list(half)),
            2 => {
                let list = self.list(half);
                self.loops(&list, "filter", |maker| maker.bool(half))
            }
            _ => {
                let list = self.list(half);
                self.loops(&list, "map", |maker| maker.int(half))
            }
        }
    }

    fn loops(&mut self, list: &str, name: &str, body: impl FnOnce(&mut Self) -> String) -> String {
        let variable = self.variables;
        self.variables += 1;
        let body = body(self);
        self.variables -= 1;
        format!("{list}.{name}(x{variable}, {body})")
    }
}
