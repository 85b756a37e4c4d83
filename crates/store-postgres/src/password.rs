//! Supplies a missing password the way libpq does, from an environment variable or a password file. The
//! caller reads the process environment and passes in the values.
//!
//! Each line of the file is `HOST:PORT:DATABASE:USER:PASSWORD`. The first match wins, `*` matches anything
//! and `\` escapes the next character.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use millpond_store::StoreError;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::connection::{Endpoint, Parameters, invalid, is_url};

/// libpq's usual default socket directories. In the password file, `localhost` matches them.
const SOCKETS: [&str; 2] = ["/tmp", "/var/run/postgresql"];

/// Adds a password to a connection string that has none: `given` if present, otherwise the match in `file`.
/// Returns the string unchanged if there is neither, or if it cannot be parsed. A `passfile` in the string
/// replaces `file`, and is read when the store is opened.
///
/// # Errors
/// Fails if the password file is unreadable or other users can read it.
pub fn with_password(url: &str, given: Option<&str>, file: Option<&Path>) -> Result<String, StoreError> {
    let Ok(parameters) = Parameters::parse(url) else { return Ok(url.to_owned()) };
    if parameters.password().is_some() {
        return Ok(url.to_owned());
    }
    let password = match (given, file) {
        (Some(given), _) => Some(given.to_owned()),
        (None, Some(file)) if parameters.get("passfile").is_none() => in_file(&parameters, file)?,
        (None, _) => None,
    };
    Ok(password.map_or_else(|| url.to_owned(), |password| add(url, &password)))
}

fn add(url: &str, password: &str) -> String {
    if is_url(url) {
        let separator = if url.contains('?') { '&' } else { '?' };
        return format!("{url}{separator}password={}", utf8_percent_encode(password, NON_ALPHANUMERIC));
    }
    format!("{url} password='{}'", password.replace('\\', "\\\\").replace('\'', "\\'"))
}

/// Returns the password file's entry for this connection.
pub(crate) fn in_file(parameters: &Parameters, file: &Path) -> Result<Option<String>, StoreError> {
    let unreadable =
        |error| invalid(&format!("the password file {} cannot be read: {error}", file.display()));
    let about = match fs::metadata(file) {
        // As in libpq, anything but a regular file, such as /dev/null, means no password.
        Ok(about) if !about.is_file() => return Ok(None),
        Ok(about) => about,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(error) => return Err(unreadable(error)),
    };
    let text = fs::read(file).map_err(unreadable)?;
    let found = find(parameters, &String::from_utf8_lossy(&text));
    // libpq skips such a file with a warning, which leaves users wondering why their password is ignored.
    if found.is_some() && about.permissions().mode() & 0o077 != 0 {
        let file = file.display();
        return Err(invalid(&format!(
            "the password file {file} is readable by other users: run `chmod 600 {file}`"
        )));
    }
    Ok(found)
}

/// Returns the password of the first host that has a line. It is used for all hosts.
fn find(parameters: &Parameters, text: &str) -> Option<String> {
    let (user, database) = (parameters.get("user").unwrap_or_default(), parameters.database());
    parameters.endpoints().ok()?.iter().find_map(|host| {
        let port = host.port.to_string();
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        lines.map(fields).find_map(|fields| match fields.as_slice() {
            [of_host, of_port, of_database, of_user, password, ..]
                if fits_host(of_host, host)
                    && fits(of_port, &port)
                    && fits(of_database, database)
                    && fits(of_user, user) =>
            {
                Some(plain(password))
            }
            _ => None,
        })
    })
}

fn fits_host(field: &str, endpoint: &Endpoint) -> bool {
    let is_usual = |directory| SOCKETS.iter().any(|usual| Path::new(usual) == Path::new(directory));
    fits(field, &endpoint.host) || (endpoint.socket().is_some_and(is_usual) && fits(field, "localhost"))
}

fn fits(field: &str, value: &str) -> bool {
    field == "*" || plain(field) == value
}

/// Splits a line into fields, keeping their escapes.
fn fields(line: &str) -> Vec<&str> {
    let mut is_escaped = false;
    let ends = move |letter: char| {
        let ends = letter == ':' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        ends
    };
    line.split(ends).collect()
}

/// Unescapes a field.
fn plain(field: &str) -> String {
    let (mut plain, mut letters) = (String::new(), field.chars());
    while let Some(letter) = letters.next() {
        plain.extend(if letter == '\\' { letters.next() } else { Some(letter) });
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    fn password(url: &str) -> Option<String> {
        let parameters = Parameters::parse(url).expect("it is a connection string");
        parameters.password().map(|password| String::from_utf8_lossy(password).into_owned())
    }

    #[test]
    fn a_password_is_added_only_if_missing() {
        let odd = "a b&c'd\\e%?é";
        for url in [
            "postgres://u@h/d",
            "postgres://u@h",
            "postgres://u@h/d?sslmode=disable",
            "host=h user=u",
            "postgres://u:@h/d",
        ] {
            let whole = with_password(url, Some(odd), None).expect("no file is read");
            assert_eq!(password(&whole).as_deref(), Some(odd), "{whole}");
        }
        for url in ["postgres://u:own@h/d", "host=h user=u password=own", "host=h user"] {
            assert_eq!(with_password(url, Some(odd), None).expect("no file is read"), url);
        }
    }

    #[test]
    fn the_first_matching_line_wins() {
        let file = "# h:5432:d:u:comment\n\
                    h:5432:other:u:1\n\
                    h:6000:*:u:2\n\
                    a\\:b:*:*:*:3\\:\\\\x\n\
                    localhost:*:*:u:4\n\
                    /run/own:*:u:u:5\n\
                    short:*\n\
                    h:*:*:*:6:rest\r\n";
        let found = |url: &str| find(&Parameters::parse(url).expect("it is a connection string"), file);
        for (url, expected) in [
            ("postgres://u@h/d", Some("6")),
            ("postgres://u@h/other", Some("1")),
            ("postgres://u@h:6000/d", Some("2")),
            ("host=a:b user=u", Some("3:\\x")),
            ("host=/tmp user=u", Some("4")),
            ("host=/run/own user=u", Some("5")),
            ("host=/run/own user=u dbname=d", None),
            ("host=x,h port=1,6000 user=u", Some("2")),
            ("postgres://u@short/d", None),
        ] {
            assert_eq!(found(url).as_deref(), expected, "{url}");
        }
    }

    #[test]
    fn a_file_readable_by_others_is_rejected_if_it_has_the_password() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("passwords");
        let look = |url: &str| with_password(url, None, Some(&file));
        assert_eq!(look("postgres://u@h/d").expect("there is none"), "postgres://u@h/d");
        fs::write(&file, "h:*:*:*:secret\n").expect("it is written");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).expect("it is ours");
        let error = look("postgres://u@h/d").expect_err("others may read it").to_string();
        assert!(error.contains("chmod 600") && !error.contains("secret"), "{error}");
        assert_eq!(look("postgres://u@other/d").expect("it has no line"), "postgres://u@other/d");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("it is ours");
        assert_eq!(password(&look("postgres://u@h/d").expect("it is ours alone")).as_deref(), Some("secret"));
        let none = with_password("postgres://u@h/d", None, Some(Path::new("/dev/null")));
        assert_eq!(none.expect("it is no file"), "postgres://u@h/d");
    }
}
