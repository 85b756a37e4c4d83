//! `millpond servers`: lists the servers that share a PostgreSQL schema.

use millpond_client::servers::ServerList;

use super::Common;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, when};

pub(crate) async fn list(common: &Common) -> Outcome {
    let list =
        common.client()?.list_servers().await.map_err(|error| Failure::call("list servers", &error))?;
    common.format.show(&list, || describe(&list))?;
    Ok(Exit::Done)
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
