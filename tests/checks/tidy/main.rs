//! The repository's rules as tests: layers, `unsafe`, line width and links.
//!
//! The rules read the files that git tracks, or every file in a source archive.

#![expect(clippy::unwrap_used, reason = "this is a test all through, its helpers included")]

mod default_build;
mod deployment;
mod features;
mod layers;
mod layout;
mod node_interface;
mod packages;
mod parameters;
mod portability;
mod register;
mod requests;
mod settings;
mod sources;

use std::fmt::Write as _;
use std::fs;

use sources::{
    TrackedFile, anchor_of, cargo_metadata, code_lines, has_anchor, has_word, links,
    non_test_lines, product_files, report, root, same_page, tracked_files,
};

/// The maximum width of a line of code or prose, the same as in `rustfmt.toml`.
const LINE_COLUMNS_MAX: usize = 100;
/// Pages generated from the code, with one line per listed item.
const GENERATED_PAGES: &[&str] = &["docs/reference/commands.md"];

/// The allowed dependencies between the product's crates, as in `docs/internals/architecture.md`,
/// without the prefix `piccolo-`.
const ALLOWED_DEPENDENCIES: &[(&str, &str)] = &[
    ("schema", ""),
    ("program", ""),
    ("http", ""),
    ("tls", ""),
    ("os", ""),
    ("ring", "schema"),
    ("gossip", "schema"),
    ("client", "schema tls resp"),
    ("text", "schema"),
    ("resp", "schema"),
    ("json", ""),
    ("rdb", "schema json"),
    ("script", "resp"),
    ("store", "schema os ring"),
    ("wal", "schema ring gossip store"),
    ("command", "schema ring text resp json rdb script store"),
    ("admin-api", "schema gossip text"),
    ("core", "schema ring gossip text resp store wal command admin-api"),
    ("cli", "schema os program tls text resp json rdb store wal command admin-api"),
    (
        "engine",
        "schema os program http tls ring gossip text resp rdb script store wal command core \
         admin-api cli",
    ),
    ("cerializer", "schema program http tls client resp"),
    ("loadgen", "schema os program tls client resp text"),
];

/// The only files that may contain `unsafe`. Each has a single purpose.
const UNSAFE_FILES: &[&str] = &[
    "engine/store/src/allocator.rs",
    "engine/store/src/allocator/entries.rs",
    "engine/store/src/allocator/slab_pool.rs",
    "engine/store/src/allocator/slabs.rs",
    "engine/store/src/buckets.rs",
    "engine/store/src/prefetch.rs",
    "engine/store/src/raw.rs",
    "common/os/src/libc_calls.rs",
    "common/os/src/linux/memory.rs",
    "common/os/src/linux/scheduler.rs",
    "common/os/src/portable/memory.rs",
    "common/os/src/tests/memory.rs",
    "engine/script/src/luau/stack.rs",
    "engine/script/src/luau/state.rs",
];

/// The folders of the sans-IO crates: no clock, no socket, no thread.
const PURE: &[&str] = &[
    "schema",
    "ring",
    "gossip",
    "common/http",
    "common/text",
    "common/resp",
    "engine/json",
    "engine/rdb",
    "engine/script",
    "engine/store",
    "engine/wal",
    "engine/command",
    "engine/admin-api",
    "engine/core",
];

/// Names that sans-IO code must not use.
const IMPURE: &[&str] = &[
    "mio::",
    "std::net::Tcp",
    "std::net::Udp",
    "std::net::{Tcp",
    "std::net::{Udp",
    "std::os::unix::net",
    "std::thread",
    "std::fs",
    "std::process",
    "std::env",
    "socket2",
    "tokio",
    "hyper::",
    "core_affinity",
    "signal_hook",
    "Instant::now",
    "SystemTime",
];

#[test]
fn crates_have_only_the_allowed_dependencies() {
    let metadata = cargo_metadata();
    let mut findings = String::new();
    let packages = metadata["packages"].as_array().unwrap();
    // The packages of tests and benchmarks are not published, and may use any crate.
    for package in packages.iter().filter(|package| package["publish"].is_null()) {
        let name = package["name"].as_str().unwrap().trim_start_matches("piccolo-");
        let Some((_, allowed)) = ALLOWED_DEPENDENCIES.iter().find(|(package, _)| *package == name)
        else {
            writeln!(findings, "{name}: add it to ALLOWED_DEPENDENCIES").unwrap();
            continue;
        };
        for dependency in package["dependencies"].as_array().unwrap() {
            let used = dependency["name"].as_str().unwrap().trim_start_matches("piccolo-");
            if dependency["path"].is_string() && !allowed.split(' ').any(|name| name == used) {
                writeln!(findings, "{name} may not depend on {used}").unwrap();
            }
        }
    }
    assert!(findings.is_empty(), "\n{findings}");
}

