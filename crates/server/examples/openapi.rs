//! Prints the OpenAPI document, as it is committed in `docs/openapi.json`.

fn main() {
    print!("{}", millpond_server::openapi::compact_text());
}
