//! The tracked files, and as much of their syntax as the rules need.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// A file under version control, by its path from the root.
#[derive(Clone)]
pub(crate) struct Tracked {
    pub(crate) path: String,
}

impl Tracked {
    pub(crate) fn is(&self, endings: &[&str]) -> bool {
        let ending = Path::new(&self.path).extension().and_then(|ending| ending.to_str());
        ending.is_some_and(|ending| endings.contains(&ending))
    }

    /// Whether the whole file is tests: a module `tests`, or a case of its own.
    pub(crate) fn is_test(&self) -> bool {
        ["/tests.rs", "/testing.rs"].iter().any(|name| self.path.ends_with(name))
            || self.path.contains("/tests/")
    }
}

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_path_buf()
}

/// Every tracked file that is text and still exists.
pub(crate) fn tracked() -> Vec<Tracked> {
    let list = Command::new("git").args(["ls-files"]).current_dir(root()).output().unwrap();
    assert!(list.status.success(), "git ls-files: {}", String::from_utf8_lossy(&list.stderr));
    let list = String::from_utf8(list.stdout).unwrap();
    let binary = ["png", "svg", "lock", "bin", "gz"];
    let files: Vec<Tracked> = list
        .lines()
        .map(|path| Tracked { path: path.to_owned() })
        .filter(|file| !file.is(&binary) && root().join(&file.path).exists())
        .collect();
    assert!(!files.is_empty(), "git lists no file");
    files
}

/// The Rust files that people wrote.
pub(crate) fn rust() -> Vec<Tracked> {
    tracked().into_iter().filter(|f| f.is(&["rs"]) && !f.path.contains("/generated/")).collect()
}

/// The Rust files of the product: its tests, benches and examples left out.
pub(crate) fn product() -> Vec<Tracked> {
    let aside = ["tests/cases/", "/benches/", "/examples/", "tests/fuzz/"];
    rust().into_iter().filter(|file| !aside.iter().any(|part| file.path.contains(part))).collect()
}

/// Fails with one line for each finding of `check`, as `path:line: what`.
pub(crate) fn report(files: &[Tracked], check: impl Fn(&str, &str) -> Vec<(usize, String)>) {
    let root = root();
    let mut wrong = String::new();
    for file in files {
        let text = fs::read_to_string(root.join(&file.path)).unwrap();
        for (line, what) in check(&file.path, &text) {
            writeln!(wrong, "{}:{line}: {what}", file.path).unwrap();
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
}

/// The part of `text` in front of its inline tests.
pub(crate) fn without_tests(text: &str) -> &str {
    match text.find("\n#[cfg(test)]\nmod ") {
        Some(at) => &text[..=at],
        None => text,
    }
}

/// Lines with code in them, numbered from one, comments cut off.
pub(crate) fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.lines().enumerate().filter_map(|(at, line)| {
        let code = line.find("//").map_or(line, |comment| &line[..comment]);
        (!code.trim().is_empty()).then_some((at + 1, code))
    })
}

pub(crate) fn first_word(text: &str) -> &str {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next().unwrap_or_default()
}

pub(crate) fn has_word(line: &str, word: &str) -> bool {
    let part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back().is_some_and(part);
        let after = line[at + word.len()..].chars().next().is_some_and(part);
        !before && !after
    })
}

/// Line, name and length of every function in formatted Rust. Nested ones count by themselves.
pub(crate) fn functions(text: &str) -> Vec<(usize, String, usize)> {
    let lines: Vec<&str> = text.lines().collect();
    let mut found = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        let Some(name) = function_name(line) else { continue };
        let indent = line.len() - line.trim_start().len();
        let end = format!("{}}}", " ".repeat(indent));
        let closes = |line: &&str| line.trim_end() == end || line.trim_end() == format!("{end},");
        let one_line = line.trim_end().ends_with('}') || line.trim_end().ends_with(';');
        let length = if one_line { 1 } else { body_lines(&lines[at..], indent, closes) };
        found.push((at + 1, name, length));
    }
    found
}

/// Lines up to the one that closes a function, or to the `;` of one without a body.
fn body_lines(lines: &[&str], indent: usize, closes: impl Fn(&&str) -> bool) -> usize {
    let open = lines.iter().position(|line| line.trim_end().ends_with('{'));
    let bodiless = lines.iter().position(|line| {
        line.trim_end().ends_with(';') && line.len() - line.trim_start().len() <= indent
    });
    match (open, bodiless) {
        (Some(open), Some(end)) if end < open => end + 1,
        (None, end) => end.map_or(1, |end| end + 1),
        _ => lines.iter().position(closes).map_or(lines.len(), |end| end + 1),
    }
}

fn function_name(line: &str) -> Option<String> {
    let mut words = line.split_whitespace();
    let mut word = words.next()?;
    while word.starts_with("pub") || ["const", "async", "unsafe", "extern"].contains(&word) {
        word = words.next()?;
    }
    if word != "fn" {
        return None;
    }
    let name: String =
        words.next()?.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect();
    (!name.is_empty()).then_some(name)
}

/// Line and target of every inline link of a Markdown page, code blocks left out.
pub(crate) fn links(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut fenced = false;
    for (at, line) in text.lines().enumerate() {
        fenced ^= line.trim_start().starts_with("```");
        let parts = line.split("](").skip(1).filter(|_| !fenced);
        found.extend(parts.filter_map(|part| Some((at + 1, part.split_once(')')?.0.to_owned()))));
    }
    found
}

pub(crate) fn root_page(folder: &Path, path: &str) -> PathBuf {
    folder.join(Path::new(path).file_name().unwrap())
}

/// Whether the page has a heading whose anchor is `anchor`; any page has the empty one.
pub(crate) fn has_anchor(page: &Path, anchor: &str) -> bool {
    if anchor.is_empty() || page.extension().is_none_or(|ending| ending != "md") {
        return true;
    }
    let text = fs::read_to_string(page).unwrap();
    text.lines()
        .any(|line| line.starts_with('#') && anchor_of(line.trim_matches(['#', ' '])) == anchor)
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
