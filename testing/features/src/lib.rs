//! Enables the same features of third-party crates in every build of the workspace.
//!
//! Invariant: this crate has no code, and no crate of the product depends on it outside its tests.
//!
//! Cargo derives a dependency's features from the selected packages, and compiles the dependency
//! and everything above it again for each new set. `cargo run` selects this crate as a default
//! member, and `cargo test --package …` as a dev-dependency. `tests/tidy/features.rs` reports what
//! the manifest lacks.
