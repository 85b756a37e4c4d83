//! A proxy that puts a database at a distance.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

/// Returns the port of a proxy to `port` that delays each direction by at least `delay`.
///
/// # Errors
/// No port is free.
pub fn delayed(port: u16, delay: Duration) -> io::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let own = listener.local_addr()?.port();
    std::thread::spawn(move || {
        listener.incoming().flatten().try_for_each(|client| {
            let server = TcpStream::connect(("127.0.0.1", port))?;
            forward(&client, &server, delay).and_then(|()| forward(&server, &client, delay))
        })
    });
    Ok(own)
}

fn forward(from: &TcpStream, to: &TcpStream, delay: Duration) -> io::Result<()> {
    let (mut from, mut to, mut buffer) = (from.try_clone()?, to.try_clone()?, [0; 8_192]);
    to.set_nodelay(true)?;
    std::thread::spawn(move || {
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            std::thread::sleep(delay);
            to.write_all(&buffer[..length])?;
        }
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}
