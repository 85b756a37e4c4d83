//! Programs and data of released versions keep working. The scripts in `fixtures` record a release. Released flags, the
//! router and the SDKs are checked in the tests of the CLI, the server and each SDK.

mod addresses;
mod contents;
mod corrections;
mod interfaces;
mod pinned;
mod server;
mod shape;
mod stored;
mod work;

/// Compiled, not run. If these stop compiling, users' programs do too: change the API, not these files.
#[expect(dead_code, reason = "compiling is the test")]
mod released {
    #[macro_use]
    mod pins;

    mod client;
    mod types;

    mod v0_2 {
        mod client_functions;
        mod client_traits;
        mod client_types;
        mod embedding_functions;
        mod embedding_traits;
        mod embedding_types;
    }

    /// Only what is new or has grown since 0.2.0.
    mod v0_3 {
        mod client_functions;
        mod client_traits;
        mod client_types;
        mod embedding_functions;
        mod embedding_traits;
        mod embedding_types;
    }

    /// Only what is new or has grown since 0.3.0.
    mod v0_4 {
        mod client_functions;
        mod client_traits;
        mod client_types;
        mod embedding_functions;
        mod embedding_traits;
        mod embedding_types;
    }

    /// Only what is new or has grown since 0.4.0.
    mod v0_5 {
        mod client_functions;
        mod client_traits;
        mod client_types;
        mod embedding_functions;
        mod embedding_traits;
        mod embedding_types;
    }
}

/// A release, whose fixtures are in a directory named after its commit.
#[derive(Clone, Copy, PartialEq, PartialOrd, Debug)]
enum Release {
    V0_1,
    V0_2,
    V0_3,
    V0_4,
    V0_5,
}

impl Release {
    const ALL: [Self; 5] = [Self::V0_1, Self::V0_2, Self::V0_3, Self::V0_4, Self::V0_5];
    /// The releases whose schemas and SQL objects are recorded.
    const WITH_SCHEMAS: &[Self] = Self::ALL.split_at(1).1;

    fn path(self, name: &str) -> String {
        let commit = match self {
            Self::V0_1 => "09e60e5",
            Self::V0_2 => "4facaf1",
            Self::V0_3 => "db819ce7",
            Self::V0_4 => "9cddc695",
            Self::V0_5 => "02ef5819",
        };
        format!("{}/fixtures/{commit}/{name}", env!("CARGO_MANIFEST_DIR"))
    }

    fn text(self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).expect("the fixture exists")
    }

    fn json(self, name: &str) -> serde_json::Value {
        self.text(name).parse().expect("the fixture is JSON")
    }
}

/// Returns the path of a file of the repository.
fn repository(path: &str) -> String {
    format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"))
}
