//! Sending files: records, batches, and resuming an interrupted send.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;

use serde_json::{Value, json};

use crate::jobs;
use crate::process::{Ran, Server, run};

fn server() -> (tempfile::TempDir, Server) {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Server::start(&directory.path().join("data"));
    server.run(&["queue", "create", "mail"]).done();
    (directory, server)
}

fn ready_count(server: &Server) -> String {
    let queue = server.json_one("queue-show", &["mail"]);
    queue["status"]["ready_count"].as_str().expect("a count").to_owned()
}

/// Returns all messages, in order.
fn drain(server: &Server) -> Vec<Value> {
    let mut all = Vec::new();
    loop {
        let part = server.json("lease", &["mail", "--max", "100"]);
        if part.is_empty() {
            return all;
        }
        all.extend(part);
    }
}

#[test]
fn a_whole_file_is_sent_even_if_stdout_is_closed() {
    let (directory, server) = server();
    let file = directory.path().join("lines.jsonl");
    std::fs::write(&file, "1\n".repeat(350)).expect("written");
    let path = file.to_str().expect("utf-8");
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let mut command = server.command(&["send", "mail", "--file", path, "--json"]);
    let child = command.stdin(Stdio::null()).stdout(writer).stderr(Stdio::piped()).spawn();
    Ran::of(child.expect("the binary runs").wait_with_output().expect("it ends")).done();
    assert_eq!(ready_count(&server), "350");
}

#[test]
fn each_line_is_the_data_of_a_message_in_the_order_of_the_file() {
    let (directory, server) = server();
    let file = directory.path().join("lines.jsonl");
    let lines: String = (0..250).map(|number| format!("{{\"n\": {number}}}\n\n")).collect();
    std::fs::write(&file, lines).expect("written");
    let path = file.to_str().expect("utf-8");
    assert_eq!(
        server.run(&["send", "mail", "--file", path, "--type", "tick"]).done(),
        "sent 250 messages to mail\n"
    );
    let messages = drain(&server);
    let numbers: Vec<u64> =
        messages.iter().map(|message| message["event"]["data"]["n"].as_u64().expect("a number")).collect();
    assert_eq!(numbers, (0..250).collect::<Vec<_>>());
    assert!(messages.iter().all(|message| message["event"]["type"] == "tick"));
}

#[test]
fn a_line_with_specversion_is_a_whole_event() {
    let (_directory, server) = server();
    let lines = concat!(
        r#"{"specversion": "1.0", "id": "7", "source": "/shop", "type": "paid", "traceparent": "00-1", "data": {"sum": 1.5}}"#,
        "\n",
        r#"{"id": "8", "source": "/shop", "type": "paid"}"#,
        "\n"
    );
    let sent = server.feed(&["send", "mail", "-", "--json"], lines).done();
    let ids = crate::schema::check("send", &sent);
    assert_eq!(ids.len(), 2);
    let messages = drain(&server);
    assert_eq!(messages[0]["message_id"], ids[0]["message_id"]);
    let event = &messages[0]["event"];
    assert_eq!(
        (&event["id"], &event["source"], &event["type"]),
        (&json!("7"), &json!("/shop"), &json!("paid"))
    );
    assert_eq!(event["extensions"], json!({"traceparent": "00-1"}));
    assert_eq!(messages[1]["event"]["data"], json!({"id": "8", "source": "/shop", "type": "paid"}));
}

#[test]
fn the_events_flag_treats_each_line_as_an_event_and_fills_in_defaults() {
    let (_directory, server) = server();
    let lines = "{\"id\": \"a\", \"data\": 1}\n{\"type\": \"own\", \"extensions\": {\"n\": 3}}\n";
    server.feed(&["send", "mail", "-", "--events", "--source", "/given", "--type", "given"], lines).done();
    let messages = drain(&server);
    let (first, second) = (&messages[0]["event"], &messages[1]["event"]);
    assert_eq!(
        (&first["id"], &first["source"], &first["type"]),
        (&json!("a"), &json!("/given"), &json!("given"))
    );
    assert_eq!((&second["type"], &second["extensions"]), (&json!("own"), &json!({"n": 3})));
    assert!(second.get("data").is_none() && second["id"].is_string());
    let wrong =
        server.feed(&["send", "mail", "-", "--events"], "{\"data\": 1, \"colour\": \"red\"}\n").failed(2);
    assert!(wrong.contains("cannot send line 1 of stdin: colour is not a field of an event"), "{wrong}");
}

