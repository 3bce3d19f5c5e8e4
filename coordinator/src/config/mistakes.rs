//! Collects all errors in a configuration, so that they can be corrected together.

use ottla_common::config::ConfigError;

/// The errors found so far.
#[derive(Debug, Default)]
pub(crate) struct Mistakes(Vec<ConfigError>);

impl Mistakes {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The parsed value. If there is an error, records it and returns `instead`.
    pub(crate) fn or<T>(&mut self, read: Result<T, ConfigError>, instead: T) -> T {
        read.unwrap_or_else(|error| {
            self.add(error);
            instead
        })
    }

    /// Like [`Self::or`], with the type's default.
    pub(crate) fn or_default<T: Default>(&mut self, read: Result<T, ConfigError>) -> T {
        self.or(read, T::default())
    }

    pub(crate) fn add(&mut self, error: ConfigError) {
        match error {
            ConfigError::Several(errors) => self.0.extend(errors),
            error => self.0.push(error),
        }
    }

    /// Fails with all errors, if there are any.
    pub(crate) fn check(self) -> Result<(), ConfigError> {
        ConfigError::all(self.0)
    }
}
