//! Splits a connection string into keywords and values, by libpq's grammar.
//!
//! Errors never quote the input, because a misplaced character can put the password anywhere in it.

use millpond_store::StoreError;
use percent_encoding::percent_decode_str;

use super::invalid;

/// Keywords and their decoded values, in the order given.
pub(super) type Pairs = Vec<(String, Vec<u8>)>;

/// Returns whether a connection string is a URL, as opposed to `key=value` pairs.
pub(crate) fn is_url(text: &str) -> bool {
    after_scheme(text).is_some()
}

pub(super) fn pairs(text: &str) -> Result<Pairs, StoreError> {
    after_scheme(text).map_or_else(|| words(text), url)
}

/// The scheme can name a driver, as in SQLAlchemy's `postgresql+psycopg://`.
fn after_scheme(text: &str) -> Option<&str> {
    let (scheme, rest) = text.split_once("://")?;
    matches!(scheme.split('+').next()?, "postgres" | "postgresql").then_some(rest)
}

pub(super) fn malformed(reason: &str) -> StoreError {
    invalid(&format!("the connection string cannot be read: {reason}"))
}

/// Parses `[user[:password]@][host[:port][,…]][/dbname][?keyword=value[&…]]`.
fn url(text: &str) -> Result<Pairs, StoreError> {
    // Unlike libpq, this allows a `/` in the password. An `@` in the query does not end the credentials.
    let is_in_query = |before: &str| before.split_once('/').is_some_and(|(_, path)| path.contains('?'));
    let (credentials, rest) =
        text.split_once('@').filter(|(before, _)| !is_in_query(before)).unwrap_or(("", text));
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
    let addresses = authority.split(',').map(host_and_port);
    let (hosts, ports): (Vec<_>, Vec<_>) = addresses.collect::<Result<_, _>>()?;
    let (hosts, ports) = (hosts.join(","), ports.join(","));

    let mut pairs = Pairs::new();
    let parts =
        [("user", user), ("password", password), ("host", &hosts), ("port", &ports), ("dbname", database)];
    for (keyword, value) in parts {
        pairs.push((keyword.to_owned(), decoded(value)));
    }
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (keyword, value) =
            pair.split_once('=').ok_or_else(|| malformed("each query parameter must be keyword=value"))?;
        pairs.push((String::from_utf8_lossy(&decoded(keyword)).into_owned(), decoded(value)));
    }
    Ok(pairs)
}

fn host_and_port(address: &str) -> Result<(&str, &str), StoreError> {
    let Some(bracketed) = address.strip_prefix('[') else {
        return Ok(address.split_once(':').unwrap_or((address, "")));
    };
    let parts = bracketed.split_once("]:").or_else(|| Some((bracketed.strip_suffix(']')?, "")));
    parts.ok_or_else(|| malformed("an IPv6 host must be [address] or [address]:port"))
}

/// Decodes percent escapes. A `%` that starts no escape stands for itself.
fn decoded(text: &str) -> Vec<u8> {
    percent_decode_str(text).collect()
}

/// Parses `keyword = value` pairs separated by white space.
fn words(text: &str) -> Result<Pairs, StoreError> {
    let is_keyword = |word: &str| word.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    let (mut pairs, mut rest) = (Pairs::new(), text.trim_ascii_start());
    while !rest.is_empty() {
        let pair = rest.split_once('=').map(|(keyword, after)| (keyword.trim_ascii_end(), after));
        let (keyword, after) = pair
            .filter(|(keyword, _)| is_keyword(keyword))
            .ok_or_else(|| malformed("expected a postgres:// URL or keyword=value pairs"))?;
        let (value, after) = value(after.trim_ascii_start())?;
        pairs.push((keyword.to_owned(), value.into_bytes()));
        rest = after.trim_ascii_start();
    }
    Ok(pairs)
}

/// Returns the value at the start of `text`, without quotes and escapes, and the text after it.
fn value(text: &str) -> Result<(String, &str), StoreError> {
    let quoted = text.strip_prefix('\'');
    let (mut value, mut letters) = (String::new(), quoted.unwrap_or(text).chars());
    loop {
        match (letters.next(), quoted.is_some()) {
            (Some('\\'), _) => value.extend(letters.next()),
            (None, true) => return Err(malformed("a quote is not closed")),
            (Some('\''), true) | (None, false) => break,
            (Some(letter), false) if letter.is_ascii_whitespace() => break,
            (Some(letter), _) => value.push(letter),
        }
    }
    Ok((value, letters.as_str()))
}

#[cfg(test)]
mod tests {
    use crate::connection::Parameters;

    #[test]
    fn passwords_survive_both_formats() {
        for (text, password) in [
            (r"password = 'a  b\' \\c' user=u", &br"a  b' \c"[..]),
            (r"password=it's\ so user=u", b"it's so"),
            ("postgres://u:a%40%FF+:b@h/d", b"a@\xff+:b"),
            ("postgres://u:a/b%@h/d", b"a/b%"),
            ("postgres://u:a?b@h/d", b"a?b"),
            ("postgres://h/d?user=u&password=a@b", b"a@b"),
            ("postgres://x:first@h/d?password=last&user=u", b"last"),
        ] {
            let parameters = Parameters::parse(text).expect(text);
            assert_eq!(
                (parameters.get("user"), parameters.password()),
                (Some("u"), Some(password)),
                "{text}"
            );
        }
    }
}
