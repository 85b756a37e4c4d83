//! Compressed request bodies are decoded on every route, within the route's size limit.

use std::convert::Infallible;
use std::io::Read;

use axum::body::Body;
use axum::http::Method;
use bytes::Bytes;
use flate2::Compression;
use flate2::read::{DeflateEncoder, GzEncoder, ZlibEncoder};
use futures_util::stream::{self, StreamExt as _};
use millpond_rules::limits::CHUNK_BYTES;
use serde_json::json;

use crate::harness::{Reply, Server, event, refused};

const SEND: &str = "/v1/queues/q:send";
const VERCEL: &str = "/api/v3/topic/t";
const JSON: (&str, &str) = ("content-type", "application/json");
const GZIP: (&str, &str) = ("content-encoding", "gzip");
const BINARY: [(&str, &str); 5] =
    [JSON, ("ce-specversion", "1.0"), ("ce-id", "1"), ("ce-source", "/s"), ("ce-type", "t")];

fn all(mut encoder: impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    encoder.read_to_end(&mut bytes).unwrap();
    bytes
}

fn gzip(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    all(GzEncoder::new(bytes.as_ref(), Compression::fast()))
}

fn in_frames(bytes: &[u8], size: usize) -> Body {
    let frames: Vec<_> = bytes.chunks(size).map(Bytes::copy_from_slice).map(Ok::<_, Infallible>).collect();
    Body::from_stream(stream::iter(frames))
}

async fn send_binary(server: &Server, coding: (&str, &str), body: impl Into<Body>) -> Reply {
    server.call(Method::POST, SEND, &[&BINARY[..], &[coding]].concat(), body).await
}

#[tokio::test]
async fn each_coding_is_decoded_however_the_body_is_framed() {
    let server = Server::with_queue(json!({})).await;
    let text = br#"{"n": "compressed"}"#;
    for (coding, bytes) in [
        (GZIP, gzip(text)),
        (GZIP, [gzip(&text[..5]), gzip(&text[5..])].concat()),
        (("content-encoding", "X-Gzip, identity"), gzip(text)),
        (("content-encoding", "deflate"), all(ZlibEncoder::new(&text[..], Compression::best()))),
        (("content-encoding", "deflate"), all(DeflateEncoder::new(&text[..], Compression::best()))),
        (("content-encoding", "identity"), text.to_vec()),
        (("transfer-encoding", "gzip, chunked"), gzip(text)),
    ] {
        for size in [1, 1_000] {
            send_binary(&server, coding, in_frames(&bytes, size)).await.ok();
            let leased = server.lease(json!({})).await;
            assert_eq!(leased[0]["event"]["data"], json!({ "n": "compressed" }), "{coding:?}");
        }
    }
}

#[tokio::test]
async fn json_routes_and_the_vercel_api_take_compressed_bodies() {
    let server = Server::with_queue(json!({})).await;
    let events = json!({ "events": [event("1")] }).to_string();
    for (path, body) in [(SEND, &*events), ("/v1/topics/default:publish", &events), ("/v1/queues", "{}")] {
        server.call(Method::POST, path, &[JSON, GZIP], gzip(body)).await.ok();
    }
    assert_eq!(server.call(Method::POST, VERCEL, &[JSON, GZIP], gzip("[1,2]")).await.status, 201);
    let receive = format!("{VERCEL}/consumer/g");
    let received = server.call(Method::POST, &receive, &[("accept", "multipart/mixed")], Body::empty()).await;
    assert!(String::from_utf8(received.body).unwrap().contains("\r\n\r\n[1,2]\r\n"));
}

#[tokio::test]
async fn a_large_body_is_decoded_while_it_is_stored() {
    let server = Server::with_queue(json!({})).await;
    let payload: Vec<u8> = (0_u32..).flat_map(|n| (n / 16).to_le_bytes()).take(2 * CHUNK_BYTES + 7).collect();
    let sent = send_binary(&server, GZIP, in_frames(&gzip(&payload), 4_096)).await.ok();
    let id = sent["message_ids"][0].as_str().unwrap();
    assert!(server.get(&format!("/v1/queues/q/messages/{id}/data")).await.body == payload);
}

#[tokio::test]
async fn an_unsupported_coding_gets_the_list_of_supported_ones() {
    let server = Server::with_queue(json!({})).await;
    for (path, coding) in [(SEND, "br"), (SEND, "gzip, gzip"), ("/v1/queues", "zstd"), (VERCEL, "br")] {
        let reply = server.call(Method::POST, path, &[JSON, ("content-encoding", coding)], "{}").await;
        assert_eq!(
            (reply.status.as_u16(), reply.header("accept-encoding")),
            (415, "gzip, deflate, identity")
        );
    }
    let reply = server.call(Method::POST, SEND, &[("content-type", "text/plain"), GZIP], gzip("x")).await;
    assert_eq!((reply.status.as_u16(), reply.header("accept-encoding")), (415, ""));
}

#[tokio::test]
async fn a_damaged_body_stores_nothing() {
    let server = Server::with_queue(json!({})).await;
    let (whole, zlib) = (gzip("[1, 2, 3]"), all(ZlibEncoder::new(&b"[1, 2, 3]"[..], Compression::fast())));
    let mut wrong_checksum = whole.clone();
    wrong_checksum[whole.len() - 5] ^= 1;
    for (coding, bytes) in [
        ("gzip", b"[1, 2, 3]".to_vec()),
        ("gzip", whole[..whole.len() - 1].to_vec()),
        ("gzip", whole[..14].to_vec()),
        ("gzip", wrong_checksum),
        ("gzip", [&whole[..], b"x"].concat()),
        ("deflate", zlib[..zlib.len() - 1].to_vec()),
        ("deflate", [&zlib[..], b"x"].concat()),
    ] {
        let reply = send_binary(&server, ("content-encoding", coding), bytes.clone()).await;
        assert_eq!(reply.refusal(), refused(400, "malformed_json"), "{bytes:?}");
        assert!(reply.json()["detail"].as_str().unwrap().contains("content-encoding"));
    }
    assert!(server.lease(json!({})).await.is_empty());
}

#[tokio::test]
async fn an_endless_body_is_abandoned_at_a_limit() {
    let server = Server::with_queue(json!({})).await;
    let endless =
        |member: Vec<u8>| Body::from_stream(stream::repeat(Bytes::from(member)).map(Ok::<_, Infallible>));
    let reply = server.call(Method::POST, SEND, &[JSON, GZIP], endless(gzip([b' '; 100_000]))).await;
    assert_eq!(reply.refusal(), refused(413, "payload_too_large"));
    // A gzip header, then stored blocks that hold nothing.
    let blocks = stream::repeat(Bytes::from([0, 0, 0, 0xff, 0xff].repeat(1_000)));
    let frames = stream::iter([Bytes::copy_from_slice(&gzip("")[..10])]).chain(blocks);
    let reply = send_binary(&server, GZIP, Body::from_stream(frames.map(Ok::<_, Infallible>))).await;
    assert!(reply.json()["detail"].as_str().unwrap().contains("twice as large"), "{}", reply.json());
}
