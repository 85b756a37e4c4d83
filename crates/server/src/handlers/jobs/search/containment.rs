//! JSON containment, as in PostgreSQL's `@>`. Comparing arrays takes quadratic time, so the work is limited.

use serde_json::Value;

use crate::error::ApiError;

/// The most comparisons for one page of jobs.
const STEPS_MAX: u64 = 5_000_000;

#[derive(Default)]
pub(super) struct Containment {
    steps: u64,
}

impl Containment {
    /// Returns whether `data` contains `wanted`. The result is valid only if [`Containment::finish`] succeeds.
    pub(super) fn test(&mut self, data: &Value, wanted: &Value) -> bool {
        match data {
            // At the top level, an array also contains each of its scalars.
            Value::Array(items) if !wanted.is_array() && !wanted.is_object() => {
                items.iter().any(|item| self.contains(item, wanted))
            }
            _ => self.contains(data, wanted),
        }
    }

    fn contains(&mut self, data: &Value, wanted: &Value) -> bool {
        self.steps += 1 + wanted.as_str().map_or(0, |text| text.len() as u64 / 64);
        match (data, wanted) {
            _ if self.steps > STEPS_MAX => false,
            (Value::Object(data), Value::Object(wanted)) => wanted
                .iter()
                .all(|(name, wanted)| data.get(name).is_some_and(|data| self.contains(data, wanted))),
            (Value::Array(data), Value::Array(wanted)) => {
                wanted.iter().all(|wanted| data.iter().any(|data| self.contains(data, wanted)))
            }
            (Value::Number(data), Value::Number(wanted)) if data.is_f64() || wanted.is_f64() => {
                data.as_f64() == wanted.as_f64()
            }
            _ => data == wanted,
        }
    }

    pub(super) fn finish(self) -> Result<(), ApiError> {
        if self.steps <= STEPS_MAX {
            return Ok(());
        }
        let detail =
            format!("data needs more than {STEPS_MAX} comparisons for one page; use shorter arrays in it");
        Err(ApiError::field("data", "a filter", detail))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn containment_follows_postgresql() {
        let data = json!({ "a": 1, "b": { "c": [1, [2], { "d": 3, "e": 4 }] } });
        for wanted in [json!({}), json!({ "a": 1.0 }), json!({ "b": { "c": [{ "d": 3 }, [2], 1, 1] } })] {
            assert!(Containment::default().test(&data, &wanted), "{wanted}");
        }
        for wanted in [
            json!({ "a": "1" }),
            json!({ "c": [1] }),
            json!({ "b": { "c": [2] } }),
            json!({ "b": { "c": 1 } }),
        ] {
            assert!(!Containment::default().test(&data, &wanted), "{wanted}");
        }
        assert!(Containment::default().test(&json!(["x"]), &json!("x")));
    }

    #[test]
    fn a_quadratic_comparison_is_refused() {
        let data: Value = std::iter::repeat_n(0, 20_000).chain([1]).collect();
        let mut containment = Containment::default();
        containment.test(&data, &json!(vec![1; 20_000]));
        assert!(containment.steps < 2 * STEPS_MAX && containment.finish().is_err());
    }
}
