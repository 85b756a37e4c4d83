//! The URLs that `deploy` derives, and the options that change them.

use serde_json::{Map, Value, json};

use super::{APP, dry, object, project};

const KEY: &str = "src/app/api/q/route.ts";

/// Creates a project with one function, extra settings in `vercel.json`, and empty files.
fn with_function(key: &str, settings: Value, files: &[&str]) -> tempfile::TempDir {
    let mut document: Map<String, Value> = serde_json::from_value(settings).expect("an object");
    let function = json!({"experimentalTriggers": [{"type": "queue/v2beta", "topic": "q"}]});
    document.insert("functions".to_owned(), json!({key: function}));
    let document = Value::Object(document).to_string();
    let files = files.iter().map(|file| (*file, "")).chain([("vercel.json", document.as_str())]);
    project(&files.collect::<Vec<_>>())
}

#[track_caller]
fn path(project: &tempfile::TempDir, options: &[&str]) -> String {
    let ran = dry(project.path(), &[options, &["--json"][..]].concat());
    assert_eq!(ran.code, Some(0), "{ran:?}");
    let found: Value = serde_json::from_str(&ran.stdout).expect("JSON");
    let target = found["triggers"][0]["target"].as_str().expect("a target");
    target.strip_prefix(APP[1]).expect("the app's URL").to_owned()
}

#[test]
fn routes_follow_the_layout_of_the_project() {
    for (key, files, wanted) in [
        ("server/api/d.post.ts", &["server/api/d.post.ts"][..], "/api/d"),
        ("api/c/index.go", &["api/c/index.go"], "/api/c"),
        ("apps/web/src/app/api/q/route.ts", &["apps/web/src/app/api/q/route.ts"], "/api/q"),
        (KEY, &["apps/nextjs/src/app/api/q/route.ts"], "/api/q"),
        ("app/api/q/*", &["site/package.json", "site/src/app/api/q/route.ts"], "/api/q"),
        ("app/api/q/**", &["app/api/q/route.ts", "app/api/q/route.test.ts"], "/api/q"),
    ] {
        assert_eq!(path(&with_function(key, json!({"cleanUrls": true}), files), &[]), wanted, "{key}");
    }
}

#[test]
fn app_dir_selects_one_of_several_apps() {
    let project =
        with_function("app/*/route.ts", json!({}), &["apps/a/app/a/route.ts", "apps/b/app/b/route.ts"]);
    let error = dry(project.path(), &[]).failed(2);
    let wanted = "matches files in 2 apps\n    apps/a\n    apps/b\n  what to do: select one with --app-dir";
    assert!(error.contains(wanted), "{error}");
    assert_eq!(path(&project, &["--app-dir", "apps/b"]), "/b");
    let error = dry(project.path(), &["--app-dir", "apps/c"]).failed(2);
    assert!(error.contains("cannot use --app-dir") && error.contains("apps/c is not a directory"), "{error}");

    let project = with_function("a/b/api/q.ts", json!({}), &["a/b/api/q.ts"]);
    assert_eq!(path(&project, &["--app-dir", "./a/b/"]), "/api/q");
}

#[test]
fn route_overrides_the_path_and_keeps_the_group() {
    let function =
        json!({"api/[id=int].ts": {"experimentalTriggers": [{"type": "queue/v2beta", "topic": "q"}]}});
    let document =
        json!({"functions": function, "services": {"web": {"root": "web", "functions": function}}});
    let project = project(&[("vercel.json", &document.to_string())]);
    let found =
        object(project.path(), &["--route", "api/[id=int].ts=/a/", "--route", "web~api/[id=int].ts=/b"]);
    assert_eq!(found["triggers"][0]["group"], "api_S_5Bid_3Dint_5D_Dts");
    assert_eq!(found["triggers"][0]["target"], format!("{}/a/", APP[1]));
    assert_eq!(found["triggers"][1]["target"], format!("{}/b", APP[1]));
}

#[test]
fn an_invalid_route_option_is_rejected() {
    let project = with_function("api/q.ts", json!({}), &["api/q.ts"]);
    for (options, wanted) in [
        (&["--route", "api/q.ts=q"][..], "expected KEY=/PATH"),
        (&["--route", "api/q.ts=/a b"], "/a b is not a URL path"),
        (&["--route", "api/x.ts=/x"], "api/x.ts is not a function with a queue trigger"),
        (&["--route", "api/q.ts=/a", "--route", "api/q.ts=/b"], "api/q.ts has two routes, /a and /b"),
    ] {
        let ran = dry(project.path(), options);
        assert!(ran.code == Some(2) && ran.stderr.contains(wanted), "{ran:?}");
    }
}

#[test]
fn a_doubtful_route_is_reported_with_the_option_that_overrides_it() {
    for (key, code, wanted) in [
        ("lib/q.ts", 0, "lib/q.ts is in no known routing layout: messages are pushed to /lib/q"),
        ("server/api/q.get.ts", 2, "it handles only GET, and pushes use POST"),
    ] {
        let ran = dry(with_function(key, json!({}), &[key]).path(), &[]);
        assert!(ran.code == Some(code) && ran.stderr.contains(wanted), "{ran:?}");
        assert!(ran.stderr.contains(&format!("--route '{key}=/PATH'")), "{ran:?}");
    }
}
