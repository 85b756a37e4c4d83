//! A proxy in front of a real server that rejects, delays or loses what a test chooses.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use millpond_client::{Client, RetryPolicy};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::server::{Server, read_request};

/// What the proxy does with one request.
pub(crate) enum Route {
    Forward,
    /// Forwards it, and moves the test's clock forward by this much before it responds.
    Delay(Duration),
    /// Like `Delay`, and changes the response without changing its length.
    Rewrite(Duration, fn(&str) -> String),
    /// Forwards it, and closes the connection instead of responding.
    LoseResponse,
    /// Responds with its own error page.
    Page(u16),
    /// Responds as a server would, with this status and error code.
    Problem(u16, &'static str),
    Hang,
}

pub(crate) struct Proxy {
    pub(crate) client: Client,
    requests: Arc<Mutex<Vec<(String, String)>>>,
}

impl Proxy {
    /// `route` is given the request's verb, such as `fetch`, and its body.
    pub(crate) async fn start(
        server: &Server,
        route: impl FnMut(&str, &str) -> Route + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("it listens");
        let address = listener.local_addr().expect("an address").to_string();
        let retry = RetryPolicy { base: Duration::from_millis(1), ..RetryPolicy::default() };
        let client = Client::builder(format!("http://{address}")).retry(retry).build().expect("a client");
        let (route, requests) = (Arc::new(Mutex::new(route)), Arc::new(Mutex::new(Vec::new())));
        let (seen, upstream) = (Arc::clone(&requests), server.address.clone());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let (route, seen, upstream) = (Arc::clone(&route), Arc::clone(&seen), upstream.clone());
                let address = address.clone();
                tokio::spawn(async move {
                    let Some(request) = read_request(&mut stream).await else { return };
                    let (head, body) = request.split_once("\r\n\r\n").expect("a head");
                    let line = head.split(" HTTP").next().unwrap_or_default();
                    let verb = line.rsplit_once(':').map_or("", |(_, verb)| verb);
                    let route = route.lock().expect("no test panics with it")(verb, body);
                    seen.lock().expect("no test panics with it").push((verb.to_owned(), body.to_owned()));
                    let head = head.replace(&address, &upstream);
                    let request = format!("{head}\r\nconnection: close\r\n\r\n{body}");
                    // The client may have disconnected.
                    let _: std::io::Result<()> = serve(stream, route, &upstream, &request).await;
                });
            }
        });
        Self { client, requests }
    }

    /// Returns the bodies of the requests with this verb so far.
    pub(crate) fn bodies(&self, verb: &str) -> Vec<serde_json::Value> {
        let requests = self.requests.lock().expect("no test panics with it");
        let own = requests.iter().filter(|(own, _)| own == verb);
        own.map(|(_, body)| serde_json::from_str(body).expect("JSON")).collect()
    }
}

async fn serve(mut stream: TcpStream, route: Route, upstream: &str, request: &str) -> std::io::Result<()> {
    let own = |status: u16, body: &str| {
        format!("HTTP/1.1 {status} x\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len())
    };
    let response = match route {
        Route::Forward => forward(upstream, request).await?,
        Route::Delay(delay) => {
            let response = forward(upstream, request).await?;
            pass(delay).await;
            response
        }
        Route::Rewrite(delay, rewrite) => {
            let response = rewrite(&forward(upstream, request).await?);
            pass(delay).await;
            response
        }
        Route::LoseResponse => return forward(upstream, request).await.map(drop),
        Route::Page(status) => own(status, "<html>an error page</html>"),
        Route::Problem(status, code) => {
            let retryable = matches!(status, 503 | 507);
            let problem = serde_json::json!({ "status": status, "code": code, "retryable": retryable, "effect": "none" });
            own(status, &problem.to_string())
        }
        Route::Hang => std::future::pending().await,
    };
    stream.write_all(response.as_bytes()).await
}

/// Moves the test's clock forward.
pub(crate) async fn pass(time: Duration) {
    if !time.is_zero() {
        tokio::time::pause();
        tokio::time::advance(time).await;
        tokio::time::resume();
    }
}

async fn forward(upstream: &str, request: &str) -> std::io::Result<String> {
    let (mut stream, mut response) = (TcpStream::connect(upstream).await?, String::new());
    stream.write_all(request.as_bytes()).await?;
    stream.read_to_string(&mut response).await?;
    Ok(response)
}
