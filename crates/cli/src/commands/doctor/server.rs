//! Examines a running server through its API. No request opens an environment, because that would write to the store.

use std::time::{Duration, Instant};

use millpond_client::servers::{Region, ServerList};
use millpond_client::{Client, Error, ErrorCode};

use crate::output::count_of;
use crate::wiring::Finding;

/// The number of round trips measured. The shortest counts, because the first also connects.
const SAMPLES: usize = 5;
const ROUND_TRIP_WARNING: Duration = Duration::from_millis(20);

pub(super) async fn examine(client: &Client) -> Vec<Finding> {
    let mut round_trip = Duration::MAX;
    for _ in 0..SAMPLES {
        let sent = Instant::now();
        if let Err(error) = client.health().await {
            let remedy =
                "start the server, or correct the URL; for a private certificate authority, pass --ca-file";
            return vec![Finding::error("server", error.to_string(), remedy)];
        }
        round_trip = round_trip.min(sent.elapsed());
    }
    let detail = format!("{:.1} ms to the server", round_trip.as_secs_f64() * 1_000.0);
    let mut findings = vec![if round_trip < ROUND_TRIP_WARNING {
        Finding::ok("round_trip", detail)
    } else {
        Finding::warning(
            "round_trip",
            detail,
            "run clients in the server's region, and send in batches or concurrently",
        )
    }];
    // Servers before 0.2.0 lack this route, and the next request reports any other failure.
    let unready =
        client.ready().await.err().filter(|error| error.code() == Some(&ErrorCode::StorageUnavailable));
    match client.list_servers().await {
        Ok(list) => {
            findings.extend(judge_servers(&list));
            findings.extend(super::environments::judge(&list));
            if unready.is_none() {
                findings.push(match client.list_environments().await {
                    Ok(_) => Finding::ok("server", "the server can read its store"),
                    Err(error) => judge_refusal(&error),
                });
            }
        }
        Err(error) => findings.push(judge_refusal(&error)),
    }
    findings.extend(unready.as_ref().map(judge_refusal));
    match client.list_regions().await {
        Ok(regions) => {
            findings.extend(regions.iter().filter(|region| region.state != "local").map(judge_region))
        }
        Err(error) => {
            findings.push(Finding::skipped(
                "region",
                error.to_string(),
                "fix the other problems, and run this again",
            ));
        }
    }
    let remedy = "run this on the server's host, with its --database-url or --data-dir";
    findings.push(Finding::skipped("store", "the API does not show the store's settings", remedy));
    findings
}

fn judge_refusal(error: &Error) -> Finding {
    let (detail, use_key) =
        (error.to_string(), "set MILLPOND_API_KEY to a key with `admin` on the whole server");
    match error.code() {
        Some(ErrorCode::CredentialInvalid) => Finding::error("privileges", detail, use_key),
        Some(ErrorCode::CredentialScope) => Finding::skipped("owner", detail, use_key),
        Some(ErrorCode::NotFound) => Finding::skipped("owner", detail, "upgrade the server"),
        _ => Finding::error("server", detail, "read the server's log, and examine its store"),
    }
}

fn judge_region(region: &Region) -> Finding {
    let mut detail = format!("region {} is {}", region.id, region.state);
    if let Some(count @ 1..) = region.deferred_count {
        detail = format!("{detail}, with {} waiting", count_of(count, "deferred send"));
    }
    if let Some(error) = &region.error {
        detail = format!("{detail}: {error}");
    }
    match region.state.as_str() {
        "down" => Finding::warning(
            "region",
            detail,
            "examine that region's servers, or correct its --peer-region URL",
        ),
        _ if region.error.is_some() => Finding::warning(
            "region",
            detail,
            "check that the region accepts MILLPOND_REGION_KEY and has quota left",
        ),
        "up" => Finding::ok("region", detail),
        _ => Finding::skipped("region", detail, "run this again after the server's first health check"),
    }
}

fn judge_servers(list: &ServerList) -> Vec<Finding> {
    let mut findings = Vec::new();
    for server in &list.servers {
        let is_owner = list.owner_id.as_ref() == Some(&server.server_id);
        if server.state == "overdue" {
            let role = if is_owner { "the owner" } else { "the server" };
            findings.push(Finding::late_owner(format!("{role} {} is running late", server.process)));
        } else if is_owner {
            findings.push(Finding::ok("owner", format!("{} renews its lease on time", server.process)));
        }
    }
    if list.owner_id.is_none() && !list.servers.is_empty() {
        let remedy = "run this again after the handover; if it lasts, read the servers' logs";
        findings.push(Finding::warning("owner", format!("no server owns {}", list.environment), remedy));
    }
    if list.paused {
        let detail = "the server is paused, so it delivers nothing";
        findings.push(Finding::warning("server", detail, "restart it without --paused"));
    }
    let required = list.required_synchronous_standbys;
    if let Some(standbys) = list.synchronous_standbys.filter(|standbys| *standbys < required) {
        let detail =
            format!("the database has {standbys} synchronous standbys, and sends require {required}");
        findings.push(Finding::error("durability", detail, "restore the standbys, or lower --require-sync"));
    }
    findings
}
