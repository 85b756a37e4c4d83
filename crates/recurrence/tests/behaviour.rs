//! Behaviour that the shared vectors cannot express: errors, rules that end, limits and extreme input.

use millpond_recurrence::{Kind, Recurrence};

const BERLIN: &str = "Europe/Berlin";

fn at(text: &str) -> i64 {
    text.parse::<jiff::Timestamp>().unwrap().as_millisecond()
}

fn parse(expression: &str, time_zone: &str) -> Recurrence {
    Recurrence::parse(expression, time_zone).unwrap()
}

fn assert_rejected(cases: &[(&str, &str)]) {
    for (expression, message) in cases {
        let invalid = Recurrence::parse(expression, BERLIN).expect_err(expression);
        assert_eq!(invalid.field, "expression");
        assert!(invalid.expected.contains(message), "{expression}: {invalid}");
    }
}

#[test]
fn a_recurrence_can_be_shared_between_threads() {
    let hourly = parse("@hourly", "UTC");
    let next = std::thread::scope(|scope| scope.spawn(|| hourly.next_after(-1)).join().unwrap());
    assert_eq!(next, Some(0));
}

#[test]
fn the_kind_is_detected_by_shape() {
    for rule in ["freq=daily", "BYHOUR=9;FREQ=DAILY", "x\n DTSTART;TZID=UTC:1", "BEGIN:VEVENT"] {
        assert_eq!(Kind::of(rule), Kind::Rrule, "{rule}");
    }
    for cron in ["", "@daily", "0 9 * * MON", "9:00", "ééé"] {
        assert_eq!(Kind::of(cron), Kind::Cron, "{cron}");
    }
}

#[test]
fn invalid_cron_expressions_are_rejected() {
    assert_rejected(&[
        ("", "5 or 6 fields, not 0"),
        ("* * * *", "5 or 6 fields, not 4"),
        ("0 0 0 1 1 * 2030", "5 or 6 fields, not 7"),
        ("60 * * * *", "valid cron"),
        ("*/0 * * * *", "valid cron"),
        ("H * * * *", "valid cron"),
        ("0 0 * * 1#6", "valid cron"),
        ("0 0 * * 5-2", "valid cron"),
        ("0 0 15W * *", "without W"),
        ("0 0 30 2 *", "never"),
        ("@reboot", "@daily"),
        (&"1,".repeat(2049), "at most 4096 bytes, not 4098"),
    ]);
}

#[test]
fn invalid_rules_are_rejected() {
    assert_rejected(&[
        ("RRULE:BYHOUR=9", "a FREQ part"),
        ("FREQ=OFTEN", "\"OFTEN\""),
        ("FREQ=DAILY;BYHOURS=9", "\"BYHOURS\""),
        ("FREQ=DAILY;BYHOUR", "NAME=VALUE"),
        ("FREQ=DAILY;BYHOUR=9,24", "BYHOUR from 0 to 23, not \"24\""),
        ("FREQ=DAILY;BYHOUR=9;BYHOUR=17", "at most one BYHOUR"),
        ("FREQ=DAILY;INTERVAL=0", "INTERVAL from 1"),
        ("FREQ=DAILY;BYDAY=XX", "\"XX\""),
        ("FREQ=DAILY;BYDAY=1MO", "numbered BYDAY"),
        ("FREQ=DAILY;BYSETPOS=1", "another BY part"),
        ("FREQ=DAILY;BYWEEKNO=1", "only with FREQ=YEARLY"),
        ("FREQ=DAILY;BYYEARDAY=1", "no BYYEARDAY"),
        ("FREQ=WEEKLY;BYMONTHDAY=1", "no BYMONTHDAY"),
        ("FREQ=MONTHLY;BYMONTHDAY=0", "except 0"),
        ("FREQ=MONTHLY;BYDAY=6MO", "-5 to 5"),
        ("FREQ=DAILY;COUNT=3", "a DTSTART line"),
        ("FREQ=DAILY;UNTIL=20300101", "value type"),
        ("FREQ=DAILY\nEXDATE;VALUE=DATE:20300101", "value type"),
        ("FREQ=DAILY\nRDATE;VALUE=PERIOD:20300101T000000", "VALUE=PERIOD"),
        ("FREQ=DAILY\nFREQ=WEEKLY", "exactly one RRULE, not 2"),
        ("RDATE:20300101T000000", "exactly one RRULE, not 0"),
        ("BEGIN:VEVENT\nRRULE:FREQ=DAILY", "not BEGIN"),
        ("DTSTART:20260230T000000\nFREQ=DAILY", "\"20260230T000000\""),
        ("DTSTART:20260101\nDTSTART:20260102\nFREQ=DAILY", "at most one DTSTART"),
        ("DTSTART;TZID=Mars:20260101T000000\nFREQ=DAILY", "TZID"),
        ("DTSTART:20260101\nFREQ=DAILY;COUNT=1;UNTIL=20300101", "not both"),
        ("DTSTART:20260101\nFREQ=SECONDLY;COUNT=5001", "COUNT from 1 to 5000"),
        ("DTSTART:20260101\nFREQ=SECONDLY;INTERVAL=2;BYSECOND=1;COUNT=1", "search limit"),
    ]);
}

#[test]
fn unknown_time_zones_are_rejected() {
    for zone in ["", "local", "America/New_Yrok", "Etc/Unknown", " UTC", "+5", "+24:00", "+-1:00", "UTCé"] {
        assert_eq!(Recurrence::parse("@daily", zone).expect_err(zone).field, "time_zone");
    }
}

