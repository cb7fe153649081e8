//! `cargo xtask macos`: checks on Linux that the program compiles for macOS.
//!
//! Invariant: a warning fails it too, since code that only Linux uses shows as unused there.

use crate::workspace::{BUILD_LIMIT, Workspace, run as run_command};

/// Nothing is linked, so the C code of dependencies needs no compiler for that system.
const SCRIPT: &str = r#"target=aarch64-apple-darwin
    test -d "$(rustc --print target-libdir --target $target)" || rustup target add $target
    export CC_aarch64_apple_darwin=true AR_aarch64_apple_darwin=true
    cargo clippy --locked --all-features --target $target --target-dir "$TARGET/macos" "$@" \
        -- -D warnings"#;

/// Runs the check, with further `options` for cargo.
///
/// # Errors
/// The program does not compile.
pub fn run(workspace: &Workspace, options: &[String]) -> Result<(), String> {
    run_command(
        workspace.shell(SCRIPT).arg("macos").args(options),
        BUILD_LIMIT,
    )
}
