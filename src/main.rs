//! The program's entry point.
//!
//! Invariant: `main` only calls [`headcount::run`], which is not generic. A future is compiled in
//! the crate that polls it, so polling here would compile half of the library again.

use std::process::ExitCode;

fn main() -> ExitCode {
    headcount::run(std::env::args_os())
}
