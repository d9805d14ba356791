//! The tracked files, and as much of their syntax as the rules need.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// A file under version control, by its path from the root.
#[derive(Clone)]
pub(crate) struct TrackedFile {
    pub(crate) path: String,
}

impl TrackedFile {
    pub(crate) fn has_extension(&self, extensions: &[&str]) -> bool {
        let extension = Path::new(&self.path).extension().and_then(|extension| extension.to_str());
        extension.is_some_and(|extension| extensions.contains(&extension))
    }

    /// Whether the whole file is test code: a `tests` or `testing` module, or a file under
    /// `tests/`.
    pub(crate) fn is_test(&self) -> bool {
        ["/tests.rs", "/testing.rs"].iter().any(|name| self.path.ends_with(name))
            || self.path.contains("/tests/")
    }
}

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_path_buf()
}

/// Every tracked file that is text and still exists.
pub(crate) fn tracked_files() -> Vec<TrackedFile> {
    let paths = git_files().unwrap_or_else(|| files_under(&root()));
    let binary = ["gif", "png", "svg", "lock", "bin", "gz", "rdb"];
    let files: Vec<TrackedFile> = paths
        .into_iter()
        .map(|path| TrackedFile { path })
        .filter(|file| !file.has_extension(&binary) && root().join(&file.path).exists())
        .collect();
    assert!(!files.is_empty(), "no source file was found");
    files
}

/// `None` without git, or outside of a clone.
fn git_files() -> Option<Vec<String>> {
    let listed = Command::new("git").arg("ls-files").current_dir(root()).output().ok()?;
    let paths = String::from_utf8(listed.stdout).ok().filter(|paths| !paths.is_empty())?;
    Some(paths.lines().map(str::to_owned).collect())
}

/// The files below `folder` that `.gitignore` does not exclude, relative to the root.
fn files_under(folder: &Path) -> Vec<String> {
    let ignored = fs::read_to_string(root().join(".gitignore")).unwrap();
    let is_ignored = |name: &str| {
        ignored.lines().chain([".git"]).any(|pattern| match pattern.strip_prefix('*') {
            Some(suffix) => name.ends_with(suffix),
            None => name == pattern.trim_end_matches('/'),
        })
    };
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries
        .filter(|path| !is_ignored(&path.file_name().unwrap().to_string_lossy()))
        .flat_map(|path| {
            let relative = path.strip_prefix(root()).unwrap().display().to_string();
            if path.is_dir() { files_under(&path) } else { vec![relative] }
        })
        .collect()
}

/// The Rust files that are not generated.
fn rust_files() -> Vec<TrackedFile> {
    tracked_files()
        .into_iter()
        .filter(|f| f.has_extension(&["rs"]) && !f.path.contains("/generated/"))
        .collect()
}

/// The Rust files, without benches, examples, fuzz checks and these rules. Other tests are
/// included.
pub(crate) fn product_files() -> Vec<TrackedFile> {
    let excluded = ["tests/checks/tidy/", "tests/bench/", "/benches/", "/examples/", "tests/fuzz/"];
    rust_files()
        .into_iter()
        .filter(|file| !excluded.iter().any(|part| file.path.contains(part)))
        .collect()
}

/// Fails with one line for each finding of `check`, as `path:line: what`.
pub(crate) fn report(files: &[TrackedFile], check: impl Fn(&str, &str) -> Vec<(usize, String)>) {
    let root = root();
    let mut findings = String::new();
    for file in files {
        let text = fs::read_to_string(root.join(&file.path)).unwrap();
        for (line, what) in check(&file.path, &text) {
            writeln!(findings, "{}:{line}: {what}", file.path).unwrap();
        }
    }
    assert!(findings.is_empty(), "\n{findings}");
}

/// Lines with code in them, numbered from one, comments cut off.
pub(crate) fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.lines().enumerate().filter_map(|(at, line)| {
        let code = line.find("//").map_or(line, |comment| &line[..comment]);
        (!code.trim().is_empty()).then_some((at + 1, code))
    })
}

/// [`code_lines`] outside of inline test modules. A `mod tests;` declaration hides nothing.
pub(crate) fn non_test_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let (mut previous, mut in_tests) = ("", false);
    code_lines(text).filter(move |&(_, line)| {
        in_tests |= previous == "#[cfg(test)]" && has_word(line, "mod") && line.ends_with('{');
        previous = line;
        let is_test = in_tests;
        in_tests &= line != "}";
        !is_test
    })
}

pub(crate) fn has_word(line: &str, word: &str) -> bool {
    let part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back().is_some_and(part);
        let after = line[at + word.len()..].chars().next().is_some_and(part);
        !before && !after
    })
}

/// Line and target of every link of a Markdown page, code blocks left out.
pub(crate) fn links(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut fenced = false;
    for (at, line) in text.lines().enumerate() {
        fenced ^= line.trim_start().starts_with("```");
        let parts = line.split("](").skip(1).filter(|_| !fenced);
        found.extend(parts.filter_map(|part| Some((at + 1, part.split_once(')')?.0.to_owned()))));
        let definition = line.split_once("]: ").filter(|_| !fenced && line.starts_with('['));
        found.extend(definition.map(|(_, target)| (at + 1, target.to_owned())));
    }
    found
}

pub(crate) fn same_page(folder: &Path, path: &str) -> PathBuf {
    folder.join(Path::new(path).file_name().unwrap())
}

/// Whether the page has a heading with this anchor. The empty anchor always exists. A line number
/// in a source file is refused, since it would go stale unnoticed.
pub(crate) fn has_anchor(page: &Path, anchor: &str) -> bool {
    let text = || fs::read_to_string(page).unwrap();
    let is_its_heading =
        |line: &str| line.starts_with('#') && anchor_of(line.trim_matches(['#', ' '])) == anchor;
    match page.extension().and_then(|extension| extension.to_str()) {
        _ if anchor.is_empty() => true,
        Some("md") => text().lines().any(is_its_heading),
        Some("html") => text().contains(&format!(" id=\"{anchor}\"")),
        _ => false,
    }
}

/// The anchor that a heading gets: lower case, punctuation dropped, spaces turned to hyphens.
pub(crate) fn anchor_of(heading: &str) -> String {
    let kept = heading.chars().filter(|c| c.is_ascii_alphanumeric() || [' ', '-', '_'].contains(c));
    kept.map(|c| if c == ' ' { '-' } else { c.to_ascii_lowercase() }).collect()
}

pub(crate) fn cargo_metadata() -> Value {
    let out = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version", "1", "--no-deps", "--locked"])
        .current_dir(root())
        .output()
        .unwrap();
    assert!(out.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&out.stderr));
    let metadata: Value = serde_json::from_slice(&out.stdout).unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    let names: BTreeSet<&str> =
        packages.iter().map(|package| package["name"].as_str().unwrap()).collect();
    assert!(names.contains("piccolo-schema"), "the metadata names no crate of ours: {names:?}");
    metadata
}
