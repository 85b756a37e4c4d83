//! Alert mail against a scripted SMTP server: the greeting, and which replies end the retries.

use std::sync::Arc;

use millpond_push::CallSettings;
use millpond_push::alerter::Alerter;
use millpond_push::mail::Mailer;
use millpond_rules::alert::{AlertChange, AlertCommand, AlertDelivery, AlertOutcome};
use millpond_rules::{Command, Outcome};
use millpond_runtime::{Engine, EngineSettings};
use millpond_test_stores::new_store;
use millpond_test_wait::eventually_async;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use crate::tls::{AUTHORITY, acceptor};

const ENVIRONMENT: &str = "orgs/o/projects/p/envs/e";

/// Serves one session, in which `verb` gets `refusal`. Returns the client's greeting.
async fn refuse(listener: &TcpListener, verb: &str, refusal: &str) -> String {
    let (reader, mut writer) = listener.accept().await.expect("a connection").0.into_split();
    let mut lines = BufReader::new(reader).lines();
    writer.write_all(b"220 ready\r\n").await.expect("written");
    let greeting = lines.next_line().await.expect("read").expect("a greeting");
    writer.write_all(b"250-hello\r\n250 AUTH PLAIN\r\n").await.expect("written");
    while let Some(line) = lines.next_line().await.expect("read") {
        let reply = match &line {
            line if line.starts_with(verb) => refusal,
            line if line.starts_with("AUTH") => "235 welcome",
            _ => "250 OK",
        };
        writer.write_all(format!("{reply}\r\n").as_bytes()).await.expect("written");
        if line == "QUIT" {
            break;
        }
    }
    greeting
}

/// Raises an alert whose mail is refused. Returns the greeting and the delivery after its first attempt.
async fn attempt(path: &str, verb: &str, refusal: &str) -> (String, AlertDelivery) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("smtp://u:p@{}{path}?tls=opportunistic", listener.local_addr().expect("an address"));
    alert(&url, None, refuse(&listener, verb, refusal)).await
}

/// Raises an alert. Returns the result of the server's `session`, and the delivery after its first attempt.
async fn alert<T>(
    url: &str,
    private_pem: Option<&str>,
    session: impl Future<Output = T>,
) -> (T, AlertDelivery) {
    let engine = Engine::start(EngineSettings::default(), Arc::new(new_store()));
    engine.create_environment(ENVIRONMENT).await.expect("it is created");
    let mailer = Mailer::new(url, "Queues <queues@example.com>", private_pem).expect("valid");
    let _alerter = Alerter::start(engine.clone(), CallSettings::default(), Some(mailer));
    let submit = async |command| {
        engine.submit(ENVIRONMENT, Command::Alert(command)).await.expect("a response").outcome
    };
    let mut change = AlertChange::default();
    change.emails = Some(vec!["ops@example.com".into()]);
    submit(AlertCommand::Configure(Box::new(change))).await;
    submit(AlertCommand::Test).await;
    let result = session.await;
    let delivery = eventually_async("the attempt is reported", async || {
        let Outcome::Alert(AlertOutcome::Alerts(alerts)) = submit(AlertCommand::List(1)).await else {
            panic!("not a list of alerts");
        };
        Some(alerts[0].deliveries[0].clone()).filter(|delivery| delivery.attempts > 0)
    });
    (result, delivery.await)
}

#[tokio::test]
async fn a_permanent_error_ends_the_retries_and_is_recorded() {
    for (verb, refusal) in [("RCPT", "550 no such user"), ("AUTH", "535 wrong password")] {
        let (_, delivery) = attempt("", verb, refusal).await;
        assert_eq!((delivery.next_at, delivery.sent, delivery.attempts), (None, false, 1));
        assert!(delivery.error.is_some_and(|error| error.contains(&refusal[4..])));
    }
    let (_, delivery) = attempt("", "RCPT", "451 try again later").await;
    assert!(delivery.next_at.is_some(), "{delivery:?}");
}

#[tokio::test]
async fn the_greeting_names_the_domain_of_the_sender_or_the_path_of_the_url() {
    assert_eq!(attempt("", "MAIL", "550 no").await.0, "EHLO example.com");
    assert_eq!(attempt("/mx.example.org", "MAIL", "550 no").await.0, "EHLO mx.example.org");
}

#[tokio::test]
async fn a_private_authority_is_trusted_only_if_it_is_configured() {
    for (scheme, private_pem) in [("smtps", Some(AUTHORITY)), ("smtp", Some(AUTHORITY)), ("smtps", None)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("{scheme}://u:p@localhost:{}", listener.local_addr().expect("an address").port());
        let handshake = async {
            let mut stream = BufReader::new(listener.accept().await.expect("a connection").0);
            if scheme == "smtp" {
                for reply in ["220 ready\r\n", "250-hello\r\n250 STARTTLS\r\n"] {
                    stream.write_all(reply.as_bytes()).await.expect("written");
                    stream.read_line(&mut String::new()).await.expect("read");
                }
                stream.write_all(b"220 go ahead\r\n").await.expect("written");
            }
            acceptor().accept(stream).await.is_ok()
        };
        assert_eq!(alert(&url, private_pem, handshake).await.0, private_pem.is_some(), "{url}");
    }
}
