//! The text of a handler's error. The server rejects a whole request for one invalid error, so the client fits
//! each to the limit first.

use tokio::task::JoinError;

/// The maximum length of a nack's error in bytes.
pub const ERROR_BYTES_MAX: usize = 2_048;

/// Returns the start of `error` within the limit, or `None` if it is blank.
///
/// Control characters other than line feeds and tabs become spaces. JSON escapes them to six bytes each, which
/// could take a request with 100 errors over its size limit.
pub(crate) fn fit(error: &str) -> Option<String> {
    let mut fitted = String::new();
    for character in error.trim_start_matches(|own: char| own.is_whitespace() || own.is_control()).chars() {
        let is_kept = !character.is_control() || matches!(character, '\n' | '\t');
        let character = if is_kept { character } else { ' ' };
        if fitted.len() + character.len_utf8() > ERROR_BYTES_MAX {
            break;
        }
        fitted.push(character);
    }
    fitted.truncate(fitted.trim_end().len());
    (!fitted.is_empty()).then_some(fitted)
}

/// Returns the text of an error's innermost source, by which the server separates failures.
pub(crate) fn root_cause(error: &dyn std::error::Error) -> Option<String> {
    std::iter::successors(error.source(), |&cause| cause.source()).last().map(ToString::to_string)
}

/// Returns the error of a handler that panicked, with the panic's message if it has one.
pub(crate) fn of_panic(error: JoinError) -> String {
    let payload = error.try_into_panic().ok();
    let message = payload.as_deref().and_then(|payload| {
        payload
            .downcast_ref::<&str>()
            .copied()
            .or_else(|| payload.downcast_ref::<String>().map(String::as_str))
    });
    match message {
        Some(message) => format!("the handler panicked: {message}"),
        None => "the handler panicked".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_cut_on_a_character_boundary_and_a_blank_one_is_omitted() {
        assert_eq!(fit(&"€".repeat(1_000)), Some("€".repeat(682)));
        assert_eq!(fit(&"x".repeat(ERROR_BYTES_MAX)).map(|text| text.len()), Some(ERROR_BYTES_MAX));
        assert_eq!(fit("\n a\0b\n\tc\r\n").as_deref(), Some("a b\n\tc"));
        assert_eq!(fit(" \0\n"), None);
    }

    #[derive(Debug)]
    struct Wrapped(Box<dyn std::error::Error>);

    impl std::fmt::Display for Wrapped {
        fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            formatter.write_str("not saved")
        }
    }

    impl std::error::Error for Wrapped {
        fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
            Some(&*self.0)
        }
    }

    #[test]
    fn a_failure_keeps_the_innermost_source_of_its_error() {
        use crate::jobs::JobFailure;

        let error = || Wrapped(Box::new(Wrapped("disk full".into())));
        assert_eq!(crate::Nack::from(error()).reason, "not saved\nCaused by: disk full");
        assert_eq!(JobFailure::from(error()), JobFailure::new("not saved").with("cause", "disk full"));
    }
}
