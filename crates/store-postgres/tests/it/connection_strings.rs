//! Runs a table of connection strings against both `psql` and Millpond.
//!
//! Each role can log in by only one route, so a successful connection also shows which route was taken.

use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use millpond_store_postgres::{PostgresSettings, PostgresSnapshots};
use millpond_test_postgres::Cluster;

use self::Expected::{Connects, Fails, OnlyPsql};
use crate::factory;
use crate::failures::{DATABASE, sql};
use crate::tls::{certify, openssl, protect};

const RULES: &str = "hostssl all scram 127.0.0.1/32 scram-sha-256\n\
                     hostssl all tls 127.0.0.1/32 trust\n\
                     hostssl all holder 127.0.0.1/32 cert\n\
                     hostnossl all plain 127.0.0.1/32 trust\n\
                     local all socket trust";
const PASSWORD: &str = "p@ss w/rd";
const KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// The result of a connection string, with a part of Millpond's error.
#[derive(Clone, Copy)]
enum Expected {
    Connects,
    Fails(&'static str),
    /// Millpond rejects what it cannot honour, or what libpq would silently skip.
    OnlyPsql(&'static str),
}

type Table = &'static [(&'static str, Expected)];

/// The server's certificate is issued by `ours` for 127.0.0.1, and has the common name `database`.
const ISSUED: Table = &[
    // Syntax.
    (
        "postgresql://scram:p%40ss%20w%2Frd@$ADDRESS/postgres?sslmode=require&channel_binding=require",
        Connects,
    ),
    ("$TCP user = scram password = 'p@ss w/rd'", Connects),
    ("$TCP user=scram password=wrong", Fails("password authentication failed")),
    ("$TCP user=scram passfile=$DIR/passwords", Connects),
    ("postgres://socket@$ADDRESS/postgres?host=$DIR", Connects),
    ("postgres://socket@/postgres?host=$DIR&port=$PORT&sslmode=verify-ca", Connects),
    ("postgres://none@127.0.0.1:$SILENT/none?port=$PORT&user=tls&dbname=postgres", Connects),
    ("postgres://$ADDRESS/postgres?user=tls&application_name=a@b", Connects),
    ("postgres://tls@$ADDRESS/postgres?ssl_mode=require", Fails("ssl_mode")),
    ("hostaddr=127.0.0.1 port=$PORT dbname=postgres user=tls sslmode=require", Connects),
    ("$TCP user=tls client_encoding=LATIN1 sslcompression=0 krbsrvname=k replication=off sslsni=0", Connects),
    ("$TCP user=tls keepalives=1 keepalives_idle=9 keepalives_count=3 tcp_user_timeout=60000", Connects),
    ("$TCP user=tls options='-c no_such_setting=1'", Fails("no_such_setting")),
    ("$TCP user=tls gssencmode=require", Fails("gssencmode")),
    // Encryption.
    ("postgres://tls@$ADDRESS/postgres?ssl=true", Connects),
    ("postgres://plain@$ADDRESS/postgres?ssl=true", Fails("pg_hba.conf")),
    ("$TCP user=plain requiressl=1", Fails("pg_hba.conf")),
    ("$TCP user=plain sslmode=prefer", Connects),
    ("$TCP user=plain sslmode=allow", Connects),
    ("$TCP user=tls sslmode=allow", Connects),
    ("$TCP user=tls sslmode=disable", Fails("pg_hba.conf")),
    ("$TCP user=tls ssl_min_protocol_version=TLSv1.3", Connects),
    ("$TCP user=tls sslmode=require channel_binding=require", Fails("channel binding")),
    // The server's certificate.
    ("$TCP user=tls sslmode=verify-ca", Fails("needs sslrootcert")),
    ("$TCP user=tls sslmode=verify-full", Fails("UnknownIssuer")),
    ("$TCP user=tls sslmode=verify-full $OURS", Connects),
    ("$TCP user=tls sslmode=require $THEIRS", Fails("UnknownIssuer")),
    ("$TCP user=tls sslmode=prefer $THEIRS", Fails("UnknownIssuer")),
    ("$TCP user=tls sslmode=require sslrootcert=$DIR/good.crt", Fails("UnknownIssuer")),
    ("$TCP user=tls sslmode=require sslrootcert=$DIR/missing", OnlyPsql("sslrootcert")),
    ("$NAMED=other sslmode=verify-ca $OURS", Connects),
    ("$NAMED=other sslmode=verify-full $OURS", Fails("not valid for name")),
    ("$NAMED=database sslmode=verify-full $OURS", Connects),
    ("$TCP user=tls sslmode=verify-ca $OURS sslcrl=$DIR/empty.crl", Connects),
    ("$TCP user=tls sslmode=verify-ca $OURS sslcrl=$DIR/revoked.crl", Fails("Revoked")),
    // The client's certificate.
    ("$TCP user=holder sslcert=$DIR/holder.crt sslkey=$DIR/holder.key", Connects),
    ("$TCP user=holder sslcert=$DIR/holder.crt sslkey=$DIR/holder.der", Connects),
    ("$TCP user=holder sslmode=require", Fails("client certificate")),
    ("$TCP user=holder sslcert=$DIR/holder.crt sslkey=$DIR/good.key", Fails("does not match")),
    ("$TCP user=holder sslcert=$DIR/holder.crt sslkey=$DIR/public.key", Fails("chmod 600")),
    (
        "$TCP user=holder sslcert=$DIR/holder.crt sslkey=$DIR/locked.key sslpassword=word",
        OnlyPsql("sslpassword"),
    ),
    // Host selection.
    ("postgres://tls@127.0.0.1:$SILENT,$ADDRESS/postgres?connect_timeout=3", Connects),
    ("host=$DIR/missing,127.0.0.1 port=$PORT dbname=postgres user=tls sslmode=require", Connects),
    ("host=$DIR,127.0.0.1 port=$PORT dbname=postgres user=socket sslmode=require", Connects),
    ("$TCP user=tls target_session_attrs=primary", Connects),
    ("$TCP user=tls target_session_attrs=prefer-standby", Connects),
    ("$TCP user=tls target_session_attrs=standby", Fails("not a standby")),
    ("$TCP user=tls target_session_attrs=read-only", Fails("not read-only")),
    ("$TCP user=tls port=$STANDBY target_session_attrs=standby", Connects),
    ("$TCP user=tls port=$STANDBY target_session_attrs=primary", Fails("is a standby")),
    ("$TCP user=tls port=$STANDBY target_session_attrs=read-write", Fails("is read-only")),
    ("postgres://tls@127.0.0.1:$STANDBY,$ADDRESS/postgres?target_session_attrs=primary", Connects),
];

