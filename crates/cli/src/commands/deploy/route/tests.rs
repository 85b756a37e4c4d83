//! Tests for the routing rules of each framework.

use super::*;

/// Derives a route in a project that contains the given files.
fn route(files: &[(&str, &str)], file: &str, style: UrlStyle) -> Result<Route, String> {
    let directory = tempfile::tempdir().expect("a directory");
    for (name, text) in files {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("created");
        std::fs::write(path, text).expect("written");
    }
    derive(directory.path(), file, style)
}

#[track_caller]
fn assert_paths(files: &[(&str, &str)], style: UrlStyle, cases: &[(&str, &str)]) {
    for (file, path) in cases {
        let route = route(files, file, style).expect(file);
        assert_eq!((route.path.as_str(), route.is_conventional), (*path, true), "{file}");
    }
}

#[test]
fn next_routes_omit_groups_slots_and_index_pages() {
    let cases = [
        ("app/api/queue/x/route.ts", "/api/queue/x"),
        ("src/app/api/queue/x/route.tsx", "/api/queue/x"),
        ("app/(jobs)/api/@slot/x/route.js", "/api/x"),
        ("app/%5Fqueue/route.ts", "/_queue"),
        ("app/api/x/route.api.ts", "/api/x"),
        ("app/api/app/pages/route.ts", "/api/app/pages"),
        ("app/route.ts", "/"),
        ("app/api/[id]/route.ts", "/api/%5Bid%5D"),
        ("pages/api/x.ts", "/api/x"),
        ("pages/api/route.ts", "/api/route"),
        ("pages/api/(a)/x.post.ts", "/api/(a)/x.post"),
        ("src/pages/api/x/index.js", "/api/x"),
        ("pages/index.ts", "/"),
    ];
    assert_paths(&[], UrlStyle::default(), &cases);
}

#[test]
fn sveltekit_routes_omit_groups_and_optional_parameters() {
    let cases = [
        ("src/routes/api/x/+server.ts", "/api/x"),
        ("src/routes/+server.js", "/"),
        ("src/routes/(jobs)/[[lang=locale]]/x/+server.ts", "/x"),
        ("src/routes/[x+2e]well-known/caf[u+00e9]/+server.ts", "/.well-known/caf%C3%A9"),
        ("src/routes/index/[id]/+server.ts", "/index/%5Bid%5D"),
    ];
    assert_paths(&[], UrlStyle::default(), &cases);
}

#[test]
fn nitro_routes_omit_methods_environments_groups_and_index() {
    let cases = [
        ("server/api/d.post.ts", "/api/d"),
        ("server/api/x.mjs", "/api/x"),
        ("server/api/d/index.post.ts", "/api/d"),
        ("server/api/index.ts", "/api"),
        ("server/api/d.post.prod.cts", "/api/d"),
        ("server/api/d.prod.ts", "/api/d"),
        ("server/api/(jobs)/d.json.ts", "/api/d.json"),
        ("server/api/post.ts", "/api/post"),
        ("server/api/route.ts", "/api/route"),
        ("server/routes/hooks/d.post.ts", "/hooks/d"),
        ("src/server/routes/index.ts", "/"),
        ("layers/shop/server/api/d.post.ts", "/api/d"),
    ];
    assert_paths(&[], UrlStyle::default(), &cases);
    let standalone =
        [("routes/d.post.ts", "/d"), ("api/d/index.post.ts", "/api/d"), ("src/api/d.ts", "/api/d")];
    for marker in [("nitro.config.ts", ""), ("package.json", r#"{"devDependencies": {"nitro": "3"}}"#)] {
        assert_paths(&[marker], UrlStyle::default(), &standalone);
    }
}

#[test]
fn functions_in_api_follow_the_url_settings() {
    let cases = [
        ("api/x.js", "/api/x"),
        ("api/index.js", "/api/index"),
        ("api/(a)/x.post.js", "/api/(a)/x.post"),
        ("api/worker.py", "/api/worker"),
        ("api/worker.go", "/api/worker.go"),
        ("api/route.ts", "/api"),
        ("api/route.py", "/api/route"),
        ("api/gr\u{fc}n x.ts", "/api/gr%C3%BCn%20x"),
    ];
    assert_paths(&[("api/package.json", "{}")], UrlStyle::default(), &cases);
    let clean = [("api/c/index.go", "/api/c"), ("api/c.rb", "/api/c"), ("api/index.py", "/api")];
    assert_paths(&[], UrlStyle { clean_urls: true, trailing_slash: false }, &clean);
    let slashed = [("api/c/index.go", "/api/c/"), ("api/c.ts", "/api/c/"), ("app/c/route.ts", "/c")];
    assert_paths(&[], UrlStyle { clean_urls: false, trailing_slash: true }, &slashed);
}

#[test]
fn routes_in_a_monorepo_start_at_the_app() {
    let cases = [
        ("apps/web/src/app/api/q/route.ts", "/api/q"),
        ("apps/app/app/api/q/route.ts", "/api/q"),
        ("apps/api/api/q.ts", "/api/q"),
        ("packages/site/pages/api/q.ts", "/api/q"),
        ("frontend/src/routes/q/+server.ts", "/q"),
        ("app/src/app/q/route.ts", "/q"),
        ("backend/api/q.py", "/api/q"),
    ];
    assert_paths(&[("app/package.json", "{}"), ("backend/pyproject.toml", "")], UrlStyle::default(), &cases);
}

#[test]
fn a_path_outside_known_layouts_is_marked_as_a_guess() {
    for (file, path) in [
        ("src/server/x.mts", "/x"),
        ("route.ts", "/route"),
        ("apps/app/x.ts", "/apps/app/x"),
        ("lib/api/x.ts", "/lib/api/x"),
    ] {
        let route = route(&[], file, UrlStyle::default()).expect(file);
        assert_eq!((route.path.as_str(), route.is_conventional), (path, false), "{file}");
    }
}

#[test]
fn a_file_that_cannot_receive_a_post_is_rejected() {
    for (file, why) in [
        ("server/api/d.get.ts", "it handles only GET, and pushes use POST"),
        ("app/_jobs/q/route.ts", "Next.js does not serve the private folder _jobs"),
    ] {
        assert_eq!(route(&[], file, UrlStyle::default()).expect_err(file), why);
    }
}

#[test]
fn a_setting_that_moves_routes_is_reported() {
    for (text, setting) in [
        ("export default { basePath: '/shop' }", Some("basePath in next.config.mjs")),
        ("export default {\n  // basePath: '/shop'\n}", None),
    ] {
        let route = route(&[("web/next.config.mjs", text)], "web/app/q/route.ts", UrlStyle::default());
        assert_eq!(route.expect("a route").unevaluated.as_deref(), setting);
    }
}

#[test]
fn a_workspace_name_inside_a_router_is_part_of_the_route() {
    let paths = [
        ("src/app/apps/slack/api/queue/route.ts", "/apps/slack/api/queue"),
        ("app/services/mail/api/send/route.ts", "/services/mail/api/send"),
        ("app/api/apps/[id]/pages/sync/route.ts", "/api/apps/%5Bid%5D/pages/sync"),
        ("apps/api/app/q/route.ts", "/q"),
    ];
    assert_paths(&[], UrlStyle::default(), &paths);
}
