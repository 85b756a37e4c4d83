//! Translates a connection string for `psql`. The password is kept apart, because other users can read a process's arguments.

use millpond_store::StoreError;

use super::keywords::FOREIGN;
use super::{Parameters, tls};

/// The connection of a `psql` session that finds a schema's views without qualification.
pub struct PsqlConnection {
    /// The value of `--dbname`.
    pub parameters: String,
    /// The value of `PGPASSWORD`.
    pub password: Option<Vec<u8>>,
}

impl PsqlConnection {
    /// `default_options` apply unless the string has `options`, as with `PGOPTIONS`.
    ///
    /// # Errors
    /// The connection string cannot be parsed.
    pub fn new(url: &str, schema: &str, default_options: &str) -> Result<Self, StoreError> {
        let given = Parameters::parse(url)?;
        // The schema comes last. Otherwise a statement about an application's table would change Millpond's table of
        // the same name, and new tables would be created in Millpond's schema.
        let path = format!("\"$user\",public,\"{}\"", schema.replace('"', "\"\""));
        let path = path.replace('\\', r"\\").replace(' ', r"\ ");
        let options = format!("{} -c search_path={path}", given.get("options").unwrap_or(default_options));
        // libpq does not know other drivers' spellings of the mode. A keyword's last value wins.
        let ssl = tls::required_mode(&given)?.map(|mode| ("sslmode", mode));
        let omitted = ["options", "ssl", "ssl_cert_file", "sslaccept", "sslpassword"];
        let kept =
            given.keywords().filter(|keyword| !omitted.contains(keyword) && !FOREIGN.contains(keyword));
        let kept = kept.filter_map(|keyword| Some((keyword, given.get(keyword)?)));
        let pairs = kept.chain(ssl).chain([("options", options.trim_start())]);
        let pairs = pairs.map(|(keyword, value)| {
            format!("{keyword}='{}'", value.replace('\\', r"\\").replace('\'', r"\'"))
        });
        Ok(Self {
            parameters: pairs.collect::<Vec<_>>().join(" "),
            password: given.password().map(Vec::from),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::PsqlConnection;

    #[test]
    fn the_password_is_kept_apart_and_values_are_quoted() {
        let url = "postgres://u:p%40ss@h:1/it's?ssl=true&options=-c%20a%3Db";
        let connection = PsqlConnection::new(url, "my q", "-c unused=1").expect("valid");
        let expected = concat!(
            r"dbname='it\'s' host='h' port='1' user='u' sslmode='require' ",
            r#"options='-c a=b -c search_path="$user",public,"my\\ q"'"#
        );
        assert_eq!((&*connection.parameters, connection.password), (expected, Some(b"p@ss".to_vec())));
    }
}
