//! Tests of path matching and labels.

use millpond_api::limits::VERCEL_NAME_BYTES_MAX;

use super::*;
use crate::routes::vercel;

#[test]
fn no_row_shadows_another_or_reuses_its_label() {
    for operation in OPERATIONS.iter() {
        let prefixes = operation.mount.prefixes().iter().map(|(prefix, _)| *prefix);
        for prefix in prefixes.chain((operation.mount == Mount::Vercel).then_some("/api/v3")) {
            let path = format!("{prefix}/{}", operation.path);
            let routed = ROUTER.route(&operation.method, &path);
            assert!(routed.operation.is_ok_and(|found| std::ptr::eq(found, operation)), "{path}");
        }
    }
    let rows = |verb| OPERATIONS.iter().filter(|operation| operation.label == verb).count();
    let shared: Vec<_> = ROUTER
        .labels
        .iter()
        .filter(|label| rows(label.verb) > 1)
        .map(|label| (label.verb, label.route))
        .collect();
    assert_eq!(
        shared,
        [
            ("list_environments", "environments"),
            ("vercel_change", "topic/{topic}/consumer/{group}/lease/{handle}")
        ]
    );
}

#[test]
fn labels_are_snake_case_alphabetical_and_distinct() {
    let labels: Vec<_> = ROUTER.labels.iter().map(|label| label.verb).collect();
    assert!(labels.windows(2).all(|pair| pair[0] < pair[1]), "{labels:?}");
    let snake = |label: &&str| label.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    assert!(labels.iter().all(snake), "{labels:?}");
    assert!(ROUTER.labels.iter().enumerate().all(|(index, label)| label.index == index));
}

/// Method, path with `Q` for the queues, `T` for the topics and `E` for all of an environment, and verb.
const PATHS: &[(&str, &str, &str)] = &[
    ("GET", "/healthz", "health"),
    ("GET", "/readyz", "ready"),
    ("GET", "/v1/servers", "list_servers"),
    ("GET", "/metrics", "metrics"),
    ("GET", "/openapi.json", "openapi"),
    ("POST", "/v1/orgs/o/projects/p/envs", "create_environment"),
    ("POST", "/v1/backups", "create_backup"),
    ("GET", "/v1/backups/b", "get_backup"),
    ("HEAD", "/healthz", "health"),
    ("GET", "/v1/cache/a:b", "cache_get"),
    ("GET", "Q", "list_queues"),
    ("POST", "Q", "create_queue"),
    ("GET", "Q/mail", "get_queue"),
    ("PATCH", "Q/mail", "update_queue"),
    ("DELETE", "Q/mail", "delete_queue"),
    ("GET", "Q/mail:why", "why"),
    ("POST", "Q/mail:send", "send"),
    ("POST", "Q/mail:settle", "settle"),
    ("GET", "Q/mail/dead-letters", "list_dead_letters"),
    ("GET", "Q/mail/messages/msg_1", "get_message"),
    ("DELETE", "Q/mail/messages/msg_1", "delete_message"),
    ("GET", "Q/mail/messages/msg_1/data", "get_data"),
    ("POST", "/api/v3/topic/t", "vercel_send"),
    ("POST", "/r/iad1/api/v3/topic/t/batch", "vercel_send_batch"),
    ("POST", "/api/v3/topic/t/consumer/g", "vercel_receive"),
    ("POST", "/v1/queues/api/v3/topic/t/consumer/g/id/m", "vercel_receive_by_id"),
    ("DELETE", "/api/v3/topic/t/consumer/g/lease/h", "vercel_ack"),
    ("PATCH", "/api/v3/topic/t/consumer/g/lease/h", "vercel_change"),
    ("PATCH", "/api/v3/topic/t/consumer/g/lease/h/visibility", "vercel_change"),
    ("GET", "/api/v3/topic/t", "vercel_other"),
    ("POST", "/api/v3/topic/t/elsewhere", "vercel_other"),
    ("DELETE", "/api/v3/topic/t/consumer/g/lease/h/visibility", "vercel_other"),
    ("POST", "/api/v3/topics/t", "other"),
    ("GET", "/v1/cache/k$1", "cache_get"),
    ("POST", "/v1/cache/k", "cache_set"),
    ("DELETE", "/v1/cache/k", "cache_delete"),
    ("POST", "/v1/cache/revalidate", "cache_revalidate"),
    ("GET", "/v1/cache/revalidate", "other"),
    ("PUT", "/v1/cache/k", "other"),
    ("GET", "/v1/cache/k/more", "other"),
    ("GET", "/v1/cache/", "other"),
    ("GET", "/v1/cache", "other"),
    ("POST", "/healthz", "other"),
    ("GET", "/", "other"),
    ("GET", "/v1/", "other"),
    ("GET", "/v1/orgs/o/projects/p/envs", "list_environments"),
    ("POST", "/v1/orgs/o/projects", "other"),
    ("POST", "Q/mail:explode", "other"),
    ("POST", "Q/mail", "other"),
    ("GET", "Q/mail:send", "other"),
    ("BREW", "Q", "other"),
    ("GET", "Q/mail/messages/msg_1/data/more", "other"),
    ("GET", "T", "list_topics"),
    ("POST", "T", "create_topic"),
    ("GET", "T/news", "get_topic"),
    ("PATCH", "T/news", "update_topic"),
    ("DELETE", "T/news", "delete_topic"),
    ("POST", "T/news:send", "topic_send"),
    ("POST", "T/news:settle", "topic_settle"),
    ("POST", "T/news:pause", "other"),
    ("GET", "T/news:why", "other"),
    ("GET", "T/news/groups", "list_groups"),
    ("POST", "T/news/groups", "create_group"),
    ("GET", "T/news/groups/g", "get_group"),
    ("GET", "T/news/groups/g:why", "why_group"),
    ("POST", "T/news/groups/g:resume", "resume_group"),
    ("GET", "T/news/groups/g/more", "other"),
    ("GET", "T/news/partitions", "list_partitions"),
    ("DELETE", "T/news/partitions/p", "delete_partition"),
    ("GET", "T/news/partitions/p", "other"),
    ("GET", "T/news/messages/msg_1", "topic_get_message"),
    ("GET", "T/news/messages/msg_1/data", "topic_get_data"),
    ("DELETE", "T/news/messages/msg_1", "other"),
    ("GET", "E/triggers", "list_triggers"),
    ("POST", "E/triggers", "create_trigger"),
    ("GET", "E/triggers/t", "get_trigger"),
    ("DELETE", "E/triggers/t", "delete_trigger"),
    ("GET", "E/triggers/t/pushes", "get_trigger_pushes"),
    ("PATCH", "E/triggers/t", "other"),
    ("GET", "E/triggers/t/pushes/1", "other"),
    ("GET", "E/deployments", "list_deployments"),
    ("POST", "E/deployments", "deploy"),
    ("GET", "E/deployments/d", "get_deployment"),
    ("DELETE", "E/deployments/d", "delete_deployment"),
    ("GET", "E/deployments/d/triggers", "other"),
    ("GET", "E/signing-secret", "get_signing_secret"),
    ("POST", "E/signing-secret:rotate", "rotate_signing_secret"),
    ("POST", "E/signing-secret", "other"),
    ("GET", "E/signing-secret/x", "other"),
];

