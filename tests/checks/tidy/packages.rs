//! Checks that the installable packages in `deploy/cargo` match what the project builds and tests.

use std::collections::BTreeMap;
use std::fs;

use crate::sources::{cargo_metadata, has_word, root};

/// Each package in `deploy/cargo`, and the folder whose `main.rs` it builds.
const PACKAGES: [(&str, &str); 3] =
    [("piccolo", "engine"), ("cerializer", "cerializer"), ("loadgen", "loadgen")];

#[test]
fn packages_have_the_version_of_the_project_and_its_profile_cases() {
    let (project, deployed) = (read("Cargo.toml"), read("deploy/cargo/Cargo.toml"));
    for (header, originals) in [
        ("[workspace.package]", &["[workspace.package]"][..]),
        ("[profile.release]", &["[profile.release]", "[profile.cases]"]),
        ("[profile.release.package]", &["[profile.cases.package]"]),
    ] {
        assert_eq!(
            settings(&deployed, &[header]),
            settings(&project, originals),
            "deploy/cargo/Cargo.toml: {header}"
        );
    }
}

#[test]
fn packages_lock_the_same_crates_as_the_project() {
    let project = read("Cargo.lock");
    let deployed = read("deploy/cargo/Cargo.lock");
    assert!(
        deployed
            .lines()
            .filter(|line| line.starts_with("checksum"))
            .all(|sum| project.contains(sum)),
        "in deploy/cargo: cp ../../Cargo.lock . && cargo update --workspace"
    );
}

#[test]
fn packages_depend_on_the_crates_that_their_programs_use() {
    for (package, folder) in PACKAGES {
        let main = read(&format!("{folder}/src/main.rs"));
        let deployed = dependencies(&format!("deploy/cargo/{package}"));
        for name in dependencies(folder).iter().filter(|name| has_word(&main, name)) {
            let is_crate = main.contains(&format!("{name}::"));
            assert!(!is_crate || deployed.contains(name), "deploy/cargo/{package} lacks {name}");
        }
    }
}

#[test]
fn every_publishable_crate_has_the_licenses() {
    let metadata = cargo_metadata();
    let packages = metadata["packages"].as_array().unwrap();
    for package in packages.iter().filter(|package| package["publish"].is_null()) {
        for license in ["LICENSE-APACHE", "LICENSE-MIT"] {
            let path = package["manifest_path"].as_str().unwrap().replace("Cargo.toml", license);
            let is_there = fs::read_to_string(&path).is_ok_and(|text| text == read(license));
            assert!(is_there, "ln -s ../{license} {path}");
        }
    }
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap()
}

/// The lines of a manifest from `head` to the next empty one.
fn table<'a>(manifest: &'a str, header: &str) -> Vec<&'a str> {
    let (_, rest) = manifest.split_once(header).unwrap();
    rest.lines().skip(1).take_while(|line| !line.is_empty()).collect()
}

/// The settings of these tables, of which a later one overrides an earlier one.
fn settings<'a>(manifest: &'a str, headers: &[&str]) -> BTreeMap<&'a str, &'a str> {
    let lines = headers.iter().flat_map(|header| table(manifest, header));
    lines.filter_map(|line| line.split_once(" = ")).filter(|(key, _)| *key != "inherits").collect()
}

/// The dependencies of the package in `folder`, spelled as in Rust code.
fn dependencies(folder: &str) -> Vec<String> {
    let manifest = read(&format!("{folder}/Cargo.toml"));
    let name = |line: &str| line.split(['.', ' ']).next().unwrap().replace('-', "_");
    table(&manifest, "[dependencies]").into_iter().map(name).collect()
}
