//! The connection keywords of libpq 18, and which of them Millpond supports.

use millpond_store::StoreError;

use super::{Endpoint, Parameters, invalid};

/// Settings of an application's own driver or pool. None affects security, and the server detects a transaction
/// pooler itself.
pub(super) const FOREIGN: &[&str] = &[
    // Prisma.
    "schema",
    "connection_limit",
    "pool_timeout",
    "socket_timeout",
    "pgbouncer",
    "statement_cache_size",
    "max_connection_lifetime",
    "max_idle_connection_lifetime",
    // node-postgres.
    "uselibpqcompat",
    "statement_timeout",
    "query_timeout",
    "lock_timeout",
    "idle_in_transaction_session_timeout",
    // SQLAlchemy, JDBC, pgx, Rails and Supabase.
    "prepared_statement_cache_size",
    "currentSchema",
    "search_path",
    "pool_max_conns",
    "pool",
    "supa",
];

/// Returns the keywords of a connection string that are meant for another driver, and have no effect.
#[must_use]
pub fn unused_keywords(url: &str) -> Vec<&'static str> {
    let parameters = Parameters::parse(url).unwrap_or_default();
    FOREIGN.iter().copied().filter(|keyword| parameters.get(keyword).is_some()).collect()
}

/// Rejects unknown keywords, and those whose request Millpond cannot fulfil.
pub(super) fn check(parameters: &Parameters, endpoints: &[Endpoint]) -> Result<(), StoreError> {
    parameters.keywords().try_for_each(|keyword| check_one(keyword, parameters, endpoints))
}

fn check_one(keyword: &str, parameters: &Parameters, endpoints: &[Endpoint]) -> Result<(), StoreError> {
    let only = |values: &[&str]| {
        let choices: Vec<_> = values.iter().map(|value| (*value, ())).collect();
        parameters.choice(keyword, &choices).map(drop)
    };
    let unsupported = |remedy: &str| match parameters.get(keyword) {
        Some(_) => Err(invalid(&format!("{keyword} is not supported: {remedy}"))),
        None => Ok(()),
    };
    match keyword {
        // Other modules validate and apply these.
        "host" | "hostaddr" | "port" | "dbname" | "user" | "passfile" | "options" => Ok(()),
        "application_name" | "fallback_application_name" => Ok(()),
        "connect_timeout" | "target_session_attrs" | "load_balance_hosts" | "tcp_user_timeout" => Ok(()),
        "keepalives" | "keepalives_idle" | "keepalives_interval" | "keepalives_count" => Ok(()),
        "sslmode" | "ssl" | "requiressl" | "sslnegotiation" | "sslsni" | "channel_binding" => Ok(()),
        "sslrootcert" | "sslcrl" | "sslcert" | "sslkey" | "sslcertmode" => Ok(()),
        "ssl_min_protocol_version" | "ssl_max_protocol_version" | "sslaccept" | "ssl_cert_file" => Ok(()),

        // The driver always uses UTF-8, and PostgreSQL 14 and later never compress TLS.
        "client_encoding" | "sslcompression" => Ok(()),
        // These apply only to GSSAPI and to encrypted keys, which are rejected when they are required.
        "krbsrvname" | "gsslib" | "gssdelegation" | "sslpassword" => Ok(()),

        "gssencmode" => only(&["disable", "prefer"]),
        "replication" => only(&["false", "off", "no", "0"]),
        "min_protocol_version" => only(&["3.0"]),
        "max_protocol_version" => only(&["3.0", "3.2", "latest"]),

        "require_auth" if binding_satisfies_require_auth(parameters) => Ok(()),
        "require_auth" => unsupported("use channel_binding=require, which allows only scram-sha-256"),
        // libpq also checks the peer only on a Unix socket.
        "requirepeer" if endpoints.iter().all(|endpoint| endpoint.socket().is_none()) => Ok(()),
        "requirepeer" => unsupported("use a socket directory that only PostgreSQL can write to"),
        "service" => unsupported("put the service's parameters in the connection string"),
        "sslcrldir" => unsupported("concatenate the lists into one file and pass it as sslcrl"),
        "sslkeylogfile" => unsupported("TLS secrets are never logged"),
        "scram_client_key"
        | "scram_server_key"
        | "oauth_issuer"
        | "oauth_client_id"
        | "oauth_client_secret"
        | "oauth_scope" => unsupported("use a password or a client certificate"),
        _ if FOREIGN.contains(&keyword) => Ok(()),
        _ => Err(invalid(&format!(
            "the connection string has the unknown keyword {keyword:?}: correct or remove it"
        ))),
    }
}

fn binding_satisfies_require_auth(parameters: &Parameters) -> bool {
    let mut methods = parameters.get("require_auth").unwrap_or_default().split(',');
    parameters.get("channel_binding") == Some("require") && methods.any(|method| method == "scram-sha-256")
}

#[cfg(test)]
mod tests {
    use crate::connection::Target;

    fn parse(options: &str) -> Result<Target, String> {
        Target::parse(&format!("host=h port=1 user=u {options}")).map_err(|error| error.to_string())
    }

    #[test]
    fn keywords_of_newer_libpq_versions_are_accepted_if_they_can_be_fulfilled() {
        for options in [
            "load_balance_hosts=random",
            "sslcertmode=disable sslcert=/not/there",
            "sslnegotiation=direct sslmode=require",
            "sslrootcert=system",
            "gssdelegation=0 gsslib=gssapi",
            "min_protocol_version=3.0 max_protocol_version=latest",
            "require_auth=md5,scram-sha-256 channel_binding=require",
            "service='' requirepeer=postgres",
        ] {
            parse(options).expect(options);
        }
    }

    #[test]
    fn an_unsupported_keyword_is_named_and_its_secret_is_not() {
        for options in [
            "require_auth=scram-sha-256",
            "require_auth=!scram-sha-256 channel_binding=require",
            "requirepeer=postgres host=/run",
            "gssencmode=require",
            "replication=database",
            "min_protocol_version=3.2",
            "sslcertmode=require",
            "ssl_max_protocol_version=TLSv1.1",
            "sslcrl=/lists sslmode=require",
            "sslcrldir=/lists",
            "sslcert=/certificate",
            "sslkey=/key",
            "sslkeylogfile=/log",
            "service=shop",
            "scram_client_key=swordfish",
            "scram_server_key=swordfish",
            "oauth_issuer=https://issuer",
            "oauth_client_id=id",
            "oauth_client_secret=swordfish",
            "oauth_scope=all",
            "sslidentity=/identity.p12",
            "sslaccept=maybe",
            "ssl_cert_file=/authorities sslmode=require",
        ] {
            let error = parse(options).expect_err(options);
            let (keyword, _) = options.split_once('=').expect("a pair");
            assert!(error.contains(keyword) && !error.contains("swordfish"), "{options}: {error}");
        }
    }
}
