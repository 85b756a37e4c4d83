//! The summaries of errors as libraries write them.

use super::*;

const ZOD_3: &str = r#"ZodError: [
  {
    "code": "invalid_type",
    "expected": "number",
    "received": "undefined",
    "path": [
      "items",
      0,
      "price"
    ],
    "message": "Required"
  }
]
    at get error [as error] (file:///app/node_modules/zod/v3/types.js:39:31)"#;
/// Cut in its second issue.
const ZOD_4: &str = r#"ZodError: [
  {
    "expected": "string",
    "code": "invalid_type",
    "path": [
      "to"
    ],
    "message": "Invalid input: expected string, received undefined"
  },
  {
    "expec"#;
const PRISMA_IN_PRODUCTION: &str =
    "PrismaClientKnownRequestError: \nInvalid `prisma.user.create()` invocation:


Unique constraint failed on the fields: (`email`)
    at async handler (/app/worker.js:9:3)
Code: P2002";
const PRISMA_WITH_ARGUMENTS: &str = "
Invalid `prisma.user.create()` invocation in
C:\\app\\worker.js:9:21

  8 async function handler(job) {
→ 9   await prisma.user.create({
        data: {
      +   email: String
        }
      })

Argument `email` is missing.";
const TASK_GROUP: &str = r#"  + Exception Group Traceback (most recent call last):
  |   File "a.py", line 4, in main
  |     async with asyncio.TaskGroup() as group:
  | ExceptionGroup: unhandled errors in a TaskGroup (2 sub-exceptions)
  +-+---------------- 1 ----------------
    | Traceback (most recent call last):
    |   File "a.py", line 2, in f
    | KeyError: 'to'
    +---------------- 2 ----------------
    | OSError: no route
    +------------------------------------
"#;
const FRAMES: &str = "Traceback (most recent call last):\n  File \"a.py\", line 1\n    f()\n";

#[track_caller]
fn check(error: &str, expected: &str) {
    let summarized = with_summary(error);
    assert_eq!(summarized.lines().next(), Some(expected));
    assert!(expected.len() <= SUMMARY_BYTES_MAX);
    assert_eq!(summarized.lines().last(), error.lines().last());
    assert_eq!(with_summary(&summarized), summarized);
}

#[test]
fn a_line_that_only_introduces_the_message_is_completed() {
    check(ZOD_3, "ZodError: items.price: Required");
    check(ZOD_4, "ZodError: to: Invalid input: expected string, received undefined");
    check(
        PRISMA_IN_PRODUCTION,
        "PrismaClientKnownRequestError: prisma.user.create(): Unique constraint failed on the fields: (`email`) \
         [code P2002]",
    );
    check(PRISMA_WITH_ARGUMENTS, "prisma.user.create(): Argument `email` is missing.");
    check("Error: {\n  \"message\": \"Not Found\"\n}", "Error: Not Found");
    check("Error: invalid order:\n\n  no items\n    at f", "Error: invalid order: no items");
}

#[test]
fn the_code_and_the_innermost_cause_are_added_unless_the_line_has_them() {
    check(
        "TypeError: fetch failed\n    at f\nCaused by: AggregateError\nCode: ECONNREFUSED\n\
         Caused by: Error: connect ECONNREFUSED ::1:80\nCode: ECONNREFUSED",
        "TypeError: fetch failed (caused by Error: connect ECONNREFUSED ::1:80)",
    );
    check(
        "TypeError: fetch failed\nCaused by: SocketError: other side closed\nCode: UND_ERR_SOCKET",
        "TypeError: fetch failed (caused by SocketError: other side closed [code UND_ERR_SOCKET])",
    );
    check(
        "Error: save: deadlock\nCaused by: error: deadlock\nCode: 40P01",
        "Error: save: deadlock [code 40P01]",
    );
    check(
        &format!("Error: bad\nCaused by: {ZOD_3}"),
        "Error: bad (caused by ZodError: items.price: Required)",
    );
    check("app.Declined\nCaused by: KeyError: 'to'", "app.Declined: (caused by KeyError: 'to')");
}

#[test]
fn a_long_message_leaves_room_for_its_cause_and_is_cut_wherever_its_ids_end() {
    for id in ["7", "1234567"] {
        check(
            &format!("Error: row {id} of{}\nCaused by: error: deadlock", " a b c".repeat(100)),
            &format!("Error: row {id} of a b c a b (caused by error: deadlock)"),
        );
    }
    let long = "€".repeat(100);
    let code = "C".repeat(CODE_BYTES_MAX);
    let summary =
        summary(&format!("{long}\nCode: {code}\nCaused by: x{long}\nCode: {code}")).expect("a cause");
    assert!(summary.len() <= SUMMARY_BYTES_MAX && summary.ends_with("C])"), "{summary}");
}

#[test]
fn a_traceback_is_headed_by_its_last_exception_and_what_that_was_raised_from() {
    let first = format!("{FRAMES}KeyError: 'to'\n");
    let chained = |link: &str| format!("{first}\n{link}\n\n{FRAMES}OSError: no\nroute\n");
    check(&first, "KeyError: 'to'");
    check(&chained("During handling of the above exception, another exception occurred:"), "OSError: no");
    check(
        &chained("The above exception was the direct cause of the following exception:"),
        "OSError: no (caused by KeyError: 'to')",
    );
    check(&format!("{FRAMES}{}", "x".repeat(1_000)), &"x".repeat(SUMMARY_BYTES_MAX));
}

#[test]
fn an_exception_group_is_caused_by_its_first_member() {
    let summary = "ExceptionGroup: unhandled errors in a TaskGroup (caused by KeyError: 'to')";
    check(TASK_GROUP, summary);
    check(
        &format!(
            "exit code 1: ExceptionGroup: unhandled errors in a TaskGroup (2 sub-exceptions)\n{TASK_GROUP}"
        ),
        &format!("exit code 1: {summary}"),
    );
}

#[test]
fn an_error_with_nothing_to_add_is_unchanged() {
    let cut = format!("{FRAMES}KeyError: 'to'\n\n{FRAMES}");
    let command = format!("exit code 1\n{FRAMES}KeyError: 'to'");
    let bare = format!("Stop: \n{FRAMES}Stop");
    let long = format!("{}\n    at f", "a b ".repeat(100));
    for error in
        ["", "no route", "Error:\n    at f", "[", "no\nCode: not one word", &cut, &command, &bare, &long]
    {
        assert_eq!(with_summary(error), error);
    }
}
