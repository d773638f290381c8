//! `docs`: builds the manual into a site with mdBook.
//!
//! Every file keeps its path in the checkout, so the same links work on the site and on a repository host. The site's table of
//! contents is derived from the manual's index.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::tidy::links::{self, file_of};
use crate::tree::{Finding, Tree};
use crate::{files, subprocess, tools};

const INDEX: &str = "docs/README.md";
const PACKAGES: [&str; 2] = ["mdbook=0.5.2", "mdbook-mermaid=0.17.0"];
/// The default preprocessors would rename each `README.md` without changing the links to it.
const SETTINGS: &str = r#"[book]
title = "Portcullis"

[build]
build-dir = "site"
create-missing = false
use-default-preprocessors = false

[output.html]
no-section-label = true
print.enable = false
playground.runnable = false
"#;

/// Builds the site, and returns the path of its first page.
pub(crate) fn build(root: &Path) -> Result<PathBuf> {
    let tree = Tree::read(root)?;
    if let Some(finding) = links::check(&tree).into_iter().chain(check_index(&tree)).next() {
        bail!("{finding}");
    }
    let book = root.join("target/docs");
    files::create_empty_dir(&book)?;
    files::write(&book.join("book.toml"), SETTINGS)?;
    let summary = with_linked_pages(&tree, summary(&tree));
    files::write(&book.join("src/SUMMARY.md"), &summary)?;
    for (_, page) in links::links(&summary) {
        copy_page(root, &tree, page, &book.join("src"))?;
    }
    let tools = tools::installed("mdbook", PACKAGES.join(" ").as_bytes(), |folder| {
        tools::install_conda(&folder.join("tools"), &PACKAGES)
    });
    let tools =
        tools.context("cannot install mdBook; it needs `micromamba`, and access to conda-forge")?.join("tools/bin");
    for (program, action) in [("mdbook-mermaid", "install"), ("mdbook", "build")] {
        let mut command = Command::new(tools.join(program));
        command.arg(action).arg(&book).env("PATH", &tools);
        subprocess::finish(command)?;
    }
    Ok(book.join("site/index.html"))
}

/// Finds the pages that the index leaves out.
pub(crate) fn check_index(tree: &Tree) -> Vec<Finding> {
    let summary = summary(tree);
    let pages = tree.markdown().filter(|(path, _)| path.starts_with("docs/")).map(|(path, _)| path);
    let missing = pages.filter(|path| !summary.contains(&format!("]({path})")));
    missing.map(|path| Finding::file(path, format!("the page is not in the index: add it to `{INDEX}`"))).collect()
}

/// Returns the table of contents. A `README.md` that the index lists is the index of its own folder.
fn summary(tree: &Tree) -> String {
    let lines = |index: &str| tree.text(index).unwrap_or_default().lines();
    let mut summary = vec![format!("[Overview](README.md)\n[Contents]({INDEX})")];
    for line in lines(INDEX) {
        if let Some(part) = line.strip_prefix("## ") {
            summary.push(format!("\n# {part}\n"));
        } else if let Some((title, page)) = entry(INDEX, line) {
            summary.push(format!("- [{title}]({page})"));
            if page.ends_with("/README.md") {
                let nested = lines(&page).filter_map(|line| entry(&page, line));
                summary.extend(nested.map(|(title, page)| format!("  - [{title}]({page})")));
            }
        }
    }
    summary.join("\n")
}

/// Adds the pages that can only be reached by links, such as the SDKs' own. mdBook renders only what the contents list.
fn with_linked_pages(tree: &Tree, summary: String) -> String {
    let mut pages: Vec<String> = links::links(&summary).into_iter().map(|(_, page)| page.to_owned()).collect();
    let mut summary = summary + "\n\n# SDKs, examples and tests\n";
    let mut next = 0;
    while let Some(page) = pages.get(next).cloned() {
        next += 1;
        for (_, target) in links::links(tree.text(&page).unwrap_or_default()) {
            let Some(target) = file_of(&page, target).filter(|target| !pages.contains(target)) else { continue };
            let Some((_, text)) = tree.markdown().find(|(path, _)| *path == target) else { continue };
            let title = text.lines().find_map(|line| line.strip_prefix("# ")).unwrap_or(&target);
            summary.extend(["\n- [", title, "](", &target, ")"]);
            pages.push(target);
        }
    }
    summary
}

/// Returns the title and the path of the first link on a line of an index.
fn entry<'a>(index: &str, line: &'a str) -> Option<(&'a str, String)> {
    let (title, rest) = line.split_once('[')?.1.split_once("](")?;
    Some((title, file_of(index, rest.split_once(')')?.0)?))
}

/// Copies a page, and the pictures and source files that it links to.
fn copy_page(root: &Path, tree: &Tree, page: &str, to: &Path) -> Result<()> {
    files::copy(&root.join(page), &to.join(page))?;
    let targets = links::links(tree.text(page).unwrap_or_default());
    for target in targets.into_iter().filter_map(|(_, target)| file_of(page, target)) {
        if root.join(&target).is_file() {
            files::copy(&root.join(&target), &to.join(&target))?;
        }
        for (path, _) in tree.files().filter(|(path, _)| Path::new(path).parent() == Some(Path::new(&target))) {
            files::copy(&root.join(path), &to.join(path))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_contents_follow_the_index_and_a_page_outside_it_is_found() {
        let tree = Tree::of(&[
            (INDEX, "# Manual\n## Start\n* [One](start/one.md): first\n* [Why](why/README.md)"),
            ("docs/start/one.md", ""),
            ("docs/start/lost.md", ""),
            ("docs/why/README.md", "1. [Two](two.md)"),
            ("docs/why/two.md", ""),
        ]);
        let listed = "# Start\n\n- [One](docs/start/one.md)\n- [Why](docs/why/README.md)\n  - [Two](docs/why/two.md)";
        assert!(summary(&tree).ends_with(listed), "{}", summary(&tree));
        let missing: Vec<String> = check_index(&tree).into_iter().map(|finding| finding.path).collect();
        assert_eq!(missing, ["docs/start/lost.md"]);
    }

    #[test]
    fn pages_that_are_only_linked_to_join_the_contents_once() {
        let tree = Tree::of(&[
            (INDEX, "* [One](one.md)"),
            ("docs/one.md", "[SDK](../sdk/README.md#install), [again](../sdk/README.md) and [code](../sdk/main.py)"),
            ("sdk/README.md", "# The SDK\n[Back](../docs/one.md), and [tests](tests.md)"),
            ("sdk/tests.md", "# Its tests"),
            ("sdk/main.py", ""),
        ]);
        let summary = with_linked_pages(&tree, summary(&tree));
        assert!(summary.ends_with("tests\n\n- [The SDK](sdk/README.md)\n- [Its tests](sdk/tests.md)"), "{summary}");
    }
}
