//! Topic patterns of triggers: an exact name, or a prefix followed by `*`.

/// The maximum length of a name in bytes.
const NAME_BYTES_MAX: usize = 255;
/// The rule for names, as error messages state it.
pub(super) const NAME: &str = "1 to 255 of A-Z, a-z, 0-9, _ and -";

/// Returns whether this is a valid topic, group or deployment name.
pub(super) fn is_name(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-';
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(allowed)
}

/// Returns whether this is a topic name, or a prefix followed by `*`.
pub(super) fn is_pattern(text: &str) -> bool {
    text == "*" || is_name(text.strip_suffix('*').unwrap_or(text))
}

/// Returns whether some topic could match both patterns.
pub(super) fn overlap(one: &str, other: &str) -> bool {
    match (one.strip_suffix('*'), other.strip_suffix('*')) {
        (None, None) => one == other,
        (Some(prefix), None) => other.starts_with(prefix),
        (None, Some(prefix)) => one.starts_with(prefix),
        (Some(one), Some(other)) => one.starts_with(other) || other.starts_with(one),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_is_allowed_only_at_the_end() {
        for pattern in ["orders", "user-*", "*", "a_B-9", "__wkf_step_*"] {
            assert!(is_pattern(pattern), "{pattern}");
        }
        for pattern in ["", "a*b", "*-user", "**", "a**", "a.b", "a b", "\u{fc}", "a/*"] {
            assert!(!is_pattern(pattern), "{pattern}");
        }
        assert!(is_pattern(&"x".repeat(255)) && !is_pattern(&"x".repeat(256)));
    }

    #[test]
    fn patterns_overlap_where_a_topic_could_match_both() {
        for (one, other, wanted) in [
            ("a", "a", true),
            ("a", "b", false),
            ("*", "a", true),
            ("*", "*", true),
            ("user-*", "user-new", true),
            ("user-*", "user", false),
            ("user-*", "us*", true),
            ("user-*", "users*", false),
        ] {
            assert_eq!((overlap(one, other), overlap(other, one)), (wanted, wanted), "{one} {other}");
        }
    }
}
