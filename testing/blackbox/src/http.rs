//! A blocking HTTP/1.1 client for one connection.
//!
//! Tests need control that libraries hide: disconnecting between a request and its response, knowing which of
//! the two failed, and never retrying automatically.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

/// Returns the response timeout, which also covers long polls. In a long run, one call can copy a gigabyte.
fn response_timeout() -> Duration {
    Duration::from_secs(millpond_test_wait::short_or_full(60, 600))
}

/// A request; `Host` and `Content-Length` are added.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    /// `GET`, `POST` and so on.
    pub method: &'a str,
    /// Path and query.
    pub target: &'a str,
    /// Extra headers.
    pub headers: &'a [(&'a str, &'a str)],
    /// The body, or empty for none.
    pub body: &'a [u8],
}

/// A response.
#[derive(Clone, Debug)]
pub struct Response {
    /// The status.
    pub status: u16,
    /// Header names, in lower case, and their values.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

impl Response {
    /// Returns the value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }
}

/// One connection. Dropping it disconnects.
#[derive(Debug)]
pub struct Connection {
    stream: BufReader<TcpStream>,
    host: String,
}

impl Connection {
    /// Connects.
    pub fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(response_timeout()))?;
        Ok(Self { stream: BufReader::new(stream), host: address.to_string() })
    }

    /// Returns the local address, which identifies the connection on the server's side.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.stream.get_ref().local_addr()
    }

    /// Writes a request.
    pub fn send(&mut self, request: &Request<'_>) -> io::Result<()> {
        let length = format!("content-length: {}", request.body.len());
        let mut bytes = self.head(request, &length).into_bytes();
        bytes.extend_from_slice(request.body);
        self.stream.get_mut().write_all(&bytes)
    }

    /// Writes a request's head. The body follows through [`Connection::write`]: `length` bytes, or frames of
    /// chunked transfer encoding if `length` is `None`.
    pub fn send_head(&mut self, request: &Request<'_>, length: Option<usize>) -> io::Result<()> {
        let length = length.map(|length| format!("content-length: {length}"));
        let head = self.head(request, length.as_deref().unwrap_or("transfer-encoding: chunked"));
        self.write(head.as_bytes())
    }

    /// Writes raw bytes.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.get_mut().write_all(bytes)
    }

    fn head(&self, request: &Request<'_>, length: &str) -> String {
        let Request { method, target, headers, .. } = request;
        let mut text = format!("{method} {target} HTTP/1.1\r\nhost: {}\r\n", self.host);
        for (name, value) in *headers {
            text.push_str(&format!("{name}: {value}\r\n"));
        }
        text.push_str(&format!("{length}\r\n\r\n"));
        text
    }

    /// Reads a response.
    pub fn receive(&mut self) -> io::Result<Response> {
        let (mut response, length) = self.receive_head()?;
        response.body = vec![0; length];
        self.stream.read_exact(&mut response.body)?;
        Ok(response)
    }

    /// Reads a response's head, and returns it with the body's length. Read the body with [`Connection::read`].
    pub fn receive_head(&mut self) -> io::Result<(Response, usize)> {
        let first = self.line()?;
        let status = first.split(' ').nth(1).and_then(|status| status.parse().ok());
        let status = status.ok_or_else(|| malformed(&first))?;
        let mut headers = Vec::new();
        loop {
            let line = self.line()?;
            if line.is_empty() {
                break;
            }
            let (name, value) = line.split_once(':').ok_or_else(|| malformed(&line))?;
            headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
        let length = headers.iter().find(|(name, _)| name == "content-length");
        let length = length.map_or(Ok(0), |(_, value)| value.parse().map_err(|_| malformed(value)))?;
        Ok((Response { status, headers, body: Vec::new() }, length))
    }

    /// Fills `bytes` from the response body.
    pub fn read(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        self.stream.read_exact(bytes)
    }

    /// Returns whether any of the response has arrived, without blocking.
    pub fn has_response(&self) -> io::Result<bool> {
        let stream = self.stream.get_ref();
        stream.set_nonblocking(true)?;
        let peeked = stream.peek(&mut [0]);
        stream.set_nonblocking(false)?;
        match peeked {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Waits for the first byte of a response, without consuming it.
    pub fn wait_for_response(&self) -> io::Result<()> {
        self.stream.get_ref().peek(&mut [0]).map(drop)
    }

    /// Half-closes the connection, which the server treats as a disconnect. Returns the response if the
    /// server wrote a complete one before it noticed.
    pub fn hang_up(mut self) -> Option<Response> {
        self.stream.get_ref().shutdown(Shutdown::Write).ok()?;
        self.receive().ok()
    }

    /// Sends a request and reads its response.
    pub fn exchange(&mut self, request: &Request<'_>) -> io::Result<Response> {
        self.send(request)?;
        self.receive()
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        if self.stream.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match line.strip_suffix("\r\n") {
            Some(line) => Ok(line.to_owned()),
            None => Err(malformed(&line)),
        }
    }
}

fn malformed(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("not HTTP: {text:?}"))
}
