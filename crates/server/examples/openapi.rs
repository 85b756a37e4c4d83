//! Prints the OpenAPI document, as it is served and committed in `docs/openapi.json`.

fn main() {
    print!("{}", millpond_server::openapi::text());
}