#[test]
fn pure_crates_depend_on_nothing_that_does_io() {
    let metadata = cargo_metadata();
    let driver = ["mio", "socket2", "tokio", "hyper", "hyper-util", "core_affinity", "signal-hook"];
    let pure = PURE.iter().map(|folder| format!("piccolo-{}", folder.rsplit('/').next().unwrap()));
    let pure: Vec<String> = pure.collect();
    let mut seen = 0;
    for package in metadata["packages"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap();
        if !pure.iter().any(|pure| pure == name) {
            continue;
        }
        seen += 1;
        for dependency in package["dependencies"].as_array().unwrap() {
            let dependency_name = dependency["name"].as_str().unwrap();
            assert!(
                !driver.contains(&dependency_name),
                "{name} is pure and may not depend on {dependency_name}"
            );
        }
    }
    assert_eq!(seen, pure.len(), "a pure crate changed its name");
}

#[test]
fn methods_of_shard_are_defined_in_two_files() {
    let allowed_files = ["engine/core/src/shard.rs", "engine/core/src/shard/turn.rs"];
    report(&product_files(), |path, text| {
        code_lines(text)
            .filter(|(_, line)| {
                line.trim_start().starts_with("impl") && !allowed_files.contains(&path)
            })
            .filter(|(_, line)| line.ends_with(" Shard {") || line.ends_with("::Shard {"))
            .map(|(at, _)| (at, "methods of Shard: give them to one of its parts".to_owned()))
            .collect()
    });
}

#[test]
fn nodes_locate_keys_only_by_the_locator_of_their_cluster() {
    let mut files = product_files();
    files.retain(|file| file.path.starts_with("engine/") && !file.is_test());
    report(&files, |_, text| {
        non_test_lines(text)
            .filter(|(_, line)| line.contains(".home(") || line.contains("database.slot()"))
            .map(|(at, _)| (at, "ignores the cluster's settings: ask its Locator".to_owned()))
            .collect()
    });
}

#[test]
fn text_is_ascii() {
    report(&tracked_files(), |path, text| {
        let is_license = path.contains("LICENSE-");
        text.lines()
            .enumerate()
            .filter_map(|(at, line)| {
                let non_ascii = line.chars().find(|c| !c.is_ascii() && !is_license)?;
                Some((at + 1, format!("{non_ascii:?} is not ASCII")))
            })
            .collect()
    });
}

#[test]
fn lines_of_code_fit() {
    let code: Vec<TrackedFile> = tracked_files()
        .into_iter()
        .filter(|file| file.has_extension(&["rs", "capnp", "sh", "py"]))
        .collect();
    report(&code, |path, text| {
        let generated = path.contains("/generated/");
        text.lines().enumerate().filter(|_| !generated).filter_map(too_long).collect()
    });
}

#[test]
fn lines_of_prose_fit() {
    // Tables and code blocks cannot be wrapped.
    let pages: Vec<TrackedFile> = tracked_files()
        .into_iter()
        .filter(|file| {
            file.has_extension(&["md"]) && !GENERATED_PAGES.contains(&file.path.as_str())
        })
        .collect();
    report(&pages, |_, text| {
        let mut in_code = false;
        text.lines()
            .enumerate()
            .filter(|(_, line)| {
                let start = line.trim_start();
                in_code ^= start.starts_with("```");
                !in_code && !start.starts_with('|')
            })
            .filter_map(too_long)
            .collect()
    });
}

#[test]
fn no_marker_of_unfinished_work_remains() {
    // Spelled in halves so that the check does not flag this file.
    let marks =
        [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("XX", "X:"), concat!("HA", "CK")];
    report(&tracked_files(), |_, text| {
        text.lines()
            .enumerate()
            .filter_map(|(at, line)| {
                let mark = marks.iter().find(|mark| has_word(line, mark))?;
                Some((at + 1, format!("{mark}: do it now, or file an issue")))
            })
            .collect()
    });
}

#[test]
fn only_the_listed_files_contain_unsafe_code() {
    let word = concat!("un", "safe");
    report(&product_files(), |path, text| {
        let allowed = UNSAFE_FILES.contains(&path);
        code_lines(text)
            .filter_map(|(at, line)| {
                let found = !allowed && has_word(line, word);
                found.then(|| (at, format!("{word} outside of UNSAFE_FILES in tests/checks/tidy")))
            })
            .collect()
    });
}

