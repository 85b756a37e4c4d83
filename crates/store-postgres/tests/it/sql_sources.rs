//! Checks that each function and view has one source file in `sql/`, and that the migrations end with that text.
//!
//! Text is compared and not catalogs, because a view's `t.*` would expand differently after each new column of its table.

use std::fs;
use std::path::{Path, PathBuf};

use millpond_test_postgres::Cluster;

use crate::factory;
use crate::migration_text::{files, read, stale_migration};

const PACKAGE: &str = env!("CARGO_MANIFEST_DIR");

/// Returns the kind and name of each source file, sorted.
fn sources(package: &Path) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for kind in ["function", "view"] {
        for path in files(&package.join(format!("sql/{kind}s"))) {
            let name = path.file_stem().expect("it is a file").to_string_lossy();
            found.push((kind.to_owned(), name.into_owned()));
        }
    }
    found.sort();
    found
}

/// Returns the source files whose definition or `comment on` is not the last one in the migrations.
fn unmigrated(package: &Path) -> Vec<String> {
    let statements = |path: &Path| read(path).replace("create or replace ", "create ");
    let migrations: String = files(&package.join("migrations")).iter().map(|path| statements(path)).collect();
    let ends_with = |start: &str, statement: Option<&str>| match (migrations.rfind(start), statement) {
        (Some(at), Some(statement)) => migrations[at..].starts_with(statement.trim_end()),
        (at, statement) => at.is_none() && statement.is_none(),
    };
    let mut found = Vec::new();
    for (kind, name) in sources(package) {
        let path = format!("sql/{kind}s/{name}.sql");
        let source = statements(&package.join(&path));
        let object = if kind == "function" { format!("function {name}(") } else { format!("view {name} ") };
        let (create, comment) = (format!("create {object}"), format!("comment on {object}"));
        let start = source.find(&create).unwrap_or_else(|| panic!("{path} lacks `{create}`"));
        let end = source.find(&comment);
        let definition = &source[start..end.unwrap_or(source.len())];
        if !ends_with(&create, Some(definition)) || !ends_with(&comment, end.map(|end| &source[end..])) {
            found.push(path);
        }
    }
    found
}

#[test]
fn the_migrations_end_with_the_text_of_each_source_file() {
    let package = Path::new(PACKAGE);
    assert_eq!(stale_migration(package).map(|(path, _)| path), None, "run `make generate`");
    let unmigrated = unmigrated(package);
    assert!(unmigrated.is_empty(), "name these in a new migration, as sql/README.md shows: {unmigrated:?}");
}

#[test]
fn each_function_and_view_has_one_source_file_and_no_function_is_public() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    drop(factory(&cluster.url("postgres")));
    let sql = |text: &str| cluster.sql("postgres", text).expect(text);
    let rows = sql("select 'function', proname from pg_proc where pronamespace = 'millpond'::regnamespace \
         union all select 'view', viewname from pg_views where schemaname = 'millpond'");
    let mut objects: Vec<(String, String)> =
        rows.iter().map(|row| (row[0].clone().expect("a kind"), row[1].clone().expect("a name"))).collect();
    objects.sort();
    assert_eq!(objects, sources(Path::new(PACKAGE)));

    // The checks of the text read the folder, but the server runs only the steps that it lists.
    let applied =
        sql("select to_char(number, 'FM0000') || '_' || name from millpond.migration order by number");
    let stem = |path: &PathBuf| vec![path.file_stem().map(|stem| stem.to_string_lossy().into_owned())];
    let written: Vec<_> = files(&Path::new(PACKAGE).join("migrations")).iter().map(stem).collect();
    assert_eq!(applied, written, "list each migration in src/schema.rs");

    let public = sql("select proname from pg_proc where pronamespace = 'millpond'::regnamespace \
         and has_function_privilege('public', oid, 'execute')");
    assert!(public.is_empty(), "revoke these from public in the migration: {public:?}");
}

#[test]
fn an_edited_source_file_is_copied_only_into_a_new_migration() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let package = root.path().join("crates/store-postgres");
    let write = |path: &Path, text: &str| {
        fs::create_dir_all(path.parent().expect("it has a folder")).expect("the folder is created");
        fs::write(path, text).expect("the file is written");
    };
    let generate = || {
        let (path, text) = stale_migration(&package).expect("it is stale");
        write(&path, &text);
        assert_eq!((stale_migration(&package), unmigrated(&package)), (None, Vec::new()));
        text
    };
    let function = |value: u32| format!("create or replace function f() returns integer return {value};\n");
    let view = "create or replace view v as select f();\n";
    let (function_path, view_path) = (package.join("sql/functions/f.sql"), package.join("sql/views/v.sql"));
    let sums = root.path().join("testing/compat/fixtures/release/SHA256SUMS");
    write(&sums, "");
    write(&function_path, &function(1));
    write(&view_path, view);
    let first = "-- First.\n-- Generated from sql/functions/f.sql\n-- Generated from sql/views/v.sql\n";
    write(&package.join("migrations/0001_first.sql"), first);
    generate();

    write(&sums, "0123  crates/store-postgres/migrations/0001_first.sql\n");
    write(&function_path, &function(2));
    write(&view_path, &format!("{view}comment on view v is 'New.';\n"));
    assert_eq!(stale_migration(&package), None);
    assert_eq!(unmigrated(&package), ["sql/functions/f.sql", "sql/views/v.sql"]);

    write(&view_path, view);
    let second = "select 'before';\n-- Generated from sql/functions/f.sql\nselect 'after';\n";
    write(&package.join("migrations/0002_second.sql"), second);
    generate();
    write(&function_path, &function(3));
    let copy = format!("{}-- End of generated text.\nselect 'after'", function(3));
    assert_eq!(generate(), second.replace("select 'after'", &copy));
}
