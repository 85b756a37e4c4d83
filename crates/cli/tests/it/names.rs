//! Resolving a server's name on a host without `/etc/host.conf`.

use std::process::Command;

use crate::process::{Ran, Server, binary, run};

#[test]
fn an_ipv4_server_is_reached_although_localhost_is_ipv6_first() {
    let unshare = ["--map-root-user", "--mount"];
    if !Command::new("unshare").args(unshare).arg("true").status().is_ok_and(|status| status.success()) {
        eprintln!("skipped: a private /etc/hosts needs a mount namespace");
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("data"));
    std::fs::write(directory.path().join("hosts"), "::1 localhost\n127.0.0.1 localhost\n").unwrap();
    let url = format!("http://{}", server.address.replace("127.0.0.1", "localhost"));
    let mut command = Command::new("unshare");
    command.args(unshare).args(["sh", "-c", "mount --bind hosts /etc/hosts && exec \"$@\"", "sh", binary()]);
    command.args(["queue", "create", "mail", "--server", &url]).current_dir(directory.path());
    command.env("RESOLV_HOST_CONF", "/dev/null").env_remove("RESOLV_MULTI");
    assert_eq!(Ran::of(run(&mut command)).done(), "created queue mail\n");
}
