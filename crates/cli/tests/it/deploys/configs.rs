//! The configuration files that `deploy` reads, and the declarations that it reports as unsupported.

use serde_json::{Value, json};

use super::{dry, object, project};

const JSON: &str = r#"{
  "functions": {"api/é.ts": {"experimentalTriggers": [{"type": "queue/v2beta", "topic": "q"}]}}
}"#;
const TOML: &str =
    "[[functions.\"api/é.ts\".experimentalTriggers]]\ntype = \"queue/v2beta\"\ntopic = \"q\"\n";
const FUNCTION: (&str, &str) = ("api/é.ts", "");
const TARGET: &str = "http://127.0.0.1:3000/api/%C3%A9";

#[test]
fn json_and_toml_are_read_as_windows_tools_save_them() {
    for (name, text) in [("vercel.json", JSON), ("vercel.toml", TOML)] {
        let project = project(&[FUNCTION]);
        let text = text.replace('\n', "\r\n");
        let marked = format!("\u{feff}{text}");
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
        let encodings: [Vec<u8>; 4] = [
            text.clone().into_bytes(),
            marked.clone().into_bytes(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ];
        for bytes in encodings {
            std::fs::write(project.path().join(name), bytes).expect("written");
            let trigger = &object(project.path(), &[])["triggers"][0];
            assert_eq!(trigger["target"], TARGET);
            assert_eq!(trigger["source"], format!("{name}: functions[\"api/é.ts\"]"));
        }
    }
}

#[test]
fn an_unknown_encoding_is_named_as_the_cause() {
    for (bytes, wanted) in [
        (&b"[project]\nname = \"caf\xe9\"\n"[..], "pyproject.toml: not UTF-8 or UTF-16 text at byte 21"),
        (b"#\0\n\0", "UTF-16 without a byte order mark"),
    ] {
        let project = project(&[]);
        std::fs::write(project.path().join("pyproject.toml"), bytes).expect("written");
        let error = dry(project.path(), &[]).failed(2);
        assert!(error.contains(wanted), "{error}");
    }
}

#[test]
fn config_replaces_a_configuration_program() {
    let project = project(&[("vercel.ts", ""), ("out.json", JSON), FUNCTION]);
    let file = |name: &str| project.path().join(name).display().to_string();
    assert_eq!(object(project.path(), &["--config", &file("out.json")])["triggers"][0]["target"], TARGET);
    for (name, wanted) in [("vercel.ts", "vercel.ts is not evaluated"), ("no.json", "no.json does not exist")]
    {
        let error = dry(project.path(), &["--config", &file(name)]).failed(2);
        assert!(error.contains(wanted), "{error}");
    }
}

#[test]
fn the_configuration_in_the_app_directory_is_read_unless_the_project_has_one() {
    let project = project(&[("web/vercel.toml", TOML), ("web/api/é.ts", "")]);
    assert_eq!(object(project.path(), &["--app-dir", "web"])["triggers"][0]["target"], TARGET);
    std::fs::write(project.path().join("vercel.json"), JSON).expect("written");
    let ran = dry(project.path(), &["--app-dir", "web"]);
    assert!(ran.code == Some(0) && ran.stderr.contains("web/vercel.toml is not read, because"), "{ran:?}");
}

#[test]
fn the_former_name_of_services_is_accepted() {
    let mut service: Value = serde_json::from_str(JSON).expect("JSON");
    service["root"] = json!(".");
    let document = json!({"experimentalServicesV2": {"web": service}}).to_string();
    let project = project(&[("vercel.json", &document), FUNCTION]);
    assert_eq!(object(project.path(), &[])["triggers"][0]["target"], TARGET);
}

/// Asserts that a declaration is an error on its own, and a warning next to a supported function.
#[track_caller]
fn assert_unsupported(settings: Value, files: &[(&str, &str)], wanted: &str) {
    let mut mixed: Value = serde_json::from_str(JSON).expect("JSON");
    for (key, value) in settings.as_object().expect("an object") {
        mixed[key] = value.clone();
    }
    for (document, code) in [(settings, 2), (mixed, 0)] {
        let document = document.to_string();
        let project = project(&[files, &[("vercel.json", document.as_str()), FUNCTION][..]].concat());
        let ran = dry(project.path(), &[]);
        assert!(ran.code == Some(code) && ran.stderr.contains(wanted), "{wanted}: {ran:?}");
        assert_eq!(ran.stdout.contains(TARGET), code == 0, "{ran:?}");
        assert!(!ran.stderr.contains("pass the directory"), "{ran:?}");
    }
}

#[test]
fn unsupported_consumers_in_vercel_json_are_named() {
    let triggers = |kind: &str| json!({"a.ts": {"experimentalTriggers": [{"type": kind, "topic": "a"}]}});
    for (settings, wanted) in [
        (
            json!({"experimentalServices": {"web": {}, "w": {"type": "worker", "entrypoint": "w.py"}}}),
            "experimentalServices.w is not deployed: worker services are not supported",
        ),
        (
            json!({"services": {"w": {"type": "job", "trigger": "queue", "topics": ["a"]}}}),
            "services.w is not deployed: worker services are not supported",
        ),
        (
            json!({"experimentalServices": {"w": {"type": "job", "trigger": "workflow"}}}),
            "experimentalServices.w is not deployed: Vercel Workflows are not supported",
        ),
        (
            json!({"builds": [{"src": "a.ts", "config": {"functions": triggers("queue/v2beta")}}]}),
            "builds[0] is not deployed: triggers in builds are not supported",
        ),
        (
            json!({"services": {"w": {"root": "w", "functions": triggers("queue/v3")}}}),
            "is not deployed: the type queue/v3 is not supported",
        ),
    ] {
        assert_unsupported(settings, &[], wanted);
    }
}

#[test]
fn unsupported_consumers_in_other_files_are_named() {
    for (file, wanted) in [
        (
            ("pyproject.toml", "[[tool.vercel.workflows]]\nentrypoint = \"flows:wf\"\n"),
            "[[tool.vercel.workflows]] is not deployed: Vercel Workflows are not supported",
        ),
        (("package.json", r#"{"dependencies": {"workflow": "4"}}"#), "Vercel Workflows are not supported"),
        (
            ("nitro.config.ts", "export default { vercel: { queues: { triggers: [{ topic: 'a' }] } } }"),
            "nitro.config.ts: its queue trigger is not deployed",
        ),
        (("vercel.ts", ""), "vercel.ts is not evaluated"),
        (("vercel.mjs", ""), "pass it with --config FILE"),
        (("vercel.toml", TOML), "vercel.toml is not read, because"),
    ] {
        assert_unsupported(json!({}), &[file], wanted);
    }
}

#[test]
fn an_apscheduler_subscriber_is_named_as_unsupported() {
    for entrypoint in ["clock:scheduler", "clock"] {
        let pyproject = format!("[[tool.vercel.subscribers]]\nentrypoint = \"{entrypoint}\"\n");
        let files = [
            ("pyproject.toml", pyproject.as_str()),
            ("apscheduler/__init__.py", ""),
            ("apscheduler/schedulers/base.py", "class BaseScheduler: pass\n"),
            (
                "clock.py",
                "from apscheduler.schedulers.base import BaseScheduler\nscheduler = BaseScheduler()\n",
            ),
        ];
        let wanted =
            format!("({entrypoint}) is not deployed: Vercel's APScheduler integration is not supported");
        assert_unsupported(json!({}), &files, &wanted);
    }
}
