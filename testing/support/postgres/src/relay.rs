//! A fault-injecting proxy for PostgreSQL. It can switch to another server, close connections, silently drop
//! all traffic, or drop single protocol messages. It parses the protocol, so connections through it must be
//! unencrypted.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use anyhow::Context as _;

/// The protocol messages that a relay drops.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Loss {
    /// None.
    Nothing,
    /// All notifications from the server.
    Notifications,
    /// The response to the next `commit` of a read-write transaction. The connection is then closed.
    NextCommitted,
}

/// A port on 127.0.0.1 that forwards connections to a server. Dropping it closes them all.
#[derive(Debug)]
pub struct Relay {
    shared: Arc<Shared>,
    port: u16,
    accepting: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    target: AtomicU16,
    vanishes: AtomicBool,
    loss: Mutex<Loss>,
    lost: AtomicU64,
    lost_channels: Mutex<Vec<String>>,
    vanished: AtomicU64,
    ended: AtomicBool,
    open: Mutex<Vec<TcpStream>>,
}

/// State shared by both directions of a connection.
#[derive(Debug)]
struct Link {
    shared: Arc<Shared>,
    /// Whether data was silently dropped, after which nothing is forwarded.
    is_dead: AtomicBool,
    /// Whether the latest transaction is read-write.
    may_write: AtomicBool,
}

/// The side that sent some bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum From {
    Client,
    Server,
}

impl Relay {
    /// Starts a relay to this port on 127.0.0.1.
    ///
    /// # Errors
    /// No port can be bound.
    pub fn to(port: u16) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("no port is free")?;
        let own = listener.local_addr()?.port();
        let shared = Arc::new(Shared {
            target: AtomicU16::new(port),
            vanishes: AtomicBool::new(false),
            loss: Mutex::new(Loss::Nothing),
            lost: AtomicU64::new(0),
            lost_channels: Mutex::default(),
            vanished: AtomicU64::new(0),
            ended: AtomicBool::new(false),
            open: Mutex::default(),
        });
        let accepting = std::thread::spawn({
            let shared = Arc::clone(&shared);
            move || accept(&listener, &shared)
        });
        Ok(Self { shared, port: own, accepting: Some(accepting) })
    }

    /// Returns the relay's own port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the URL of a database through the relay.
    pub fn url(&self, database: &str) -> String {
        format!("postgres://postgres@127.0.0.1:{}/{database}?sslmode=disable", self.port)
    }

    /// Forwards new connections to this port.
    pub fn redirect_to(&self, port: u16) {
        self.shared.target.store(port, Ordering::SeqCst);
    }

    /// Closes all connections.
    pub fn cut(&self) {
        for stream in self.shared.lock_open().drain(..) {
            // It may be closed already.
            let _: io::Result<()> = stream.shutdown(Shutdown::Both);
        }
    }

    /// Starts or stops silently dropping all traffic, like an unplugged cable. No connection is closed, and
    /// one that has lost data stays silent forever.
    pub fn vanish(&self, vanishes: bool) {
        self.shared.vanishes.store(vanishes, Ordering::SeqCst);
    }

    /// Returns the number of connections that have silently lost data.
    pub fn vanished(&self) -> u64 {
        self.shared.vanished.load(Ordering::SeqCst)
    }

    /// Drops these messages from now on.
    pub fn lose(&self, loss: Loss) {
        *self.shared.loss.lock().unwrap_or_else(PoisonError::into_inner) = loss;
    }

    /// Returns the number of messages dropped because of [`Relay::lose`].
    pub fn lost(&self) -> u64 {
        self.shared.lost.load(Ordering::SeqCst)
    }

    /// Returns the channel of each notification that was lost.
    pub fn lost_channels(&self) -> Vec<String> {
        self.shared.lost_channels.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::SeqCst);
        // Wakes the thread that is blocked in `accept`.
        let _: io::Result<TcpStream> = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port));
        if self.accepting.take().is_some_and(|accepting| accepting.join().is_err()) {
            eprintln!("a relay has panicked");
        }
        self.cut();
    }
}

impl Shared {
    fn lock_open(&self) -> MutexGuard<'_, Vec<TcpStream>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn accept(listener: &TcpListener, shared: &Arc<Shared>) {
    while let Ok((client, _)) = listener.accept() {
        if shared.ended.load(Ordering::SeqCst) {
            return;
        }
        // If the server is unreachable, the client's connection is closed.
        let _: io::Result<()> = forward_connection(client, shared);
    }
}

