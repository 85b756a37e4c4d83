//! Routes a browser's request, signs users in and out, and sets the security headers of every response.

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_TYPE, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use millpond_api::vercel::path::VercelPath;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::api::{Api, with_query};
use crate::credential::grants;
use crate::error::{Error, Result};
use crate::render::{self, page_with};
use crate::viewer::Viewer;
use crate::visit::{Parameters, Visit};
use crate::{actions, pages, session};

const SIGN_IN_BYTES_MAX: usize = 32 << 10;
/// Holds a percent-encoded payload of 256 KiB.
const ACTION_BYTES_MAX: usize = 1 << 20;

const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("cache-control", "no-store"),
    // With `no-referrer`, browsers would send `Origin: null` with the dashboard's own forms.
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

const ASSETS: [(&str, &str, &str); 3] = [
    (
        "dashboard.css",
        "text/css; charset=utf-8",
        concat!(include_str!("../assets/dashboard.css"), include_str!("../assets/timeline.css")),
    ),
    (
        "dashboard.js",
        "text/javascript; charset=utf-8",
        concat!(include_str!("../assets/dashboard.js"), include_str!("../assets/stream.js")),
    ),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

pub(crate) async fn serve(State(router): State<Router>, request: Request) -> Response {
    // The Vercel API accepts any prefix, including ours.
    if VercelPath::of(request.uri().path()).is_some() {
        return router.oneshot(request).await.into_response();
    }
    let (parts, body) = request.into_parts();
    let mut response = match Viewer::of(&parts.headers) {
        Ok(viewer) => {
            route(router, &viewer, &parts, body).await.unwrap_or_else(|error| refuse(&viewer, &parts, &error))
        }
        Err(error) => render::error(Viewer::default(), &error),
    };
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Shows an error, or asks the user to sign in.
fn refuse(viewer: &Viewer, parts: &Parts, error: &Error) -> Response {
    if error.status() != StatusCode::UNAUTHORIZED {
        return render::error(viewer, error);
    }
    let next = parts.uri.path_and_query().filter(|_| parts.method != Method::POST);
    let next = next.map(|next| format!("{}{next}", viewer.prefix)).unwrap_or_default();
    Redirect::to(&with_query(&viewer.path("sign-in"), &[("next", &next)])).into_response()
}

async fn route(router: Router, viewer: &Viewer, parts: &Parts, body: Body) -> Result<Response> {
    let is_post = parts.method == Method::POST;
    if is_post {
        session::check_same_origin(&parts.headers)?;
    } else if !matches!(parts.method, Method::GET | Method::HEAD) {
        return Err(Error::new(StatusCode::METHOD_NOT_ALLOWED, "the dashboard accepts GET and POST"));
    }
    let segments = segments_of(parts.uri.path());
    match (is_post, &segments[..]) {
        (false, ["assets", name]) => {
            let asset = ASSETS.iter().find(|(own, ..)| own == name);
            let (_, content_type, text) = asset.ok_or_else(|| Error::not_found("there is no such file"))?;
            Ok(([(CONTENT_TYPE, *content_type)], *text).into_response())
        }
        (false, ["sign-in"]) => {
            page_with(viewer, "sign_in", json!({ "next": Parameters::of(&parts.uri).get("next") }))
        }
        (true, ["sign-in"]) => sign_in(router, viewer, parts, body).await,
        (true, ["sign-out"]) => {
            let cookie = session::cookie(&parts.headers, None)?;
            Ok(([(SET_COOKIE, cookie)], Redirect::to(&viewer.path(""))).into_response())
        }
        _ => {
            let api = Api::new(router, &parts.headers, session::key(&parts.headers).as_deref());
            let mut visit = Visit::begin(api, viewer.clone(), &parts.uri).await?;
            let response = signed_in(&mut visit, &segments, is_post.then_some(body)).await;
            Ok(response.unwrap_or_else(|error| render::error(visit.context(), &error)))
        }
    }
}

/// `form` is the body of a `POST`.
async fn signed_in(visit: &mut Visit, segments: &[&str], form: Option<Body>) -> Result<Response> {
    visit.follow_url()?;
    visit.load_features().await;
    match (segments, form) {
        (["actions", name], None) => actions::ask(visit, name).await,
        (["actions", name], Some(body)) => {
            let values = session::read_form(body, ACTION_BYTES_MAX).await?;
            let back = visit.viewer.local(values.get("back")).and_then(|back| back.parse::<Uri>().ok());
            let result = actions::perform(visit, name, values).await;
            match (result, back) {
                (Err(error), Some(back)) => show_refusal(visit, &back, error).await,
                (result, _) => result,
            }
        }
        (_, None) => pages::route(visit, segments).await,
        (_, Some(_)) => Err(Error::new(StatusCode::METHOD_NOT_ALLOWED, "this page accepts only GET")),
    }
}

/// Shows an action's error on the page that the user came from, or on its own if that page is unavailable too.
///
/// A redirect would have to carry the error in its URL, where any link could forge one.
async fn show_refusal(visit: &mut Visit, back: &Uri, error: Error) -> Result<Response> {
    if error.status() == StatusCode::SERVICE_UNAVAILABLE || visit.return_to(back).is_err() {
        return Err(error);
    }
    visit.refusal = json!(error);
    let segments = segments_of(back.path().strip_prefix(visit.viewer.prefix.as_str()).unwrap_or_default());
    let shown = Box::pin(pages::route(visit, &segments)).await.ok().filter(|page| page.status().is_success());
    visit.refusal = Value::Null;
    let status = error.status();
    shown.map(|page| (status, page).into_response()).ok_or(error)
}

fn segments_of(path: &str) -> Vec<&str> {
    path.strip_prefix("/ui/").unwrap_or_default().split_terminator('/').collect()
}

async fn sign_in(router: Router, viewer: &Viewer, parts: &Parts, body: Body) -> Result<Response> {
    let form = session::read_form(body, SIGN_IN_BYTES_MAX).await?;
    let (key, next) = (form.get("key").trim(), form.get("next"));
    let checked = check_key(&Api::new(router, &parts.headers, Some(key)), key).await;
    match checked.and_then(|()| session::cookie(&parts.headers, Some(key))) {
        Ok(cookie) => {
            Ok(([(SET_COOKIE, cookie)], Redirect::to(viewer.local(next).unwrap_or(&viewer.path(""))))
                .into_response())
        }
        Err(error) => {
            let form = page_with(viewer, "sign_in", json!({ "next": next, "error": error }))?;
            Ok((error.status(), form).into_response())
        }
    }
}

async fn check_key(api: &Api, key: &str) -> Result<()> {
    // The API would report a missing `Authorization` header.
    if key.is_empty() || !key.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return Err(Error::new(StatusCode::UNAUTHORIZED, "this key is unknown"));
    }
    let credential = api.get("/v1/credential").await?;
    let detail = match credential["role"].as_str() {
        Some("viewer" | "operator") => return Ok(()),
        Some(role) => format!("this key has the role {role}, and the dashboard needs viewer or operator"),
        None if grants(&credential, "events:read") => return Ok(()),
        None => "this key lacks the scope events:read, which the dashboard needs".to_owned(),
    };
    Err(Error::new(StatusCode::FORBIDDEN, detail))
}
