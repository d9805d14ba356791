//! The folders show the architecture, as `docs/internals/architecture.md` describes it.

use std::collections::BTreeSet;
use std::path::Path;

use crate::sources::{cargo_metadata, root, tracked_files};

const TOP_FOLDERS: [&str; 11] = [
    "cerializer",
    "client",
    "common",
    "deploy",
    "docs",
    "engine",
    "gossip",
    "loadgen",
    "ring",
    "schema",
    "tests",
];

#[test]
fn the_top_level_has_only_the_folders_of_the_design() {
    let files = tracked_files();
    let folders = files.iter().filter_map(|file| Some(file.path.split_once('/')?.0));
    let visible: BTreeSet<&str> = folders.filter(|name| !name.starts_with('.')).collect();
    assert_eq!(visible, TOP_FOLDERS.into(), "a crate that programs share belongs in common/");
}

#[test]
fn no_other_part_of_the_product_depends_on_the_engine() {
    let (metadata, engine) = (cargo_metadata(), root().join("engine").canonicalize().unwrap());
    let is_in_engine = |path: &serde_json::Value| {
        path.as_str().is_some_and(|it| Path::new(it).canonicalize().unwrap().starts_with(&engine))
    };
    let packages = metadata["packages"].as_array().unwrap();
    let (inside, outside): (Vec<_>, Vec<_>) = packages
        .iter()
        .filter(|package| package["publish"].is_null())
        .partition(|package| is_in_engine(&package["manifest_path"]));
    assert!(!inside.is_empty() && !outside.is_empty(), "the engine has moved");
    for package in outside {
        for used in package["dependencies"].as_array().unwrap() {
            let (user, name) = (&package["name"], &used["name"]);
            assert!(!is_in_engine(&used["path"]), "{user} uses {name}: move that to common/");
        }
    }
}

#[test]
fn the_system_tests_are_only_rust() {
    for file in tracked_files().iter().filter(|file| file.path.starts_with("tests/system/")) {
        assert!(file.has_extension(&["rs"]), "{} belongs in tests/suites", file.path);
    }
}
