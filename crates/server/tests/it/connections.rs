//! A lease counts as delivered only once its whole response is written.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use millpond_server::serve_connection;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::harness::{Server, lease_request, read_answer, read_head};

/// Opens an in-memory connection with this buffer size. Returns the client's end and the server's task.
fn connect(server: &Server, bytes_on_the_way: usize) -> (DuplexStream, JoinHandle<()>) {
    let (client, stream) = duplex(bytes_on_the_way);
    (client, tokio::spawn(serve_connection(stream, server.router.clone(), server.shutdown.watch())))
}

/// Like `connect`, over TCP.
async fn connect_tcp(server: &Server) -> (TcpStream, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let (client, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
    let (stream, _) = accepted.expect("a connection");
    let serving = tokio::spawn(serve_connection(stream, server.router.clone(), server.shutdown.watch()));
    (client.expect("a connection"), serving)
}

/// Returns the numbers of leases granted, revoked and currently held.
async fn counts(server: &Server) -> [u64; 3] {
    let counters = server.view().await.counters;
    [counters.total_delivered, counters.total_undone, counters.leased]
}

#[tokio::test]
async fn a_fully_read_response_confirms_its_leases() {
    let server = Server::with_queue(json!({})).await;
    server.send(&["1", "2"]).await;
    let (mut client, serving) = connect(&server, 64);
    client.write_all(lease_request(10).as_bytes()).await.expect("written");
    let (head, body) = read_answer(&mut client).await;
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    let answer: Value = serde_json::from_slice(&body).expect("json");
    assert_eq!(answer["messages"].as_array().map(Vec::len), Some(2));
    drop(client);
    serving.await.expect("it ends");
    assert_eq!(counts(&server).await, [2, 0, 2]);
}

#[tokio::test]
async fn a_partly_written_response_revokes_its_leases() {
    const ON_THE_WAY: usize = 64;
    let server = Server::with_queue(json!({ "max_deliveries": 1 })).await;
    server.send(&["1", "2", "3"]).await;
    // Each client reads some of the body, but leaves at least one byte more than the connection can buffer.
    for read_further in [0, 1, usize::MAX] {
        let (mut client, serving) = connect(&server, ON_THE_WAY);
        client.write_all(lease_request(10).as_bytes()).await.expect("written");
        let (_, start, length) = read_head(&mut client).await;
        let most = length - start.len() - ON_THE_WAY - 1;
        let mut rest = vec![0; read_further.min(most)];
        client.read_exact(&mut rest).await.expect("more of the body");
        assert_eq!(server.view().await.counters.leased, 3);
        drop(client);
        serving.await.expect("it ends");
    }
    let again = server.lease(json!({ "max_messages": 10, "wait": "20s", "min_messages": 3 })).await;
    let delivery_counts: Vec<_> = again.iter().map(|message| message["delivery_count"].clone()).collect();
    assert_eq!(delivery_counts, [1, 1, 1], "no delivery was spent");
    assert_eq!(counts(&server).await, [12, 9, 3]);
}

#[tokio::test]
async fn a_partly_written_response_revokes_its_leases_over_tcp() {
    let server = Server::with_queue(json!({})).await;
    // More than two sockets can buffer. 33 messages fit into one response, and the other leases are revoked
    // at once.
    let event = json!({ "id": "1", "source": "/s", "type": "t", "data": "x".repeat(250_000) });
    for _ in 0..32 {
        server.post("/v1/queues/q:send", json!({ "events": vec![event.clone(); 4] })).await.ok();
    }
    let (mut client, serving) = connect_tcp(&server).await;
    client.write_all(lease_request(100).as_bytes()).await.expect("written");
    read_head(&mut client).await;
    server.until(|view| view.counters.leased == 33).await;
    drop(client);
    serving.await.expect("it ends");
    server.until(|view| view.counters.leased == 0).await;
    assert_eq!(counts(&server).await, [100, 100, 0]);

    let (mut client, serving) = connect_tcp(&server).await;
    client.write_all(lease_request(100).as_bytes()).await.expect("written");
    let (_, body) = read_answer(&mut client).await;
    assert!(body.len() > 33 * 250_000);
    drop(client);
    serving.await.expect("it ends");
    assert_eq!(counts(&server).await, [200, 167, 33]);
}

#[tokio::test]
async fn each_response_on_a_connection_is_confirmed_separately() {
    let server = Server::with_queue(json!({})).await;
    server.send(&["1", "2", "3"]).await;
    let (mut client, serving) = connect(&server, 64);
    for _ in 0..2 {
        client.write_all(lease_request(1).as_bytes()).await.expect("written");
        read_answer(&mut client).await;
    }
    client.write_all(lease_request(1).as_bytes()).await.expect("written");
    read_head(&mut client).await;
    drop(client);
    serving.await.expect("it ends");
    server.until(|view| view.counters.leased <= 2).await;
    assert_eq!(counts(&server).await, [3, 1, 2]);
}

#[tokio::test]
async fn pipelined_responses_are_each_confirmed_once_written() {
    let server = Server::with_queue(json!({})).await;
    server.send(&["1", "2", "3"]).await;
    let (mut client, serving) = connect(&server, 100);
    let requests = lease_request(1).repeat(3);
    let (mut reads, mut writes) = tokio::io::split(&mut client);
    let (_, ()) = tokio::join!(writes.write_all(requests.as_bytes()), async {
        read_answer(&mut reads).await;
        read_answer(&mut reads).await;
        read_head(&mut reads).await;
    });
    drop(client);
    serving.await.expect("it ends");
    server.until(|view| view.counters.leased <= 2).await;
    assert_eq!(counts(&server).await, [3, 1, 2]);
}

/// A stream that accepts writes but never completes a flush.
struct NeverFlushes(DuplexStream);

impl tokio::io::AsyncRead for NeverFlushes {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut tokio::io::ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl tokio::io::AsyncWrite for NeverFlushes {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Pending
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

#[tokio::test]
async fn a_response_is_not_confirmed_until_it_is_flushed() {
    let server = Server::with_queue(json!({})).await;
    server.send(&["1"]).await;
    let (mut client, stream) = duplex(1 << 16);
    let watch = server.shutdown.watch();
    let serving = tokio::spawn(serve_connection(NeverFlushes(stream), server.router.clone(), watch));
    client.write_all(lease_request(1).as_bytes()).await.expect("written");
    read_answer(&mut client).await;
    drop(client);
    serving.await.expect("it ends");
    server.until(|view| view.counters.leased == 0).await;
    assert_eq!(counts(&server).await, [1, 1, 0]);
}

/// A client that reads only after sending its whole body still gets the error, and can reuse the connection.
#[tokio::test]
async fn a_client_that_sends_its_whole_body_first_still_gets_the_error() {
    let server = Server::with_queue(json!({})).await;
    // Far smaller than any of the bodies, yet large enough to drain them long before the server stops lingering.
    let (mut client, serving) = connect(&server, 128 << 10);
    let event = "ce-specversion: 1.0\r\nce-id: 1\r\nce-source: /s\r\nce-type: t\r\n";
    for (queue, headers, length, status) in [
        ("q", "content-type: application/json\r\n", 2 << 20, 413),
        ("none", event, 1 << 20, 404),
        ("q", event, 101 << 20, 413),
    ] {
        let head = format!(
            "POST /v1/queues/{queue}:send HTTP/1.1\r\nhost: localhost\r\n{headers}content-length: {length}\r\n\r\n"
        );
        client.write_all(head.as_bytes()).await.expect("written");
        // A body that is refused for its length is drained too.
        for _ in (0..length).step_by(1 << 20) {
            client.write_all(&vec![b' '; 1 << 20]).await.expect("it is taken");
        }
        let (head, _) = read_answer(&mut client).await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{head}");
    }
    client.write_all(b"GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n").await.expect("written");
    let (head, _) = read_answer(&mut client).await;
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    drop(client);
    serving.await.expect("it ends");
}