#[test]
fn a_finite_rule_has_no_occurrence_after_its_last() {
    for (end, last) in [
        ("COUNT=3\nEXDATE:20260102T090000", "2026-01-03T08:00:00Z"),
        ("COUNT=5000", "2039-09-09T07:00:00Z"),
        ("UNTIL=20260105T080000Z", "2026-01-05T08:00:00Z"),
        ("UNTIL=20260105T085959", "2026-01-04T08:00:00Z"),
        ("COUNT=1\nRDATE:20300101T000000Z", "2030-01-01T00:00:00Z"),
    ] {
        let rule = parse(&format!("DTSTART:20260101T090000\nRRULE:FREQ=DAILY;{end}"), BERLIN);
        assert_eq!(rule.latest_in(i64::MIN, i64::MAX), Some(at(last)), "{end}");
        assert_eq!(rule.next_after(at(last)), None, "{end}");
    }
}

#[test]
fn a_rule_that_never_matches_has_no_occurrence() {
    for expression in [
        "FREQ=SECONDLY;BYMONTH=2;BYMONTHDAY=30",
        "FREQ=SECONDLY;INTERVAL=2;BYSECOND=1",
        "FREQ=MINUTELY;BYSECOND=0;BYSETPOS=2",
        "FREQ=DAILY;INTERVAL=7;BYDAY=MO",
        "FREQ=YEARLY;INTERVAL=1000000000",
    ] {
        for zone in ["UTC", BERLIN] {
            assert_eq!(parse(expression, zone).next_after(0), None, "{expression}");
            assert_eq!(parse(expression, zone).latest_in(0, i64::MAX), None, "{expression}");
        }
    }
}

#[test]
fn the_latest_occurrence_is_found_in_a_range_of_decades() {
    for (expression, latest) in [
        ("* * * * * *", "2026-06-15T12:00:00Z"),
        ("FREQ=SECONDLY", "2026-06-15T12:00:00Z"),
        ("FREQ=SECONDLY;BYMONTHDAY=1", "2026-06-01T21:59:59Z"),
        ("FREQ=SECONDLY;UNTIL=20000101T000000Z", "2000-01-01T00:00:00Z"),
        ("0 0 * 2 1#5", "2016-02-28T23:00:00Z"),
        ("FREQ=DAILY;BYMONTH=2;BYMONTHDAY=29;BYDAY=MO", "2016-02-28T23:00:00Z"),
    ] {
        let found = parse(expression, BERLIN).latest_in(0, at("2026-06-15T12:00:00.999Z"));
        assert_eq!(found, Some(at(latest)), "{expression}");
    }
}

#[test]
fn a_search_from_inside_a_repeated_hour_does_not_repeat_a_daily_occurrence() {
    for expression in ["30 2 * * *", "FREQ=DAILY;BYHOUR=2;BYMINUTE=30"] {
        let next = parse(expression, BERLIN).next_after(at("2026-10-25T01:10:00Z"));
        assert_eq!(next, Some(at("2026-10-26T01:30:00Z")), "{expression}");
    }
}

#[test]
fn cron_runs_in_the_partial_hour_after_a_half_hour_transition() {
    let cron = parse("*/20 * * * *", "Australia/Lord_Howe");
    assert_eq!(cron.next_after(at("2026-10-03T15:10:00Z")), Some(at("2026-10-03T15:40:00Z")));
    assert_eq!(cron.next_after(at("2026-04-04T14:40:00Z")), Some(at("2026-04-04T15:10:00Z")));
}

#[test]
fn mutated_expressions_and_extreme_times_give_consistent_results() {
    let seeds = [
        "*/15 5-50/5 1,2 L jan-dec 5L",
        "0 0 ? * MON#5",
        "FREQ=YEARLY;BYWEEKNO=53,-53,1;WKST=SU;BYDAY=MO,SU;BYSETPOS=1,-2",
        "FREQ=YEARLY;BYDAY=53MO,-53FR,TU;BYYEARDAY=366,-366,5",
        "DTSTART:00010101T000000Z\nRRULE:FREQ=WEEKLY;INTERVAL=99;BYDAY=SU;BYSETPOS=1;COUNT=9",
        "DTSTART;TZID=Pacific/Apia:49991230T120000\nFREQ=HOURLY;BYMINUTE=1,2;BYSETPOS=-1\nRDATE:99991230T000000",
    ];
    let insertions = ["", "", "0", "1", "9", "65535", "-", ",", "/", "#", "L", "*", " ", ";", ":", "\n", "é"];
    let mut random = fastrand::Rng::with_seed(1);
    let mut accepted = 0;
    for seed in seeds.iter().cycle().take(3000) {
        let mut expression = (*seed).to_owned();
        let index = random.usize(..seed.len());
        expression.replace_range(index..index + random.usize(..2), random.choice(insertions).unwrap());
        let Ok(recurrence) = Recurrence::parse(&expression, "America/New_York") else { continue };
        accepted += 1;
        assert_eq!(recurrence.next_after(i64::MAX), None);
        assert_eq!(recurrence.latest_in(i64::MAX, i64::MIN), None);
        for after in [i64::MIN, -1, at("4999-12-29T00:00:00Z")] {
            if let Some(next) = recurrence.next_after(after) {
                assert!(next > after, "{expression}");
                assert_eq!(recurrence.latest_in(after, next), Some(next), "{expression}");
            }
        }
    }
    assert!(accepted > 100, "{accepted}");
}