#[test]
fn method_and_path_determine_the_verb_label() {
    for &(method, path, verb) in PATHS {
        for before in ["/v1", "/v1/orgs/o/projects/p/envs/e"] {
            let path = path
                .replace('Q', &format!("{before}/queues"))
                .replace('T', &format!("{before}/topics"))
                .replace('E', before);
            let method = Method::from_bytes(method.as_bytes()).expect("a token");
            let found = ROUTER.route(&method, &path);
            assert_eq!(found.label.verb, verb, "{method} {path}");
            assert_eq!(found.protocol == Protocol::Vercel, verb.starts_with("vercel_"));
        }
    }
}

/// Returns the template that a path of Vercel's API matches, with any method.
fn endpoint(path: &str) -> Option<&'static str> {
    let rest = VercelPath::of(path).expect("a Vercel path").rest;
    ROUTER.vercel.find(rest, &mut Parameters::default()).map(|node| node.operations[0].0.path)
}

#[test]
fn a_vercel_path_matches_under_any_prefix() {
    for prefix in ["", "/r/iad1", "/_svc/_queues", "/v1/queues", "//"] {
        for (rest, expected) in [
            ("t", Some("topic/{topic}")),
            ("batch", Some("topic/{topic}")),
            ("t/batch", Some("topic/{topic}/batch")),
            ("t/consumer/g", Some("topic/{topic}/consumer/{group}")),
            ("t/consumer/g/id/m", Some("topic/{topic}/consumer/{group}/id/{message}")),
            ("t/consumer/g/lease/h", Some("topic/{topic}/consumer/{group}/lease/{handle}")),
            (
                "t/consumer/g/lease/h/visibility",
                Some("topic/{topic}/consumer/{group}/lease/{handle}/visibility"),
            ),
            ("", Some("topic/{topic}")),
            ("t/", None),
            ("t/batch/", None),
            ("t/consumer", None),
            ("t/consumers/g", None),
            ("t/consumer/g/id", None),
            ("t/consumer/g/id/m/x", None),
            ("t/consumer/g/ids/m", None),
            ("t/consumer/g/lease/h/x", None),
            ("t/consumer/g/lease/h/visibility/x", None),
            ("t/consumer/g/lease/h/visibility/x/y", None),
            ("t/x/g/lease/h", None),
        ] {
            assert_eq!(endpoint(&format!("{prefix}/api/v3/topic/{rest}")), expected, "{prefix} {rest}");
        }
    }
    for path in ["/", "/api/v3/topic", "/api/v3/topics/t", "/api/v2/topic/t", "/api%2Fv3/topic/t"] {
        assert_eq!(ROUTER.route(&Method::POST, path).protocol, Protocol::Native, "{path}");
    }
    assert_eq!(endpoint("/api/v3/topic/api/batch"), Some("topic/{topic}/batch"));
}

#[test]
fn segments_are_decoded_after_splitting() {
    let names = |path: &str| vercel::names(&ROUTER.route(&Method::POST, path).parameters);
    let found = names("/api/v3/topic/my%2Dtopic/consumer/g%5f/lease/a%2Fb%21").expect("names");
    assert_eq!((&*found.topic, &*found.group, &*found.id), ("my-topic", "g_", "a/b!"));
    let long = "t".repeat(VERCEL_NAME_BYTES_MAX);
    assert!(names(&format!("/api/v3/topic/{long}")).is_ok());
    for (path, field) in [
        ("/api/v3/topic/", "topic"),
        (&format!("/api/v3/topic/{long}t"), "topic"),
        ("/api/v3/topic/a.b", "topic"),
        ("/api/v3/topic/a%2Fb/batch", "topic"),
        ("/api/v3/topic/t/consumer/", "consumer"),
        ("/api/v3/topic/t/consumer/g%20", "consumer"),
        ("/api/v3/topic/%ff", "topic"),
        ("/api/v3/topic/t/consumer/g/id/%ff", "id"),
    ] {
        let error = names(path).expect_err(path);
        assert_eq!(error.field.as_deref(), Some(field), "{path}");
    }
}
