//! The values of a connection string. As in libpq, a keyword's last value wins, so a URL's query overrides
//! its other parts.

use std::collections::BTreeMap;
use std::time::Duration;

use millpond_store::StoreError;

use super::invalid;
use super::syntax::{malformed, pairs};

/// Values by keyword. It has no `Debug`, because it holds secrets.
#[derive(Default)]
pub(crate) struct Parameters {
    values: BTreeMap<String, String>,
    /// Kept separately because it need not be UTF-8.
    password: Vec<u8>,
}

impl Parameters {
    pub(crate) fn parse(text: &str) -> Result<Self, StoreError> {
        let mut parameters = Self::default();
        for (keyword, value) in pairs(text)? {
            if value.contains(&0) {
                return Err(malformed("a value contains a zero byte"));
            }
            if keyword == "password" {
                parameters.password = value;
                continue;
            }
            let value = String::from_utf8(value).map_err(|_| malformed("a value is not UTF-8"))?;
            // The driver's name for it.
            let keyword =
                if keyword == "keepalives_retries" { "keepalives_count".to_owned() } else { keyword };
            parameters.values.insert(keyword, value);
        }
        Ok(parameters)
    }

    pub(super) fn keywords(&self) -> impl Iterator<Item = &str> {
        self.values.keys().map(String::as_str)
    }

    /// Returns a value, unless it is absent or empty.
    pub(crate) fn get(&self, keyword: &str) -> Option<&str> {
        self.values.get(keyword).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(crate) fn password(&self) -> Option<&[u8]> {
        Some(self.password.as_slice()).filter(|password| !password.is_empty())
    }

    /// Returns the database name, which defaults to the user's.
    pub(crate) fn database(&self) -> &str {
        self.get("dbname").or(self.get("user")).unwrap_or_default()
    }

    /// Returns the meaning of a keyword's value. An empty value is an error, so that an unset shell variable
    /// cannot select a weaker default.
    pub(super) fn choice<T: Copy>(
        &self,
        keyword: &str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, StoreError> {
        let Some(value) = self.values.get(keyword) else { return Ok(None) };
        let found = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(value));
        found.map(|(_, meaning)| Some(*meaning)).ok_or_else(|| {
            let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
            invalid(&format!("{keyword}={value:?} is not supported: expected {}", names.join(", ")))
        })
    }

    pub(super) fn integer(&self, keyword: &str) -> Result<Option<i32>, StoreError> {
        let parse = |value: &str| {
            let error = |_| invalid(&format!("{keyword}={value:?} is invalid: expected a 32-bit integer"));
            value.trim().parse().map_err(error)
        };
        self.get(keyword).map(parse).transpose()
    }

    /// Returns a number above zero. Any other number selects the default.
    pub(super) fn positive(&self, keyword: &str) -> Result<Option<u32>, StoreError> {
        Ok(self.integer(keyword)?.filter(|number| *number > 0).map(i32::cast_unsigned))
    }

    pub(super) fn seconds(&self, keyword: &str) -> Result<Option<Duration>, StoreError> {
        Ok(self.positive(keyword)?.map(|seconds| Duration::from_secs(seconds.into())))
    }
}
