//! The programs under test: named by environment variables, or built like this test executable.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use super::process::run_ok;

/// The server.
#[track_caller]
pub(crate) fn piccolo() -> PathBuf {
    path_from_env("PICCOLO_BIN").unwrap_or_else(|| built_path("piccolo"))
}

/// The load generator.
#[track_caller]
pub(crate) fn loadgen() -> PathBuf {
    path_from_env("PICCOLO_LOADGEN").unwrap_or_else(|| built_path("loadgen"))
}

/// The REST gateway.
#[track_caller]
pub(crate) fn cerializer() -> PathBuf {
    path_from_env("PICCOLO_CERIALIZER").unwrap_or_else(|| built_path("cerializer"))
}

/// The example of the native client.
#[track_caller]
pub(crate) fn tour() -> PathBuf {
    path_from_env("PICCOLO_TOUR").unwrap_or_else(|| built_path("examples/tour"))
}

/// The program of `tests/compat/rust-clients`.
#[track_caller]
pub(crate) fn rust_clients() -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    let package = "piccolo-rust-clients";
    path_from_env("PICCOLO_RUST_CLIENTS")
        .unwrap_or_else(|| BUILT.get_or_init(|| build(&["--package", package])).join(package))
}

#[track_caller]
fn path_from_env(variable: &str) -> Option<PathBuf> {
    let path = PathBuf::from(env::var_os(variable)?);
    assert!(path.is_file(), "{variable} names {}, which is not a file", path.display());
    // Nodes run in their test's folder.
    std::path::absolute(path).ok()
}

/// `cargo test --test system` does not build the programs of other packages, so they may be stale.
fn built_path(name: &str) -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    let is_feature_on = piccolo_os::IS_PORTABLE && cfg!(target_os = "linux");
    let features = if is_feature_on { "--features=portable" } else { "--features=" };
    // Selecting a test enables the dev-dependencies' features, so that `cargo test` and this
    // command share every artifact.
    let selection = ["--bins", "--example", "tour", "--test", "system", features];
    BUILT.get_or_init(|| build(&selection)).join(name)
}

/// Builds with the profile and the target directory of this executable. Returns the profile's
/// directory.
fn build(selection: &[&str]) -> PathBuf {
    let executable = env::current_exe().expect("the path of the test executable");
    let directory = executable.ancestors().nth(2).expect("TARGET/PROFILE/deps/EXECUTABLE");
    let profile = directory.file_name().filter(|name| *name != "debug").unwrap_or("test".as_ref());
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| env!("CARGO").into()));
    cargo.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    cargo.args(["build", "--profile"]).arg(profile).args(selection);
    cargo.arg("--target-dir").arg(directory.parent().expect("the target directory"));
    // ring's build script watches the variables that cargo sets for this test. With them, this
    // build and the next one from a shell would each rebuild ring and all that depends on it.
    for name in env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
    run_ok(&mut cargo);
    directory.to_path_buf()
}
