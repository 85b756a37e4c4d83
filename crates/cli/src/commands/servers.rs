//! `millpond servers`: lists the servers that share a PostgreSQL schema, and the regions.

use millpond_client::servers::{Region, ServerList};
use serde::Serialize;

use super::Common;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, safe, when};

#[derive(Serialize)]
struct Listing {
    #[serde(flatten)]
    servers: ServerList,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    regions: Vec<Region>,
}

pub(crate) async fn list(common: &Common) -> Outcome {
    let client = common.client()?;
    let servers = client.list_servers().await.map_err(|error| Failure::call("list servers", &error))?;
    let regions = client.list_regions().await.map_err(|error| Failure::call("list regions", &error))?;
    let listing = Listing { servers, regions };
    common.format.show(&listing, || describe(&listing.servers) + &describe_regions(&listing.regions))?;
    Ok(Exit::Done)
}

fn describe_regions(regions: &[Region]) -> String {
    if regions.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&["REGION", "STATE", "URL", "DEFERS", "WAITING", "REFUSED", "EXPIRED"]);
    let mut errors = Vec::new();
    for Region { id, state, url, defers, deferred_count, refused_count, expired_count, error, .. } in
        regions.iter().cloned()
    {
        let [waiting, refused, expired] =
            [deferred_count, refused_count, expired_count].map(|count| count.map(|own| own.to_string()));
        let defers = url.is_some().then(|| if defers { "yes" } else { "no" }.to_owned());
        errors.extend(error.map(|error| format!("\n{id}: {}", safe(&error))));
        table.row(
            [Some(id), Some(state), url, defers, waiting, refused, expired].map(Option::unwrap_or_default),
        );
    }
    format!("\n\n{}{}", table.render().trim_end(), errors.concat())
}

fn describe(list: &ServerList) -> String {
    if list.servers.is_empty() {
        return "this server runs alone; only servers on PostgreSQL share a store".to_owned();
    }
    let mut table = Table::new(&["URL", "STATE", "OPEN ENVIRONMENTS", "VERSION", "PROCESS", "HEARTBEAT"]);
    for server in &list.servers {
        let (open, heartbeat) = (server.open_environments.to_string(), when(server.heartbeat_time));
        let cells = [&server.url, &server.state, &open, &server.version, &server.process, &heartbeat];
        table.row(cells.map(String::clone));
    }
    let owner = list.servers.iter().find(|server| Some(&server.server_id) == list.owner_id.as_ref());
    let (environment, owner) = (&list.environment, owner.map_or("none yet", |server| &server.url));
    let standbys = list.synchronous_standbys.map_or("unknown".to_owned(), |count| count.to_string());
    let required = list.required_synchronous_standbys;
    format!(
        "{}\n\nowner of {environment}: {owner}\nsynchronous database standbys: {standbys} (sends require {required})",
        table.render().trim_end()
    )
}
