//! Builds the functions that raise errors of Luau, which Rust cannot.

fn main() {
    println!("cargo::rerun-if-changed=src/luau/raise.c");
    cc::Build::new().file("src/luau/raise.c").flag("-fexceptions").compile("raise");
}
