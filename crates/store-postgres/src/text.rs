//! Escapes U+0000, which PostgreSQL text cannot contain. This is part of the stored format.
//!
//! The escape character is the noncharacter U+10FFFF. Followed by `0` it encodes U+0000; doubled, it encodes
//! itself.

use std::borrow::Cow;

const MARK: char = '\u{10FFFF}';

/// Escapes text for storage.
pub(crate) fn stored(text: &str) -> Cow<'_, str> {
    if !text.contains(['\0', MARK]) {
        return Cow::Borrowed(text);
    }
    let mut stored = String::with_capacity(text.len() + 8);
    for character in text.chars() {
        match character {
            '\0' => stored.extend([MARK, '0']),
            MARK => stored.extend([MARK, MARK]),
            other => stored.push(other),
        }
    }
    Cow::Owned(stored)
}

/// Unescapes stored text. Returns `None` if [`stored`] could not have produced it.
pub(crate) fn given(stored: String) -> Option<String> {
    if !stored.contains(MARK) {
        return Some(stored);
    }
    let mut given = String::with_capacity(stored.len());
    let mut characters = stored.chars();
    while let Some(character) = characters.next() {
        match character {
            MARK => given.push(match characters.next()? {
                '0' => '\0',
                MARK => MARK,
                _ => return None,
            }),
            other => given.push(other),
        }
    }
    Some(given)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_round_trips_and_plain_text_is_stored_unchanged() {
        for text in ["", "emails", "ü\\0", "a\0b", "\u{10FFFF}", "\0\u{10FFFF}0\u{10FFFF}\u{10FFFF}\0"] {
            let stored = stored(text);
            assert!(!stored.contains('\0'));
            assert_eq!(stored == text, !text.contains(['\0', '\u{10FFFF}']));
            assert_eq!(given(stored.into_owned()).as_deref(), Some(text));
        }
        assert_eq!(given("\u{10FFFF}1".to_owned()), None);
        assert_eq!(given("a\u{10FFFF}".to_owned()), None);
    }
}
