//! Checks that the compiler does not make: `cargo xtask tidy` and `cargo xtask scan-mir`.

mod mir;
mod tidy;

use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.split_first() {
        Some((command, [])) if command == "tidy" => tidy::run(),
        Some((command, paths)) if command == "scan-mir" => mir::run(paths),
        _ => {
            eprintln!("usage: cargo xtask tidy | cargo xtask scan-mir FILE.mir...");
            ExitCode::from(2)
        }
    }
}