fn forward_connection(client: TcpStream, shared: &Arc<Shared>) -> io::Result<()> {
    let server = TcpStream::connect((Ipv4Addr::LOCALHOST, shared.target.load(Ordering::SeqCst)))?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    shared.lock_open().extend([client.try_clone()?, server.try_clone()?]);
    let link = Arc::new(Link {
        shared: Arc::clone(shared),
        is_dead: AtomicBool::new(false),
        may_write: AtomicBool::new(false),
    });
    let (to_server, to_client) = (server.try_clone()?, client.try_clone()?);
    std::thread::spawn({
        let link = Arc::clone(&link);
        move || link.pass(client, to_server, From::Client)
    });
    std::thread::spawn(move || link.pass(server, to_client, From::Server));
    Ok(())
}

impl Link {
    /// Forwards until one side closes, then closes the other.
    fn pass(&self, mut from: TcpStream, mut to: TcpStream, side: From) {
        // The connection ends whether or not this fails.
        let _: io::Result<()> = self.pass_on(&mut from, &mut to, side);
        if !self.is_dead.load(Ordering::SeqCst) {
            let _: [io::Result<()>; 2] = [from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both)];
        }
    }

    fn pass_on(&self, from: &mut TcpStream, to: &mut TcpStream, side: From) -> io::Result<()> {
        let (mut held, mut buffer) = (Vec::new(), vec![0; 1 << 16]);
        // A client's startup message has no type byte.
        let mut has_letter = side == From::Server;
        loop {
            let count = from.read(&mut buffer)?;
            if count == 0 {
                return Ok(());
            }
            if self.shared.vanishes.load(Ordering::SeqCst) && !self.is_dead.swap(true, Ordering::SeqCst) {
                self.shared.vanished.fetch_add(1, Ordering::SeqCst);
            }
            if self.is_dead.load(Ordering::SeqCst) {
                continue;
            }
            held.extend_from_slice(buffer.get(..count).unwrap_or_default());
            let mut passed = Vec::new();
            while let Some(length) = frame(&held, has_letter) {
                let message: Vec<u8> = held.drain(..length).collect();
                match has_letter.then(|| self.loss_of(&message, side)) {
                    Some(Loss::NextCommitted) => return Ok(()),
                    Some(Loss::Notifications) => continue,
                    Some(Loss::Nothing) | None => {}
                }
                has_letter = true;
                passed.extend(message);
            }
            to.write_all(&passed)?;
        }
    }

    /// Returns the loss that applies to a message. Only one commit response is dropped.
    fn loss_of(&self, message: &[u8], side: From) -> Loss {
        if side == From::Client {
            if message.starts_with(b"Q") && message.get(5..10) == Some(b"begin") {
                self.may_write.store(message.get(10..) == Some(b"\0"), Ordering::SeqCst);
            }
            return Loss::Nothing;
        }
        let mut loss = self.shared.loss.lock().unwrap_or_else(PoisonError::into_inner);
        let is_lost = match *loss {
            Loss::Nothing => false,
            Loss::Notifications => message.starts_with(b"A"),
            Loss::NextCommitted => {
                message.starts_with(b"C")
                    && message.get(5..) == Some(b"COMMIT\0")
                    && self.may_write.load(Ordering::SeqCst)
            }
        };
        if !is_lost {
            return Loss::Nothing;
        }
        if *loss == Loss::Notifications {
            // The channel follows the message's type, its length and the sender's process ID.
            let channel = message.iter().skip(9).take_while(|byte| **byte != 0).map(|byte| char::from(*byte));
            self.shared.lost_channels.lock().unwrap_or_else(PoisonError::into_inner).push(channel.collect());
        }
        self.shared.lost.fetch_add(1, Ordering::SeqCst);
        match *loss {
            Loss::NextCommitted => std::mem::replace(&mut *loss, Loss::Nothing),
            other => other,
        }
    }
}

/// Returns the length of the first message, if it is complete.
fn frame(held: &[u8], has_letter: bool) -> Option<usize> {
    let skipped = usize::from(has_letter);
    let length: [u8; 4] = held.get(skipped..skipped + 4)?.try_into().ok()?;
    let whole = skipped + usize::try_from(u32::from_be_bytes(length)).ok()?;
    (held.len() >= whole).then_some(whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_forwarded_once_it_is_complete() {
        assert_eq!(frame(b"Q\0\0\0\x05\0Q", true), Some(6));
        assert_eq!(frame(b"Q\0\0\0\x05", true), None);
        assert_eq!(frame(b"Q\0\0", true), None);
        assert_eq!(frame(b"\0\0\0\x05\0", false), Some(5));
    }
}