#[test]
fn pure_code_does_no_io() {
    let pure: Vec<TrackedFile> = product_files()
        .into_iter()
        .filter(|file| PURE.iter().any(|folder| file.path.starts_with(&format!("{folder}/src/"))))
        // `Token::read` has to be in the crate of its type.
        .filter(|file| !file.is_test() && file.path != "engine/admin-api/src/token.rs")
        .collect();
    assert!(pure.len() > 10, "the list PURE no longer matches the tree");
    report(&pure, |_, text| {
        non_test_lines(text)
            .filter_map(|(at, line)| {
                let name = IMPURE.iter().find(|name| line.contains(*name))?;
                Some((at, format!("{name} in pure code; it belongs to engine/src/io")))
            })
            .collect()
    });
}

#[test]
fn only_the_io_module_uses_mio() {
    let elsewhere: Vec<TrackedFile> = product_files()
        .into_iter()
        .filter(|file| file.path.starts_with("engine/") && !file.path.starts_with("engine/src/io"))
        // The command line's client socket is no part of a node.
        .filter(|file| file.path != "engine/cli/src/transfer/remote/socket.rs")
        .collect();
    report(&elsewhere, |_, text| {
        code_lines(text)
            .filter_map(|(at, line)| {
                let name = ["mio::", "socket2::"].into_iter().find(|name| line.contains(name))?;
                Some((at, format!("{name} outside of engine/src/io")))
            })
            .collect()
    });
}

#[test]
fn links_in_documents_resolve() {
    let root = root();
    let pages: Vec<TrackedFile> =
        tracked_files().into_iter().filter(|file| file.has_extension(&["md"])).collect();
    report(&pages, |path, text| {
        let folder = root.join(path).parent().unwrap().to_path_buf();
        links(text)
            .into_iter()
            .filter_map(|(at, link)| {
                let outside = link.contains("://") || link.starts_with("mailto:");
                let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
                let target =
                    if file.is_empty() { same_page(&folder, path) } else { folder.join(file) };
                if outside || (target.exists() && has_anchor(&target, anchor)) {
                    return None;
                }
                Some((at, format!("link to {link} leads nowhere")))
            })
            .collect()
    });
}

#[test]
fn every_document_is_reached_from_the_index() {
    let index = fs::read_to_string(root().join("docs/SUMMARY.md")).unwrap();
    let files = tracked_files();
    let mut manual = String::new();
    for file in files.iter().filter(|file| file.has_extension(&["md"])) {
        let outside = format!("../{}", file.path);
        let page = file.path.strip_prefix("docs/").unwrap_or(&outside);
        let is_listed = index.contains(&format!("]({page})"));
        assert!(is_listed || page == "SUMMARY.md", "docs/SUMMARY.md does not list {page}");
        manual.push_str(&fs::read_to_string(root().join(&file.path)).unwrap());
    }
    for picture in files.iter().filter_map(|file| file.path.strip_prefix("docs/pictures/")) {
        assert!(manual.contains(picture), "no page links to {picture}");
    }
}

#[test]
fn the_helpers_find_what_the_rules_look_for() {
    assert!(has_word("    // XYZ: later", "XYZ") && !has_word("    aXYZ", "XYZ"));
    assert_eq!(links("a [b](c.md) d\n[e](f#g)"), [(1, "c.md".to_owned()), (2, "f#g".to_owned())]);
    assert_eq!(code_lines("// a\nb // c\n").collect::<Vec<_>>(), [(2, "b ")]);
    assert_eq!(anchor_of("Must show: the `ring`"), "must-show-the-ring");
}

#[test]
fn only_inline_test_modules_are_exempt_from_the_layer_rules() {
    let text = "#[cfg(test)]\nmod tests;\na\n#[cfg(test)]\nmod inline {\n    b\n}\nc\n";
    let kept: Vec<&str> = non_test_lines(text).map(|(_, line)| line).collect();
    assert_eq!(kept, ["#[cfg(test)]", "mod tests;", "a", "#[cfg(test)]", "c"]);
}

/// Returns a finding if the line is too long.
fn too_long((at, line): (usize, &str)) -> Option<(usize, String)> {
    let columns = line.chars().count();
    let long = columns > LINE_COLUMNS_MAX;
    long.then(|| (at + 1, format!("{columns} columns, at most {LINE_COLUMNS_MAX}")))
}
