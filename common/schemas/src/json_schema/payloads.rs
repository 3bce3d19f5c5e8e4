//! Checks payloads against a JSON Schema with the `jsonschema` crate, within limits of work and
//! stack. The guards that `bundle` puts into the schema enforce them.

use std::cell::Cell;
use std::sync::OnceLock;

use jsonschema::{Draft, Keyword, PatternOptions, PatternSyntax, ValidationError, Validator};
use serde_json::Value;

use super::JsonSchema;
use super::bundle::{GUARD, bundle, size};
use crate::ImportText;
use crate::errors::{PayloadError, excerpt, shortened};
use crate::limits::json_payload_steps_max;

/// How much stack the crate may have used when it reaches a guard.
const STACK_BYTES_MAX: usize = 1 << 20;
/// How many guards the crate may compile. It compiles some schemas several times.
const COMPILED_GUARDS_MAX: usize = 100_000;
/// The compiled patterns of one schema share this. A class of Unicode takes some 50 KiB for each
/// repetition, so `\p{L}{1,255}` needs 12 MiB.
const PATTERNS_BYTES_MAX: usize = 512 << 20;
const PATTERN_BYTES_MAX: usize = 16 << 20;
const BACKTRACKS_MAX: usize = 10_000;

/// Compiled for the first payload: most schemas never see one.
pub(super) type Checker = OnceLock<Result<Box<Validator>, String>>;

impl JsonSchema {
    pub(crate) fn validate<'a>(
        &self,
        payload: &[u8],
        text: &str,
        imports: &dyn Fn() -> Vec<ImportText<'a>>,
    ) -> Result<(), PayloadError> {
        let validator = self.checker.get_or_init(|| compile(text, &imports())).as_ref();
        let validator = validator.map_err(|reason| {
            PayloadError::new(format!("payloads cannot be checked against this schema: {reason}"))
        })?;
        let payload = payload.strip_prefix("\u{feff}".as_bytes()).unwrap_or(payload);
        let value: Value = serde_json::from_slice(payload)
            .map_err(|error| PayloadError::new(format!("not JSON: {error}")))?;
        let steps = json_payload_steps_max(payload.len());
        Budget::start(steps);
        let is_valid = validator.is_valid(&value);
        // Under `not`, a guard that fails makes a value pass.
        if Budget::is_spent() {
            return Err(PayloadError::new("checking it against the schema takes too much work"));
        }
        if is_valid {
            return Ok(());
        }
        Budget::start(steps);
        Err(match validator.validate(&value) {
            Err(error) if !Budget::is_spent() => explain(&error, &value),
            _ => PayloadError::new("the value does not fit the schema"),
        })
    }
}

fn compile(text: &str, imports: &[ImportText<'_>]) -> Result<Box<Validator>, String> {
    let (schema, count) = bundle(text, imports).map_err(|error| error.to_string())?;
    let bytes_max = (PATTERNS_BYTES_MAX / count.max(1)).min(PATTERN_BYTES_MAX);
    let patterns = PatternOptions::fancy_regex()
        .syntax(PatternSyntax::Engine)
        .backtrack_limit(BACKTRACKS_MAX)
        .size_limit(bytes_max);
    Budget::start(COMPILED_GUARDS_MAX);
    let options =
        jsonschema::options().with_draft(Draft::Draft201909).with_pattern_options(patterns);
    let options = options.with_keyword(GUARD, |_, costs, _| {
        if !Budget::spend(1) {
            return Err(ValidationError::schema("it is too complex"));
        }
        let cost = |index: usize| costs[index].as_u64().unwrap_or(0) as usize;
        Ok(Box::new(Guard { fixed: cost(0), for_each_part: cost(1) }))
    });
    options.build(&schema).map(Box::new).map_err(|error| shortened(&error.to_string(), 200))
}

fn explain(error: &ValidationError<'_>, root: &Value) -> PayloadError {
    let found = excerpt(&error.instance().to_string());
    let explained = PayloadError::new(shortened(&error.masked_with(found).to_string(), 300));
    // A pointer does not tell an index from a key, but the value does.
    let mut value = root;
    let mut steps = Vec::new();
    for step in error.instance_path().as_str().split('/').skip(1) {
        let key = step.replace("~1", "/").replace("~0", "~");
        let index = key.parse::<usize>().ok().filter(|_| value.is_array());
        value = index.map_or(&value[&key], |index| &value[index]);
        steps.push((key, index));
    }
    steps.iter().rev().fold(explained, |error, (key, index)| match index {
        Some(index) => error.in_item(*index),
        None => error.in_field(key),
    })
}

struct Guard {
    fixed: usize,
    for_each_part: usize,
}

impl<'i> Keyword<'i> for Guard {
    fn is_valid(&self, value: &'i Value) -> bool {
        Budget::spend(1 + self.fixed + self.for_each_part.saturating_mul(size(value)))
    }

    fn validate(&self, value: &'i Value) -> Result<(), ValidationError<'i>> {
        if self.is_valid(value) { Ok(()) } else { Err(ValidationError::custom("too much work")) }
    }
}

/// What is left for the current call into the crate, which passes no state of ours to a keyword.
#[derive(Clone, Copy)]
struct Budget {
    /// `None` once a guard has failed.
    steps: Option<usize>,
    stack_start: usize,
}

thread_local! {
    static BUDGET: Cell<Budget> = const { Cell::new(Budget { steps: None, stack_start: 0 }) };
}

impl Budget {
    fn start(steps: usize) {
        BUDGET.set(Budget { steps: Some(steps), stack_start: stack_position() });
    }

    fn spend(steps: usize) -> bool {
        let budget = BUDGET.get();
        let has_stack = stack_position().abs_diff(budget.stack_start) <= STACK_BYTES_MAX;
        let steps = budget.steps.filter(|_| has_stack).and_then(|left| left.checked_sub(steps));
        BUDGET.set(Budget { steps, ..budget });
        steps.is_some()
    }

    fn is_spent() -> bool {
        BUDGET.get().steps.is_none()
    }
}

fn stack_position() -> usize {
    let marker = 0_u8;
    std::ptr::from_ref(std::hint::black_box(&marker)).addr()
}
