//! Compiles the C shim that raises Luau errors, which Rust cannot do, and Luau's number formatting.
//!
//! It also compiles Luau itself wherever the compiler could use a fused multiply-add, which rounds
//! `a - floor(a / b) * b` once instead of twice: `1 % 0.1` would not be 0. `mlua-sys` takes flags
//! only from the environment, which a package cannot set for `cargo install --git`.

use std::env;
use std::process::Command;

/// The argument with which this program compiles only Luau.
const ONLY_LUAU: &str = "--only-luau";

fn main() {
    if env::args().any(|it| it == ONLY_LUAU) {
        return luau0_src::Build::new().build().print_cargo_metadata();
    }
    println!("cargo::rerun-if-changed=src/luau/raise.c");
    println!("cargo::rerun-if-changed=src/luau/numbers.cpp");
    println!("cargo::rerun-if-changed=src/luau/fma_probe.cpp");
    cc::Build::new().file("src/luau/raise.c").flag("-fexceptions").compile("raise");
    cc::Build::new().cpp(true).std("c++17").file("src/luau/numbers.cpp").compile("numbers");
    if may_use_fma() {
        compile_luau_without_fma();
    }
}

/// Plain x86-64 has no such instruction. There the copy of `mlua-sys` serves, which Cargo keeps
/// when this package changes.
fn may_use_fma() -> bool {
    let mut probe = cc::Build::new();
    probe.cpp(true).cargo_warnings(false).file("src/luau/fma_probe.cpp").try_expand().is_err()
}

/// With `-march=x86-64-v3`, `mlua-sys` has a copy too, but the linker reaches this one first.
fn compile_luau_without_fma() {
    let flags = env::var("LUAU_CXXFLAGS").unwrap_or_default();
    // Only a child's environment can be changed without `unsafe`.
    let mut child = Command::new(env::current_exe().expect("the build script has a path"));
    child.arg(ONLY_LUAU).env("LUAU_CXXFLAGS", format!("{flags} -ffp-contract=off"));
    // These two save build time, as the profiles do for `mlua-sys`.
    child.env("DEBUG", "false");
    if env::var("OPT_LEVEL").is_ok_and(|it| it == "3") {
        child.env("OPT_LEVEL", "2");
    }
    let status = child.status().expect("the build script can start itself");
    assert!(status.success(), "cannot compile Luau");
}