#[test]
fn a_json_payload_keeps_its_exact_text() {
    let (_directory, server) = server();
    server.feed(&["send", "mail", "-"], " {\"n\":   12345678901234567890.10, \"u\": \"\\u00e4\"} \n").done();
    // Printed JSON is compact, while a command receives the payload exactly as it was sent.
    let peeked = server.run(&["peek", "mail", "--json"]).done();
    assert!(peeked.contains("\"data\":{\"n\":12345678901234567890.10,\"u\":\"\\u00e4\"}"), "{peeked}");
    let worked = server.run(&["work", "mail", "--exec", "cat", "--drain"]);
    assert_eq!(worked.stdout, "{\"n\":   12345678901234567890.10, \"u\": \"\\u00e4\"}");
}

#[test]
fn large_lines_are_batched_within_the_request_size_limit() {
    let (_directory, server) = server();
    // Five of 250 KiB exceed the limit on a request, and one of 300 KiB exceeds the limit on a JSON event.
    let text = |kib: usize| format!("\"{}\"\n", "x".repeat(kib << 10));
    let lines = text(250).repeat(5) + &text(300) + "1\n";
    assert_eq!(server.feed(&["send", "mail", "-"], &lines).done(), "sent 7 messages to mail\n");
    assert_eq!(ready_count(&server), "7");
}

#[test]
fn an_invalid_line_is_named_and_the_send_resumes_with_its_key() {
    let (directory, server) = server();
    let file = directory.path().join("lines.jsonl");
    let path = file.to_str().expect("utf-8");
    let mut lines: Vec<String> = (0..250).map(|number| number.to_string()).collect();
    lines[220] = "not JSON".to_owned();
    std::fs::write(&file, lines.join("\n")).expect("written");
    let stderr = server.run(&["send", "mail", "--file", path]).failed(2);
    let wrong = format!("cannot send line 221 of {path}: it is not JSON: expected ident at column 2\n");
    assert!(stderr.contains(&wrong), "{stderr}");
    assert_eq!(ready_count(&server), "200");
    let key =
        stderr.split("--idempotency-key ").nth(1).and_then(|rest| rest.split(':').next()).expect("a key");
    assert!(
        stderr.contains("what to do: 200 messages sent so far; correct it, then run it again with "),
        "{stderr}"
    );

    lines[220] = "220".to_owned();
    std::fs::write(&file, lines.join("\n")).expect("written");
    for _ in 0..2 {
        let again = server.run(&["send", "mail", "--file", path, "--idempotency-key", key]).done();
        assert_eq!(again, "sent 250 messages to mail\n");
        assert_eq!(ready_count(&server), "250");
    }
}

#[test]
fn an_invalid_first_line_leaves_nothing_to_resume() {
    let (_directory, server) = server();
    let stderr = server.feed(&["send", "mail", "-"], "\nmail to ada\n2\n").failed(2);
    let line = "cannot send line 2 of stdin: it is not JSON: expected value at column 1\n";
    assert!(stderr.contains(line), "{stderr}");
    assert!(stderr.ends_with("  what to do: nothing was sent; correct it, then run it again\n"), "{stderr}");
    assert_eq!(ready_count(&server), "0");
}

#[test]
fn a_server_outage_is_reported_with_how_to_resume() {
    let (_directory, server) = server();
    let url = format!("http://{}", server.address);
    server.signal(libc::SIGKILL);
    assert!(!server.ended().0.success());
    let mut lines = tempfile::NamedTempFile::new().expect("a file");
    lines.write_all(b"1\n2\n").expect("written");
    let mut command = crate::process::millpond();
    command.args(["send", "mail", "--server", &url, "--file"]).arg(lines.path());
    let stderr = Ran::of(run(&mut command)).failed(3);
    assert!(stderr.contains("cannot send lines 1 to 2 of "), "{stderr}");
    assert!(stderr.contains("0 messages sent so far; run it again with --idempotency-key "), "{stderr}");
}

#[test]
fn a_slow_producers_records_are_sent_before_its_input_ends() {
    let (_directory, server) = server();
    let mut command = server.command(&["send", "mail", "-", "--json"]);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.expect("the binary runs");
    let mut stdin = child.stdin.take().expect("it is piped");
    stdin.write_all(b"1\n").expect("written");
    assert_eq!(server.json("lease", &["mail", "--wait", "20s"])[0]["event"]["data"], 1);
    stdin.write_all(b"2\n").expect("written");
    drop(stdin);
    assert_eq!(Ran::of(child.wait_with_output().expect("it ends")).done().lines().count(), 2);
    assert_eq!(ready_count(&server), "1");
}