/// The server's certificate is X.509 v1, issued by `ours` for the common name `db.test`.
const VERSION_1: Table = &[
    ("$TCP user=scram passfile=$DIR/passwords sslmode=require channel_binding=require", Connects),
    ("$TCP user=tls sslmode=require ssl_max_protocol_version=TLSv1.2", Connects),
    ("$NAMED=db.test sslmode=verify-full $OURS", Connects),
    ("$NAMED=other.test sslmode=verify-full $OURS", Fails("NotValidForName")),
    ("$NAMED=db.test sslmode=verify-full", Fails("certificate")),
    ("$TCP user=tls sslmode=verify-ca sslrootcert=$DIR/namesake.crt", Fails("certificate")),
    ("$TCP user=tls sslmode=verify-ca $OURS sslcrl=$DIR/empty.crl", OnlyPsql("certificate")),
];

const EXPIRED_VERSION_1: Table = &[
    ("$TCP user=tls sslmode=require", Connects),
    ("$TCP user=tls sslmode=verify-ca $OURS", Fails("Expired")),
];

/// The server's certificate is self-signed, with the common name `db.test` and the alternative name `alt.test`.
const SELF_SIGNED: Table = &[
    ("$TCP user=tls sslmode=verify-ca sslrootcert=$DIR/own.crt", Connects),
    ("$NAMED=alt.test sslmode=verify-full sslrootcert=$DIR/own.crt", Connects),
    ("$NAMED=db.test sslmode=verify-full sslrootcert=$DIR/own.crt", Fails("NotValidForName")),
    ("$TCP user=tls sslmode=verify-ca $OURS", Fails("certificate")),
];

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("the test owns it");
}

/// Creates the certificates, keys, revocation lists and password file that the tables name.
fn create_files(directory: &Path) {
    let run = |arguments: &str| openssl(directory, arguments);
    let write = |name: &str, text: &str| fs::write(directory.join(name), text).expect("it is written");
    certify(directory, "ours", "good", 1);
    // Without extensions, `openssl x509` issues version 1 before OpenSSL 3.2.
    for (name, subject, days) in [("holder", "holder", 1), ("v1", "db.test", 1), ("expired", "db.test", -1)] {
        run(&format!("req {KEY} -keyout {name}.key -out {name}.csr -subj /CN={subject}"));
        run(&format!(
            "x509 -req -in {name}.csr -out {name}.crt -CA ours.crt -CAkey ours.key -CAcreateserial -days {days}"
        ));
    }
    let own = "db.test -addext subjectAltName=DNS:alt.test";
    for (name, subject) in [("theirs", "theirs"), ("namesake", "ours"), ("own", own)] {
        run(&format!("req -x509 {KEY} -keyout {name}.key -out {name}.crt -subj /CN={subject}"));
    }
    run("pkey -in holder.key -outform DER -out holder.der");
    run("pkey -in holder.key -out public.key");
    run("pkey -in holder.key -aes128 -passout pass:word -out locked.key");

    write("ca.conf", "[ca]\ndefault_ca=ours\n[ours]\ndatabase=index\ncrlnumber=number\ndefault_md=sha256\n");
    write("index", "");
    write("number", "01\n");
    let authority = "ca -config ca.conf -cert ours.crt -keyfile ours.key";
    run(&format!("{authority} -gencrl -crldays 1 -out empty.crl"));
    run(&format!("{authority} -revoke good.crt"));
    run(&format!("{authority} -gencrl -crldays 1 -out revoked.crl"));

    write("passwords", &format!("127.0.0.1:*:postgres:scram:{PASSWORD}\n"));
    for (name, mode) in
        [("passwords", 0o600), ("holder.der", 0o600), ("public.key", 0o644), ("ours.crt", 0o644)]
    {
        set_mode(&directory.join(name), mode);
    }
}

