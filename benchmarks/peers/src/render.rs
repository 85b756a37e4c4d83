//! Renders several runs as one table, pooling their rounds.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use millpond_load::Summary;
use serde_json::Value;

/// Below this fraction of the offered rate, send-to-handler latency only reflects the length of the run.
const KEEPS_UP: f64 = 0.9;

pub(crate) fn run(files: &[PathBuf]) -> anyhow::Result<String> {
    let read = |path: &PathBuf| -> anyhow::Result<Value> {
        let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
        serde_json::from_str(&text).with_context(|| path.display().to_string())
    };
    let runs: Vec<Value> = files.iter().map(read).collect::<Result<_, _>>()?;
    let first = runs.first().context("there is a file")?;
    for run in &runs {
        ensure!(run["settings"] == first["settings"], "the runs were made with other settings");
        ensure!(
            run["machine"] == first["machine"],
            "the runs were made on other machines, or by another build"
        );
    }
    let peers = peers_of(&runs)?;
    let mut out = String::new();
    if first["family"] == "postgresql" {
        let _ = write!(out, "## {} callers\n\n", first["settings"]["callers"]);
        heading(&mut out, first, &runs, "make bench-postgres");
    } else {
        out.push_str("# Beside other queue servers\n\n");
        heading(&mut out, first, &runs, "make bench-peers");
    }
    table(&mut out, first, &runs, &peers);
    details(&mut out, &peers);
    Ok(out)
}

/// Returns each peer once, as described by the first run that includes it.
fn peers_of(runs: &[Value]) -> anyhow::Result<Vec<&Value>> {
    let mut peers: Vec<&Value> = Vec::new();
    for peer in runs.iter().filter_map(|run| run["peers"].as_array()).flatten() {
        match peers.iter().find(|known| known["name"] == peer["name"]) {
            Some(known) => {
                ensure!(known["version"] == peer["version"], "{} has several versions", peer["name"]);
            }
            None => peers.push(peer),
        }
    }
    Ok(peers)
}

fn heading(out: &mut String, first: &Value, runs: &[Value], command: &str) {
    let (machine, settings) = (&first["machine"], &first["settings"]);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let flushes = runs.iter().filter_map(|run| run["flush_p50_micros"].as_array()).flatten();
    let flush = Summary::of(flushes.filter_map(Value::as_f64).collect());
    let rounds = flush.as_ref().map_or(0, |flush| flush.rounds.len());
    let commits: BTreeSet<_> = runs.iter().map(|run| text(&run["commit"])).collect();
    let commits = commits.into_iter().collect::<Vec<_>>().join(", ");
    let directories = match first["family"] == "postgresql" {
        true => "a database for each scenario, on which each has worked for a moment",
        false => "each on an empty directory",
    };
    let _ = write!(
        out,
        "{}, {} cores, {}, kernel {}; one flush takes {:.0} µs. Servers and load share the cores; the load's own processor\n\
         time is in the table. Medians of {rounds} rounds of {} s with lowest and highest, all servers in turn in each round,\n\
         {directories}; {} callers, {}-byte messages. \"One a call\" is send, lease and ack of one message, each\n\
         answered before the next; \"hundreds\" is the same by the hundred. Made by `{command}` on commit {commits}.\n\n",
        text(&machine["cpu"]),
        machine["cores"],
        text(&machine["memory"]),
        text(&machine["kernel"]),
        flush.map_or(0.0, |flush| flush.median),
        settings["seconds"],
        settings["callers"],
        settings["data_bytes"],
    );
}

