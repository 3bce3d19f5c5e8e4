//! Reads config values as the types that their keys declare. Broker and topic configs share this.

use super::keys::Value;

/// A wrong key or type is a bug in the caller, which the tests of the defaults would find, so the
/// methods panic.
pub(super) trait TypedValues {
    fn value(&self, name: &str) -> Option<Value>;

    fn i64(&self, name: &str) -> i64 {
        match self.value(name) {
            Some(Value::Integer(number)) => number,
            other => unreachable!("{name} is {other:?}"),
        }
    }

    /// Clamps values that do not fit.
    fn i32(&self, name: &str) -> i32 {
        let number = self.i64(name);
        i32::try_from(number).unwrap_or(if number < 0 { i32::MIN } else { i32::MAX })
    }

    fn double(&self, name: &str) -> f64 {
        match self.value(name) {
            Some(Value::Double(value)) => value,
            other => unreachable!("{name} is {other:?}"),
        }
    }

    fn boolean(&self, name: &str) -> bool {
        match self.value(name) {
            Some(Value::Boolean(value)) => value,
            other => unreachable!("{name} is {other:?}"),
        }
    }
}
