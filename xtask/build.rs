//! Uses `syn`, whose features the manifest sets, so that Cargo does not report it as unused.
//!
//! Invariant: this script builds nothing.

use syn as _;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