#[test]
fn an_interrupt_is_handled_while_waiting_for_input() {
    let (_directory, server) = server();
    let mut command = server.command(&["send", "mail", "-", "--json"]);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.expect("the binary runs");
    let mut stdin = child.stdin.take().expect("it is piped");
    stdin.write_all(b"1\n").expect("written");
    let mut line = String::new();
    BufReader::new(child.stdout.take().expect("it is piped")).read_line(&mut line).expect("utf-8");
    assert!(line.contains("msg_"), "{line}");
    let id = i32::try_from(child.id()).expect("a process id");
    // Safety: the process is our child and has not been reaped, so its ID is still valid.
    #[allow(unsafe_code)]
    let sent = unsafe { libc::kill(id, libc::SIGINT) };
    assert_eq!(sent, 0, "it can be signalled");
    let stderr = Ran::of(child.wait_with_output().expect("it ends")).failed(130);
    assert!(stderr.contains("1 message sent so far; send the rest"), "{stderr}");
    drop(stdin);
}

#[test]
fn a_file_is_sent_as_it_is_and_comes_back_the_same() {
    let (directory, server) = server();
    let file = directory.path().join("film.bin");
    let bytes: Vec<u8> = (0..600_000_u32).map(|number| 128 + (number % 127) as u8).collect();
    std::fs::write(&file, &bytes).expect("written");
    let path = file.to_str().expect("utf-8");
    server.run(&["send", "mail", "--data-file", path, "--content-type", "video/mp4"]).done();
    let seen = directory.path().join("seen");
    let copy = format!("cat > {}", seen.display());
    let worked = server.run(&["work", "mail", "--exec", &copy, "--drain"]);
    assert_eq!(worked.code, Some(0), "{}", worked.stderr);
    assert!(std::fs::read(&seen).expect("the command ran") == bytes, "what came is what was sent");

    let refused = server.run(&["send", "mail", "--file", path]);
    assert!(refused.stderr.contains("use --data-file to send binary data"), "{}", refused.stderr);
    assert_eq!(ready_count(&server), "0");
}

/// Starts a proxy that returns 413 for a request of more than 2,000 bytes, and returns its URL.
fn small_proxy(server: &Server) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("it listens");
    let (address, upstream) =
        (listener.local_addr().expect("an address").to_string(), server.address.clone());
    let url = format!("http://{address}");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(&stream);
            let lines = reader.by_ref().lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut body = String::new();
            reader.take(length.unwrap_or(0)).read_to_string(&mut body).expect("a body");
            let mut response = "HTTP/1.1 413 x\r\ncontent-length: 0\r\nconnection: close\r\n\r\n".to_owned();
            if body.len() <= 2_000 {
                let mut server = TcpStream::connect(&upstream).expect("it connects");
                let head = head.join("\r\n").replace(&address, &upstream);
                write!(server, "{head}\r\nconnection: close\r\n\r\n{body}").expect("written");
                response.clear();
                server.read_to_string(&mut response).expect("a response");
            }
            stream.write_all(response.as_bytes()).expect("written");
        }
    });
    url
}

#[test]
fn a_batch_that_a_proxy_rejects_is_split_and_can_be_resumed_without_the_proxy() {
    let (_directory, server) = server();
    let line = |number| {
        format!("{{\"n\": {number}, \"pad\": \"{}\"}}\n", "x".repeat(if number == 30 { 3_000 } else { 50 }))
    };
    let (lines, proxy): (String, _) = ((0..40).map(line).collect(), small_proxy(&server));
    let arguments = ["send", "mail", "-", "--idempotency-key", "k"];
    let error = server.feed(&[&arguments[..], &["--server", &proxy]].concat(), &lines).failed(3);
    assert!(error.contains("lines 31 to 40") && error.contains("30 messages sent so far"), "{error}");
    assert_eq!(server.feed(&arguments, &lines).done(), "sent 40 messages to mail\n");
    assert!(
        drain(&server).iter().map(|message| message["event"]["data"]["n"].as_u64()).eq((0..40).map(Some))
    );
}

#[test]
fn jobs_are_split_for_a_proxy_and_those_before_one_that_is_too_large_are_printed() {
    let (_directory, server) = jobs::server(&[]);
    let lines = format!("\"{}\"\n", "x".repeat(200)).repeat(30) + &format!("\"{}\"\n", "x".repeat(3_000));
    let ran =
        server.feed(&["job", "send", jobs::QUEUE, "--file", "-", "--server", &small_proxy(&server)], &lines);
    assert!(ran.stderr.contains("the first 30 jobs") && ran.stderr.contains("proxy's limit"), "{ran:?}");
    let stored = server.json("job-list", &[jobs::QUEUE]);
    assert_eq!((ran.code, stored.len()), (Some(3), 30));
    assert!(ran.stdout.lines().eq(stored.iter().map(|job| job["id"].as_str().expect("an ID"))));
}