/// The two clients, and the values of the tables' placeholders.
struct Clients {
    psql: PathBuf,
    home: PathBuf,
    placeholders: Vec<(&'static str, String)>,
}

impl Clients {
    fn expand(&self, text: &str) -> String {
        self.placeholders.iter().fold(text.to_owned(), |text, (name, value)| text.replace(name, value))
    }

    /// Returns a line for each string whose results are not as expected.
    fn mismatches(&self, table: Table) -> Vec<String> {
        table.iter().filter_map(|(text, expected)| self.mismatch(text, *expected)).collect()
    }

    fn mismatch(&self, text: &str, expected: Expected) -> Option<String> {
        let url = self.expand(text);
        let mut psql = Command::new(&self.psql);
        psql.env_clear().env("HOME", &self.home).env("PGGSSENCMODE", "disable");
        psql.args(["--no-psqlrc", "--no-password", "--command", "select", "--dbname", &url]);
        let psql = psql.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("psql is installed");
        let ours = PostgresSnapshots::open(&url, PostgresSettings::default()).map(drop);
        let ours = ours.map_err(|error| format!("{error:?}"));
        let psql = psql.wait_with_output().expect("psql ends");
        let as_expected = match (expected, psql.status.success(), &ours) {
            (Connects, true, Ok(())) => true,
            (Fails(part), false, Err(error)) | (OnlyPsql(part), true, Err(error)) => error.contains(part),
            _ => false,
        };
        let psql = String::from_utf8_lossy(&psql.stderr);
        (!as_expected).then(|| format!("{text}: Millpond {ours:?}, psql {psql:?}"))
    }
}

#[test]
fn millpond_connects_where_psql_does() {
    let directory = tempfile::tempdir().expect("a directory");
    let (directory, path) = (directory.path(), directory.path().to_str().expect("UTF-8"));
    // PostgreSQL may run as another user.
    set_mode(directory, 0o777);
    create_files(directory);
    let authority = format!("{path}/ours.crt");
    let settings = [("unix_socket_directories", path), ("ssl_ca_file", &authority), ("fsync", "off")];
    let mut cluster = Cluster::start_with(&settings).expect("PostgreSQL is installed");
    for role in ["scram", "tls", "holder", "plain", "socket"] {
        sql(&cluster, &format!("create role {role} superuser login password '{PASSWORD}'"));
    }
    drop(factory(&cluster.url(DATABASE)));
    let standby = cluster.standby("standby", cluster.port()).expect("it starts");
    // The kernel accepts its connections, and nothing reads them.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let programs = sql(&cluster, "select setting from pg_config where name = 'BINDIR'").remove(0).remove(0);
    let clients = Clients {
        psql: Path::new(&programs.expect("a directory")).join("psql"),
        home: directory.to_owned(),
        placeholders: vec![
            ("$TCP", "host=127.0.0.1 port=$PORT dbname=postgres".to_owned()),
            ("$NAMED", "hostaddr=127.0.0.1 port=$PORT dbname=postgres user=tls host".to_owned()),
            ("$ADDRESS", "127.0.0.1:$PORT".to_owned()),
            ("$OURS", "sslrootcert=$DIR/ours.crt".to_owned()),
            ("$THEIRS", "sslrootcert=$DIR/theirs.crt".to_owned()),
            ("$DIR", path.to_owned()),
            ("$PORT", cluster.port().to_string()),
            ("$STANDBY", standby.port().to_string()),
            ("$SILENT", silent.local_addr().expect("it is bound").port().to_string()),
        ],
    };

    let mut mismatches = Vec::new();
    for (name, table) in
        [("good", ISSUED), ("v1", VERSION_1), ("expired", EXPIRED_VERSION_1), ("own", SELF_SIGNED)]
    {
        protect(&mut cluster, directory, name, RULES);
        mismatches.extend(clients.mismatches(table));
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    // The server needs the primary even if the string does not ask for it.
    drop(factory(&clients.expand("postgres://postgres@127.0.0.1:$STANDBY,$ADDRESS/postgres")));
}
