//! One end of a relayed connection. Writes never wait, so the protocol above it must have flow control.

use std::io::{self, Cursor};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;

use super::Command;

/// A byte stream. Dropping it closes the connection.
pub(super) struct Stream {
    connection: i64,
    commands: mpsc::UnboundedSender<Command>,
    received: mpsc::UnboundedReceiver<Vec<u8>>,
    frame: Cursor<Vec<u8>>,
}

impl Stream {
    /// Also returns the sender of its incoming frames. Dropping that ends the stream.
    pub(super) fn new(
        connection: i64,
        commands: mpsc::UnboundedSender<Command>,
    ) -> (Self, mpsc::UnboundedSender<Vec<u8>>) {
        let (sender, received) = mpsc::unbounded_channel();
        (Self { connection, commands, received, frame: Cursor::default() }, sender)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.frame.position() >= self.frame.get_ref().len() as u64 {
            match ready!(self.received.poll_recv(context)) {
                Some(frame) => self.frame = Cursor::new(frame),
                None => return Poll::Ready(Ok(())),
            }
        }
        Pin::new(&mut self.frame).poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let command = Command::Write { connection: self.connection, data: bytes.to_vec() };
        // Only a read reports the end of the connection. A failed write would hide responses that have arrived.
        drop(self.commands.send(command));
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        drop(self.commands.send(Command::Close { connection: self.connection }));
    }
}