fn table(out: &mut String, first: &Value, runs: &[Value], peers: &[&Value]) {
    let rate = &first["settings"]["latency_messages_per_second"];
    let on_database = first["family"] == "postgresql";
    let costs: &[Cost] = if on_database { &ON_DATABASE } else { &SERVERS };
    let titles: Vec<_> = costs.iter().map(|cost| cost.title).collect();
    let _ = writeln!(
        out,
        "| | on disk when answered? | single sends/s | lifecycle/s, one a call | lifecycle/s, hundreds | send → handler at {rate}/s, p50 / p99, ms \
         | {} |\n| --- | --- | --- | --- | --- | --- |{}",
        titles.join(" | "),
        " --- |".repeat(costs.len())
    );
    for peer in peers {
        let name = peer["name"].as_str().unwrap_or_default();
        let find = |scenario: &str, figure: &str| summary(runs, name, scenario, figure);
        let speed = |scenario: &str| {
            find(scenario, "messages_per_second").map_or_else(String::new, |own| {
                format!("{} ({} to {})", thousands(own.median), thousands(own.low), thousands(own.high))
            })
        };
        let median = |scenario: &str, figure: &str, factor: f64, digits: usize| {
            find(scenario, figure).map_or_else(String::new, |own| format!("{:.digits$}", own.median * factor))
        };
        let costs: Vec<_> =
            costs.iter().map(|cost| median(cost.scenario, cost.figure, cost.factor, 0)).collect();
        let offered = rate.as_f64().unwrap_or_default();
        let latency = match find("latency", "messages_per_second") {
            Some(came) if came.median < offered * KEEPS_UP => {
                format!("does not keep up: {}/s", thousands(came.median))
            }
            _ => ["p50_micros", "p99_micros"].map(|figure| median("latency", figure, 0.001, 2)).join(" / "),
        };
        let _ = writeln!(
            out,
            "| {name} | {} | {} | {} | {} | {latency} | {} |",
            peer["durability"].as_str().unwrap_or_default(),
            speed("sends"),
            speed("lifecycle"),
            speed("batches"),
            costs.join(" | "),
        );
    }
}

/// A column of the resource cost table.
struct Cost {
    title: &'static str,
    scenario: &'static str,
    figure: &'static str,
    factor: f64,
}

const SERVER: Cost = Cost {
    title: "server's processor µs a message (one a call)",
    scenario: "lifecycle",
    figure: "server_cpu_micros_per_message",
    factor: 1.0,
};
const LOAD: Cost =
    Cost { title: "load's", scenario: "lifecycle", figure: "load_cpu_micros_per_message", factor: 1.0 };
const MEMORY: Cost = Cost {
    title: "server's peak memory, MiB",
    scenario: "sends",
    figure: "server_peak_memory_kib",
    factor: 1.0 / 1_024.0,
};
const SERVERS: [Cost; 3] = [SERVER, LOAD, MEMORY];
/// Only Millpond has a server in addition to the database. For the others, the load generator runs their
/// library and its workers.
const ON_DATABASE: [Cost; 4] = [
    SERVER,
    Cost {
        title: "database's",
        scenario: "lifecycle",
        figure: "database_cpu_micros_per_message",
        factor: 1.0,
    },
    Cost { title: "load's, with its library", ..LOAD },
    Cost {
        title: "bytes that the database grew by for each",
        scenario: "lifecycle",
        figure: "database_bytes_per_message",
        factor: 1.0,
    },
];

/// Summarises a figure over the rounds of all runs.
fn summary(runs: &[Value], peer: &str, scenario: &str, figure: &str) -> Option<Summary> {
    let mut rounds = Vec::new();
    for run in runs {
        let peers = run["peers"].as_array().into_iter().flatten();
        for own in peers.filter(|own| own["name"] == peer) {
            let all = own["scenarios"][scenario][figure]["rounds"].as_array().into_iter().flatten();
            rounds.extend(all.filter_map(Value::as_f64));
        }
    }
    Summary::of(rounds)
}

fn thousands(number: f64) -> String {
    let digits = format!("{number:.0}");
    let mut out = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

fn details(out: &mut String, peers: &[&Value]) {
    out.push_str("\n| | version | client |\n| --- | --- | --- |\n");
    for peer in peers {
        let text = |name: &str| peer[name].as_str().unwrap_or_default();
        let _ = writeln!(out, "| {} | {} | {} |", text("name"), text("version"), text("client"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_have_separators() {
        assert_eq!(thousands(999.4), "999");
        assert_eq!(thousands(1_000.0), "1,000");
        assert_eq!(thousands(1_234_567.0), "1,234,567");
    }
}
