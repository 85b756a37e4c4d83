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
        return "this server runs alone; only `millpond serve --database-url` shares its store".to_owned();
    }
    let mut table = Table::new(&["URL", "ROLE", "VERSION", "PROCESS", "HEARTBEAT"]);
    for server in &list.servers {
        let heartbeat = when(server.heartbeat_time);
        table.row(
            [&server.url, &server.role, &server.version, &server.process, &heartbeat].map(String::clone),
        );
    }
    let standbys = list.synchronous_standbys.map_or("unknown".to_owned(), |count| count.to_string());
    let required = list.required_synchronous_standbys;
    format!(
        "{}\n\nsynchronous database standbys: {standbys} (sends require {required})",
        table.render().trim_end()
    )
}
