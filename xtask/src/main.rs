//! Checks that the compiler does not make: `cargo xtask tidy`.

mod tidy;

use std::process::ExitCode;

fn main() -> ExitCode {
    if std::env::args().skip(1).eq(["tidy"]) {
        return tidy::run();
    }
    eprintln!("usage: cargo xtask tidy");
    ExitCode::from(2)
}
