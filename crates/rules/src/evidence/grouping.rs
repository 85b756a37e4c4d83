//! Decides which errors are alike.

use super::error_summary;

/// The endings of words after which a short number names the kind of error.
const CODE_WORDS: [&str; 6] = ["code", "errno", "error", "http", "signal", "status"];

/// Replaces each word that contains a digit with `#`, unless it is a status code or an error's code. A word includes
/// `-`, `_`, `.` and `@` between its characters, so a UUID or a decimal is one word. Mail addresses are masked too.
#[must_use]
pub fn error_group(summary: &str) -> String {
    let is_inner = |own: char| matches!(own, '-' | '_' | '.' | '@');
    let mut masked = String::new();
    let mut rest = summary;
    let mut previous = "";
    while let Some(start) = rest.find(char::is_alphanumeric) {
        let (gap, tail) = rest.split_at(start);
        let end = tail.find(|own: char| !own.is_alphanumeric() && !is_inner(own)).unwrap_or(tail.len());
        let word = tail[..end].trim_end_matches(is_inner);
        let is_code = masked.ends_with(" [code")
            || word.len() <= 5
                && CODE_WORDS.iter().any(|known| previous.to_ascii_lowercase().ends_with(known));
        let varies = word.contains(|own: char| own.is_ascii_digit() || own == '@');
        masked.extend([gap, if varies && !is_code && previous != "trigger" { "#" } else { word }]);
        rest = &tail[word.len()..];
        previous = word;
    }
    masked + rest
}

/// Returns the group of the error in a job's output, whatever URL or request it names.
pub(crate) fn outage_group(output: &str) -> String {
    // These go first, because their lengths decide where a long summary is cut.
    let general = without_words_after("req_", &without_words_after("/", output));
    error_group(&error_summary(&general))
}

/// Removes what follows a mark up to the end of its word. JSON stays valid.
fn without_words_after(mark: &str, text: &str) -> String {
    let ends_word = |own: char| own.is_whitespace() || matches!(own, '"' | '\\');
    let mut kept = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(mark) {
        kept.extend([before, mark]);
        rest = after.trim_start_matches(|own| !ends_word(own));
    }
    kept + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_ids_are_masked_but_status_codes_are_not() {
        for (summary, masked) in [
            ("order 1234 not found.", "order # not found."),
            ("user 0b9e7c1a-aaaa-4bcd-8def-0123456789ab: gone", "user #: gone"),
            ("timed out after 1.5s (10.0.0.7:5432)", "timed out after # (#:#)"),
            ("no mailbox for ada@example.com", "no mailbox for #"),
            ("HTTP 503 from trigger v2-mail: busy", "HTTP 503 from trigger v2-mail: busy"),
            ("exit code 2: error 123456", "exit code 2: error #"),
            ("SMTPError: 451 4.7.1", "SMTPError: 451 #"),
            (
                "stream 7 closed [code ERR_HTTP2_STREAM_ERROR]",
                "stream # closed [code ERR_HTTP2_STREAM_ERROR]",
            ),
            ("größe 7 €", "größe # €"),
        ] {
            assert_eq!(error_group(summary), masked);
        }
    }

    #[test]
    fn urls_ports_and_request_ids_do_not_split_an_outage() {
        let group = |message: &str| outage_group(&serde_json::json!({ "message": message }).to_string());
        for pattern in [
            "Pool(port=PORT): Max retries exceeded with url: /users/WORD?q=WORD (Caused by Error(\"refused\"))",
            "Server error '503 Service Unavailable' for url 'http://api:PORT/WORD'\nSee the manual",
            "overloaded {\"request_id\":\"req_WORD\"}",
        ] {
            let with = |port: &str, word: &str| group(&pattern.replace("PORT", port).replace("WORD", word));
            assert_eq!(with("80", "ada"), with("45909", &"long/".repeat(60)));
        }
        assert_ne!(group("GET /a: HTTP 503"), group("GET /a: HTTP 404"));
    }
}
