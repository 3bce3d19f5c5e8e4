//! For `unevaluatedProperties` and `unevaluatedItems`, the `jsonschema` crate follows all schemas
//! that apply to the same value, and reaches no guard on the way. This bounds that recursion.

use std::collections::HashMap;

use serde_json::{Map, Value};

/// In levels of the bundle, where a step of inheritance takes about five.
const DEPTH_MAX: usize = 200;

pub(super) fn is_too_deep(definitions: &Map<String, Value>) -> bool {
    let mut walk = Walk { definitions, depths: HashMap::new() };
    let mut waiting = Vec::from_iter(definitions.values());
    while let Some(value) = waiting.pop() {
        match value {
            Value::Array(items) => waiting.extend(items),
            Value::Object(entries) => waiting.extend(entries.values()),
            _ => {}
        }
        let keys = ["unevaluatedProperties", "unevaluatedItems"];
        if keys.iter().any(|key| value.get(key).is_some()) && walk.depth(value, DEPTH_MAX).is_none()
        {
            return true;
        }
    }
    false
}

struct Walk<'a> {
    definitions: &'a Map<String, Value>,
    depths: HashMap<*const Value, usize>,
}

impl<'a> Walk<'a> {
    /// `None` if it is more than `left`, as it is in a cycle.
    fn depth(&mut self, schema: &'a Value, left: usize) -> Option<usize> {
        if let Some(known) = self.depths.get(&std::ptr::from_ref(schema)) {
            return (*known <= left).then_some(*known);
        }
        let left = left.checked_sub(1)?;
        let name = schema["$ref"].as_str().and_then(|path| path.strip_prefix("#/$defs/"));
        let target = name.and_then(|name| self.definitions.get(name));
        let single = ["not", "if", "then", "else"].map(|key| schema.get(key));
        let lists = ["allOf", "anyOf", "oneOf"].map(|key| schema[key].as_array());
        let maps = ["dependencies", "dependentSchemas"].map(|key| schema[key].as_object());
        let applied = (target.into_iter().chain(single.into_iter().flatten()))
            .chain(lists.into_iter().flatten().flatten())
            .chain(maps.into_iter().flatten().flat_map(Map::values));
        let mut deepest = 0;
        for each in applied {
            deepest = deepest.max(self.depth(each, left)?);
        }
        self.depths.insert(schema, deepest + 1);
        Some(deepest + 1)
    }
}
