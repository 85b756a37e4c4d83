//! Checks that a served fixture connects to none of its stored addresses: push targets, alert webhooks and other servers.
//! They were the recorder's, and can belong to any program on the machine that runs the tests.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;

use crate::Release;
use crate::server::Server;

/// A socket that takes the place of every address in a dump.
pub(crate) struct StandIn {
    listener: TcpListener,
    recorded: &'static str,
    origin: String,
}

impl StandIn {
    pub(crate) fn replace_addresses(release: Release, dump: &Path) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let origin = format!("http://{}", listener.local_addr().unwrap());
        let recorded = if release == Release::V0_1 { "http://127.0.0.1:9" } else { "http://127.0.0.1:8471" };
        let text = std::fs::read_to_string(dump).unwrap();
        assert_eq!(
            text.matches("://").count(),
            text.matches(recorded).count(),
            "the dump has another address"
        );
        std::fs::write(dump, text.replace(recorded, &origin)).unwrap();
        Self { listener, recorded, origin }
    }

    /// Makes the same replacement in the recorded responses.
    pub(crate) fn expect_in(&self, server: &mut Server) {
        server.expected = server.expected.to_string().replace(self.recorded, &self.origin).parse().unwrap();
    }

    /// Gives the stored triggers a message to push. The stored alerts are pending already.
    pub(crate) fn queue_a_push(&self, server: &Server) {
        assert!(server.get("triggers/audit").to_string().contains(&self.origin));
        let (status, body) = server.call_as("admin_key", "POST", "/api/v3/topic/audit", &[], "{}");
        assert_eq!(status, 201, "{body}");
    }

    pub(crate) fn assert_unused(&self) {
        let connection = self.listener.accept().map(|(_, peer)| peer).map_err(|error| error.kind());
        assert_eq!(connection, Err(ErrorKind::WouldBlock), "the server connected to a stored address");
    }
}
