//! Runs schemathesis, which generates requests from the OpenAPI document, against the real binary. No
//! response may be a server error or undocumented. `MILLPOND_EXAMPLES` sets the requests per operation and
//! phase, and `MILLPOND_SEED` the seed. `MILLPOND_ALL_PATHS=1` also calls each environment operation by its
//! long path, which doubles the run time. It takes minutes, so only `make soak` runs it.

use std::path::Path;
use std::process::Command;

use millpond_blackbox::server::Launch;
use serde_json::{Value, json};

use crate::python;

const EXAMPLES_BY_DEFAULT: &str = "2";
const SEED_BY_DEFAULT: &str = "1";
const LONG_PATHS: &str = "/envs/{env}/";

/// Returns the number of documented operations whose paths are `wanted`.
fn count_operations(document: &Value, wanted: impl Fn(&str) -> bool) -> usize {
    let paths = document["paths"].as_object().expect("it has paths").iter();
    let methods = paths.filter(|(path, _)| wanted(path)).flat_map(|(_, item)| item.as_object()).flatten();
    methods.filter(|(_, operation)| operation.get("operationId").is_some()).count()
}

#[test]
fn every_response_is_documented() {
    let project = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join("schemathesis");
    let python = python::install(&project, "schemathesis");
    let directory = tempfile::tempdir().expect("a directory can be made");
    let server = Launch::of(directory.path()).argument("--runtime-cache=8388608").start();
    let url = format!("http://{}", server.address());
    server.client().create_queue("q", json!({})).expect("it is made");
    server.client().call("POST", "/v1/jobQueues?queue_id=j", &[], Some(&json!({}))).expect("it is created");
    server.client().call("POST", "/v1/topics?topic_id=t", &[], Some(&json!({}))).expect("it is made");
    let trigger = json!({ "topic": "t", "group": "g", "target": "http://127.0.0.1:9/" });
    server.client().call("POST", "/v1/triggers?trigger_id=trg", &[], Some(&trigger)).expect("it is made");
    let triggers = json!({ "triggers": [trigger] });
    server
        .client()
        .call("POST", "/v1/deployments?deployment_id=d", &[], Some(&triggers))
        .expect("it is made");
    let examples = std::env::var("MILLPOND_EXAMPLES").unwrap_or_else(|_| EXAMPLES_BY_DEFAULT.to_owned());
    let seed = std::env::var("MILLPOND_SEED").unwrap_or_else(|_| SEED_BY_DEFAULT.to_owned());
    let mut tests = Command::new(python);
    tests.current_dir(directory.path()).args(["-m", "schemathesis.cli", "--config-file"]);
    tests.arg(project.join("schemathesis.toml")).env("SCHEMATHESIS_HOOKS", project.join("hooks.py"));
    tests
        .args(["run", "--url", &url, "--max-examples", &examples, "--seed", &seed, "--no-color"])
        .arg(url.clone() + "/openapi.json");
    let all_paths = std::env::var_os("MILLPOND_ALL_PATHS").is_some();
    if !all_paths {
        tests.args(["--exclude-path-regex", &LONG_PATHS.replace('{', "\\{")]);
    }
    // schemathesis leaves out the document itself.
    let document = server.client().call("GET", "/openapi.json", &[], None).expect("it is served");
    let operations = count_operations(&document, |path| {
        path != "/openapi.json" && (all_paths || !path.contains(LONG_PATHS))
    });
    let output = tests.output().expect("schemathesis can be run");
    let [out, error] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success() && out.contains(&format!("Tested: {operations}\n")), "{out}\n{error}");
    server.stop();
}
