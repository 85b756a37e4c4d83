//! The scan agrees with what the installed compiler really does to small programs.

use std::io::Write as _;
use std::process::{Command, Stdio};

use super::scan;

/// Each `case` returns 2 unless it is miscompiled.
const PROGRAM: &str = r"
#[derive(Clone, Copy)]
pub struct Large(usize, usize, usize);
const ZERO: Large = Large(0, 0, 0);

#[inline(never)]
pub fn case(by_value: &dyn Fn(Large) -> usize, by_reference: &dyn Fn(&Large, u8) -> usize, n: usize) -> usize {
    let large = Large(n, n, 0);
    BODY
}

fn main() {
    use std::hint::black_box;
    let increment = |mut large: Large| { large.2 += 1; black_box(&mut large).2 };
    std::process::exit(case(black_box(&increment), black_box(&|large, _| large.2 + 1), black_box(2)) as i32);
}";

/// Returns the scan's findings, and whether the program computed a wrong result.
fn compile_and_run(body: &str) -> (Vec<String>, bool) {
    let directory = tempfile::tempdir().unwrap();
    let mut rustc = Command::new("rustc");
    rustc.args([
        "-",
        "-O",
        "--edition=2024",
        "--crate-name=case",
        "--emit=mir,link",
        "-Awarnings",
        "--out-dir",
    ]);
    let mut rustc = rustc.arg(directory.path()).stdin(Stdio::piped()).spawn().unwrap();
    rustc.stdin.take().unwrap().write_all(PROGRAM.replace("BODY", body).as_bytes()).unwrap();
    assert!(rustc.wait().unwrap().success());
    let scan = scan(&std::fs::read(directory.path().join("case.mir")).unwrap()[..]).unwrap();
    assert!(scan.calls > 0, "no closure call was recognised in {body}");
    (scan.findings, Command::new(directory.path().join("case")).status().unwrap().code() != Some(2))
}

#[test]
fn every_miscompiled_case_is_found() {
    for body in [
        "by_value(ZERO) + by_value(ZERO)",
        "by_value(Large(0, 0, 0)) + by_value(Large(0, 0, 0))",
        "by_value(large) + by_value(large)",
        "let mut sum = by_value(large); for _ in 1..n { sum += by_value(large) } sum",
        "let mut sum = 0; for _ in 0..n { sum += by_value(large) } sum",
    ] {
        let (findings, is_wrong) = compile_and_run(body);
        assert!(!is_wrong || !findings.is_empty(), "{body}");
    }
}

#[test]
fn references_and_fresh_arguments_are_not_findings() {
    for body in [
        "by_reference(&large, 1) + by_reference(&large, 1)",
        "by_value(large) + by_value(ZERO)",
        "let mut sum = 0; for i in 0..n { sum += by_value(Large(i, 0, 0)) } sum",
    ] {
        assert_eq!(compile_and_run(body), (vec![], false), "{body}");
    }
}

/// Holds with any compiler, including one that has the fix.
#[test]
fn a_tuple_that_two_calls_share_is_a_finding() {
    let mir = "fn queues() -> () {
    let mut _7: (&str, Value);

    bb0: {
        _7 = (const \"a\", const Value::Null);
        _5 = <{closure@a.rs} as Fn<(&str, Value)>>::call(move _6, copy _7) -> [return: bb1, unwind continue];
    }

    bb1: {
        _8 = <{closure@a.rs} as Fn<(&str, Value)>>::call(move _9, move _7) -> [return: bb2, unwind continue];
    }
}";
    let scan = scan(mir.as_bytes()).unwrap();
    assert_eq!(scan.calls, 2);
    assert_eq!(scan.findings, ["fn queues shares the closure arguments (&str, Value)"]);
}
