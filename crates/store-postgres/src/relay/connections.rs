//! The open connections of one term: numbers outgoing frames, and passes on incoming ones only in order.

use std::collections::HashMap;

use tokio::sync::mpsc;

use super::frames::Frame;

#[derive(Default)]
pub(super) struct Connections {
    open: HashMap<i64, Connection>,
    outbox: Vec<Frame>,
    outbox_bytes: usize,
}

struct Connection {
    /// The term of the other server.
    peer: i64,
    next_sent: i64,
    next_received: i64,
    received: mpsc::UnboundedSender<Vec<u8>>,
    /// The position of its frame in the outbox, to which further writes are appended.
    pending: Option<usize>,
}

impl Connections {
    /// Adds a connection that this server opens. Its first write becomes frame 0.
    pub(super) fn open(&mut self, id: i64, peer: i64, received: mpsc::UnboundedSender<Vec<u8>>) {
        self.open.insert(id, Connection { peer, next_sent: 0, next_received: 1, received, pending: None });
    }

    pub(super) fn write(&mut self, id: i64, mut data: Vec<u8>) {
        let Some(connection) = self.open.get_mut(&id) else { return };
        self.outbox_bytes += data.len();
        match connection.pending.and_then(|index| self.outbox.get_mut(index)?.data.as_mut()) {
            Some(pending) => pending.append(&mut data),
            None => {
                let (peer, number) = (connection.peer, connection.next_sent);
                connection.pending = Some(self.outbox.len());
                connection.next_sent = number + 1;
                self.outbox.push(Frame { peer, connection: id, number, data: Some(data) });
            }
        }
    }

    /// Ends a connection and reports that to the other server.
    pub(super) fn close(&mut self, id: i64) {
        if let Some(Connection { peer, next_sent: number @ 1.., .. }) = self.open.remove(&id) {
            self.outbox.push(Frame { peer, connection: id, number, data: None });
        }
    }

    /// Returns the connections whose peer's term has ended.
    pub(super) fn orphans(&self, is_running: impl Fn(i64) -> bool) -> Vec<i64> {
        self.open.iter().filter(|(_, connection)| !is_running(connection.peer)).map(|(id, _)| *id).collect()
    }

    /// Passes a frame on. `accept` returns the receiving side of a new connection. A gap ends the connection.
    pub(super) fn receive(
        &mut self,
        frame: Frame,
        accept: impl FnOnce(i64) -> mpsc::UnboundedSender<Vec<u8>>,
    ) {
        let Frame { peer, connection: id, number, data } = frame;
        if number == 0 {
            let new =
                || Connection { peer, next_sent: 1, next_received: 0, received: accept(id), pending: None };
            self.open.entry(id).or_insert_with(new);
        }
        let Some(connection) = self.open.get_mut(&id) else { return };
        match data {
            _ if (peer, number) != (connection.peer, connection.next_received) => self.close(id),
            Some(data) => {
                connection.next_received += 1;
                // A stream that was dropped has sent a command to close it.
                drop(connection.received.send(data));
            }
            None => drop(self.open.remove(&id)),
        }
    }

    /// Returns the connections' IDs and the next number of each.
    pub(super) fn cursors(&self) -> (Vec<i64>, Vec<i64>) {
        self.open.iter().map(|(id, connection)| (*id, connection.next_received)).unzip()
    }

    pub(super) fn outbox_bytes(&self) -> usize {
        self.outbox_bytes
    }

    pub(super) fn has_outgoing(&self) -> bool {
        !self.outbox.is_empty()
    }

    pub(super) fn take_outgoing(&mut self) -> Vec<Frame> {
        for frame in &self.outbox {
            self.open.entry(frame.connection).and_modify(|connection| connection.pending = None);
        }
        self.outbox_bytes = 0;
        std::mem::take(&mut self.outbox)
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::error::TryRecvError;

    use super::*;

    const PEER: i64 = 7;

    fn frame(number: i64, data: Option<&str>) -> Frame {
        Frame { peer: PEER, connection: 1, number, data: data.map(Into::into) }
    }

    fn accepted() -> (Connections, mpsc::UnboundedReceiver<Vec<u8>>) {
        let (mut connections, (sender, mut received)) = (Connections::default(), mpsc::unbounded_channel());
        connections.receive(frame(0, Some("hello")), |_| sender);
        assert_eq!(received.try_recv(), Ok("hello".into()));
        (connections, received)
    }

    #[test]
    fn writes_between_two_inserts_share_a_frame() {
        let mut connections = Connections::default();
        connections.open(1, PEER, mpsc::unbounded_channel().0);
        connections.write(1, "a".into());
        connections.write(1, "b".into());
        assert_eq!(connections.take_outgoing(), [frame(0, Some("ab"))]);
        connections.write(1, "c".into());
        connections.close(1);
        connections.write(1, "d".into());
        assert_eq!(connections.take_outgoing(), [frame(1, Some("c")), frame(2, None)]);
    }

    #[test]
    fn a_gap_a_repeat_or_another_sender_ends_the_connection() {
        for wrong in [frame(2, Some("x")), frame(0, Some("x")), Frame { peer: 8, ..frame(1, Some("x")) }] {
            let (mut connections, mut received) = accepted();
            connections.receive(wrong, |_| unreachable!("it is open"));
            connections.receive(frame(1, Some("late")), |_| unreachable!("it does not open"));
            assert_eq!(received.try_recv(), Err(TryRecvError::Disconnected));
            assert_eq!(connections.take_outgoing(), [frame(1, None)]);
        }
    }
}
