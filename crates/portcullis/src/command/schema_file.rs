//! Resolves the imports of a schema.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use portcullis_schema::limit::TEXT_BYTES_MAX;
use portcullis_schema::{Header, Schema, compile, headers};

const IMPORT_DEPTH_MAX: usize = 64;

/// A schema as one text. Without imports, it is the text of the file.
pub(super) struct Source {
    pub(super) text: String,
    root: PathBuf,
    /// With imports, each file and the number of lines in `text` before it.
    files: Vec<(PathBuf, usize)>,
}

/// The files that were reached through imports.
#[derive(Default)]
struct Imports {
    features: BTreeSet<String>,
    /// Each file with its text, less `use` and `import` statements. A file comes after those that it imports.
    files: Vec<(PathBuf, String)>,
    /// The files whose imports are being read.
    chain: Vec<PathBuf>,
    bytes: usize,
}

impl Source {
    /// Replaces the imports in `text`, which are relative to the folder of `path`.
    pub(super) fn resolve(path: &Path, text: String) -> anyhow::Result<Self> {
        let root = path.to_owned();
        if !headers(&text).iter().any(|(header, _)| matches!(header, Header::Import(_))) {
            return Ok(Self { text, root, files: Vec::new() });
        }
        let mut imports = Imports::default();
        imports.add(path, &text)?;
        imports.features.remove("import");
        let mut text = imports.features.iter().map(|feature| format!("use {feature}\n")).collect::<Vec<_>>().concat();
        let mut files = Vec::new();
        let mut lines = imports.features.len();
        for (file, part) in imports.files {
            files.push((file, lines));
            lines += part.matches('\n').count() + 1;
            text.push_str(&part);
            text.push('\n');
        }
        Ok(Self { text, root, files })
    }

    /// Compiles the text. With imports, each problem names its file.
    pub(super) fn compile(&self) -> anyhow::Result<Schema> {
        let checked = compile(&self.text).and_then(|schema| schema.check_containers(&self.text).map(|()| schema));
        checked.map_err(|problems| {
            if !self.has_imports() {
                return anyhow!("{problems}");
            }
            let each = problems
                .iter()
                .map(|problem| format!("{}: {}", self.locate(problem.line, problem.column), problem.kind));
            anyhow!("{}", each.collect::<Vec<_>>().join("\n"))
        })
    }

    pub(super) fn has_imports(&self) -> bool {
        !self.files.is_empty()
    }

    /// Formats a position in the text as `FILE:LINE:COLUMN`.
    pub(super) fn locate(&self, line: usize, column: usize) -> String {
        let (file, line) = self.origin(line);
        format!("{}:{line}:{column}", file.display())
    }

    /// Returns the file that a line of the text comes from, and its number there.
    pub(super) fn origin(&self, line: usize) -> (&Path, usize) {
        match self.files.iter().rfind(|(_, before)| *before < line) {
            Some((file, before)) => (file.as_path(), line - before),
            None => (self.root.as_path(), line),
        }
    }
}

impl Imports {
    fn add(&mut self, path: &Path, text: &str) -> anyhow::Result<()> {
        self.bytes += text.len();
        ensure!(self.bytes <= TEXT_BYTES_MAX, "the schema and its imports are longer than {TEXT_BYTES_MAX} bytes");
        ensure!(self.chain.len() < IMPORT_DEPTH_MAX, "imports are nested more than {IMPORT_DEPTH_MAX} deep");
        self.chain.push(path.to_owned());
        let mut rest = String::new();
        let mut copied = 0;
        let mut may_import = false;
        for (header, span) in headers(text) {
            rest.push_str(&text[copied..span.start]);
            // Line numbers stay as they are in the file.
            rest.extend(text[span.clone()].matches('\n'));
            copied = span.end;
            match header {
                Header::Use(feature) => {
                    may_import |= feature == "import";
                    self.features.insert(feature.to_owned());
                }
                Header::Import(name) if may_import => self.import(path, name)?,
                Header::Import(_) => bail!("`{}` has an `import`: begin it with `use import`", path.display()),
            }
        }
        rest.push_str(&text[copied..]);
        self.chain.pop();
        self.files.push((path.to_owned(), rest));
        Ok(())
    }

    fn import(&mut self, importer: &Path, name: &str) -> anyhow::Result<()> {
        let parts: PathBuf = Path::new(name).components().filter(|part| *part != Component::CurDir).collect();
        if !parts.components().all(|part| matches!(part, Component::Normal(_))) {
            bail!(
                "`{}` imports `{name}`, which is outside its folder: give a relative path without `..`",
                importer.display()
            );
        }
        let path = importer.parent().unwrap_or(Path::new("")).join(parts);
        if self.chain.contains(&path) {
            bail!(
                "`{}` imports itself through `{}`: remove one import of the cycle",
                path.display(),
                importer.display()
            );
        }
        if self.files.iter().any(|(file, _)| *file == path) {
            return Ok(());
        }
        let text = portcullis_input::read_file(&path, TEXT_BYTES_MAX)
            .with_context(|| format!("cannot read `{}`, which `{}` imports", path.display(), importer.display()))?;
        self.add(&path, &text)
    }
}
