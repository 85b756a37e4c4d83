//! Test servers: Millpond on an in-memory store, and scripted mocks.

use std::sync::{Arc, Mutex};

use millpond_api::name::EnvironmentName;
use millpond_client::{Client, NewQueue, RetryPolicy};
use millpond_runtime::{Engine, EngineSettings};
use millpond_server::config::DEFAULT_ENVIRONMENT;
use millpond_server::{AllowedHosts, App, CONNECTIONS, Shutdown, app, bind, serve};
use millpond_test_stores::{TestStore, new_store};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// Millpond on a free port.
pub(crate) struct Server {
    pub(crate) client: Client,
    pub(crate) address: String,
    engine: Engine,
    stop: tokio::sync::oneshot::Sender<()>,
    served: JoinHandle<()>,
}

impl Server {
    pub(crate) async fn start() -> Self {
        Self::start_on("127.0.0.1:0", Arc::new(new_store())).await
    }

    /// A server with the queue `q`.
    pub(crate) async fn with_queue(queue: NewQueue) -> Self {
        let server = Self::start().await;
        server.client.create_queue(&NewQueue { id: "q".to_owned(), ..queue }).await.expect("it is made");
        server
    }

    pub(crate) async fn start_on(listen: &str, disk: Arc<TestStore>) -> Self {
        let engine = Engine::start(EngineSettings::default(), disk);
        engine.create_environment(DEFAULT_ENVIRONMENT).await.expect("it is made");
        let listener = bind(listen.parse().expect("an address")).await.expect("it listens");
        let address = listener.local_addr().expect("an address");
        let home = EnvironmentName::parse("home", DEFAULT_ENVIRONMENT).expect("valid");
        let shutdown = Shutdown::default();
        let hosts = AllowedHosts::new(address, Vec::new());
        let served = App::new(engine.clone(), hosts, home, shutdown.watch());
        let connections = served.connections(CONNECTIONS);
        let router = app(served);
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let served = tokio::spawn(async move {
            let stopped = async { drop(stopped.await) };
            serve(listener, router, &connections, &shutdown, stopped).await;
        });
        let client = Client::new(format!("http://{address}")).expect("a client");
        Self { client, address: address.to_string(), engine, stop, served }
    }

    /// Stops the server and frees its address.
    pub(crate) async fn stop(self) {
        drop(self.stop);
        self.served.await.expect("it stops");
        self.engine.shut_down().await;
    }
}

/// A scripted server's action for one request.
#[derive(Clone, Debug)]
pub(crate) enum Line {
    /// Responds with a status, extra headers and a body.
    Answer(u16, &'static str, String),
    /// Closes the connection without a response.
    HangUp,
}

/// A server that accepts one connection for each line of its script.
pub(crate) struct Scripted {
    pub(crate) client: Client,
    requests: Arc<Mutex<Vec<String>>>,
    played: JoinHandle<()>,
}

impl Scripted {
    pub(crate) async fn start(lines: Vec<Line>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("it listens");
        let address = listener.local_addr().expect("an address");
        let requests = Arc::new(Mutex::new(Vec::new()));
        let heard = Arc::clone(&requests);
        let played = tokio::spawn(async move {
            for line in lines {
                let (mut stream, _) = listener.accept().await.expect("a connection");
                let request = read_request(&mut stream).await.expect("a whole request");
                heard.lock().expect("nobody panics").push(request);
                if let Line::Answer(status, headers, body) = line {
                    let head = format!(
                        "HTTP/1.1 {status} x\r\n{headers}content-length: {}\r\nconnection: close\r\n\r\n",
                        body.len()
                    );
                    stream.write_all((head + &body).as_bytes()).await.expect("written");
                }
            }
        });
        // The backoff is short because its length does not matter to these tests.
        let retry = RetryPolicy { base: std::time::Duration::from_millis(1), ..RetryPolicy::default() };
        let client = Client::builder(format!("http://{address}")).retry(retry).build().expect("a client");
        Self { client, requests, played }
    }

    /// Waits for the script to finish and returns the requests received.
    pub(crate) async fn requests(self) -> Vec<String> {
        self.played.await.expect("the script is played to its end");
        self.requests.lock().expect("nobody panics").clone()
    }
}

/// Reads a request and its body as text. Returns `None` if the client hangs up first, as it does at a timeout.
pub(crate) async fn read_request(stream: &mut TcpStream) -> Option<String> {
    let mut text = String::new();
    loop {
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let length = head.lines().find_map(|line| {
                let (name, value) = line.split_once(':')?;
                name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>())
            });
            if body.len() >= length.map_or(0, |length| length.expect("a number")) {
                return Some(text);
            }
        }
        let mut bytes = [0; 4_096];
        let read = stream.read(&mut bytes).await.ok().filter(|read| *read > 0)?;
        text.push_str(std::str::from_utf8(&bytes[..read]).expect("ascii"));
    }
}

/// Returns a request's header.
pub(crate) fn header<'a>(request: &'a str, name: &str) -> Option<&'a str> {
    let head = request.split("\r\n\r\n").next()?;
    head.lines().find_map(|line| {
        let (own, value) = line.split_once(':')?;
        own.eq_ignore_ascii_case(name).then(|| value.trim())
    })
}

/// A mock server's action for one request.
pub(crate) enum Reaction {
    /// Responds with status 200 and this body.
    Ok(String),
    /// Responds with an error: status, code and extra headers.
    Refuse(u16, &'static str, &'static str),
    /// Never responds.
    Hang,
}

/// A mock server that passes each request to a function.
pub(crate) struct Reacting {
    pub(crate) client: Client,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Reacting {
    /// Starts the server. `react` receives the method and path, and the body.
    pub(crate) async fn start(mut react: impl FnMut(&str, &str) -> Reaction + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("it listens");
        let address = listener.local_addr().expect("an address");
        let requests = Arc::new(Mutex::new(Vec::new()));
        let heard = Arc::clone(&requests);
        tokio::spawn(async move {
            let mut hanging = Vec::new();
            loop {
                let (mut stream, _) = listener.accept().await.expect("a connection");
                let Some(request) = read_request(&mut stream).await else { continue };
                let (head, body) = request.split_once("\r\n\r\n").expect("a head");
                let line = head.split(" HTTP").next().unwrap_or_default();
                let (status, headers, body) = match react(line, body) {
                    Reaction::Ok(body) => (200, "", body),
                    Reaction::Refuse(status, code, headers) => {
                        let retryable = status >= 500;
                        let body = format!(
                            r#"{{"status": {status}, "code": "{code}", "retryable": {retryable}, "effect": "none"}}"#
                        );
                        (status, headers, body)
                    }
                    Reaction::Hang => {
                        heard.lock().expect("nobody panics").push(request);
                        hanging.push(stream);
                        continue;
                    }
                };
                heard.lock().expect("nobody panics").push(request);
                let head = format!(
                    "HTTP/1.1 {status} x\r\n{headers}content-length: {}\r\nconnection: close\r\n\r\n",
                    body.len()
                );
                // The client may have disconnected.
                let _: std::io::Result<()> = stream.write_all((head + &body).as_bytes()).await;
            }
        });
        let retry = RetryPolicy { base: std::time::Duration::from_millis(1), ..RetryPolicy::default() };
        let client = Client::builder(format!("http://{address}")).retry(retry).build().expect("a client");
        Self { client, requests }
    }

    /// Returns the requests received so far.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("nobody panics").clone()
    }
}
