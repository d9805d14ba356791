//! Sets `cfg(loom)` for this crate alone. Setting it through rustc flags for all crates would also
//! change dependencies that check for it.

fn main() {
    println!("cargo::rustc-cfg=loom");
}
