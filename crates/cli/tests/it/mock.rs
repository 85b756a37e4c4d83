//! An HTTP server with canned responses, which stands in for a webhook or for a Millpond server.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

/// Returns the status and body for a request line.
type Respond = fn(&str) -> (u16, &'static str);

/// Serves until the test process exits, and returns the server's URL.
pub(crate) fn serve(respond: Respond) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("it listens");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // A client may disconnect at any time.
            let _: io::Result<()> = exchange(&stream, respond);
        }
    });
    url
}

fn exchange(mut stream: &TcpStream, respond: Respond) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<_> =
        reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse::<u64>().ok());
    io::copy(&mut reader.take(length.unwrap_or(0)), &mut io::sink())?;
    let (status, body) = respond(head.first().map_or("", String::as_str));
    write!(stream, "HTTP/1.1 {status} x\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len())
}
