//! Sets the passwords of users that log in with SCRAM.

use ottla_common::config::Secret;
use ottla_common::scram::{ITERATIONS, ScramMechanism, random_salt};

use super::OperationError;
use ottla_client::admin::{Admin, NewCredential};

/// Parses a number of iterations that brokers accept.
pub fn parse_iterations(text: &str) -> Result<u32, String> {
    let number = text.parse().ok().filter(|number| ITERATIONS.contains(number));
    let (min, max) = (ITERATIONS.start(), ITERATIONS.end());
    number.ok_or_else(|| format!("iterations must be a number from {min} to {max}"))
}

/// Sets the credential of one mechanism, with a new salt.
pub async fn set_password(
    admin: &Admin,
    user: &str,
    mechanism: ScramMechanism,
    password: &Secret,
    iterations: u32,
) -> Result<(), OperationError> {
    let salt = random_salt().map_err(|error| OperationError::NoSalt(error.to_string()))?;
    let (password, salt) = (password.expose(), &salt);
    Ok(admin.set_credential(user, NewCredential { mechanism, password, salt, iterations }).await?)
}
