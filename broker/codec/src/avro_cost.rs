//! Refuses Avro schemas that would exhaust memory in the Avro library, which copies each type once for every record
//! that encloses it.

use crate::limits::AVRO_SCHEMA_WORK_MAX;
use anyhow::ensure;
use serde_json::Value;

/// The estimated bytes that the library copies for a schema and its references.
#[derive(Default)]
pub(crate) struct AvroCost(usize);

#[derive(Clone, Copy, Default)]
struct Scope {
    records: usize,
    /// Each name repeats the enclosing namespace.
    namespace_bytes: usize,
    is_attribute: bool,
}

impl AvroCost {
    /// Adds a schema, and returns the depth of its JSON.
    pub(crate) fn add(&mut self, schema: &Value) -> anyhow::Result<usize> {
        self.visit(schema, 0, Scope::default())
    }

    fn visit(
        &mut self,
        value: &Value,
        key_bytes: usize,
        mut scope: Scope,
    ) -> anyhow::Result<usize> {
        let length = |value: &Value| value.as_str().map_or(0, str::len);
        let bytes = size_of::<Value>() + key_bytes + length(value) + scope.namespace_bytes;
        self.0 += bytes * (scope.records + 1);
        ensure!(
            self.0 <= AVRO_SCHEMA_WORK_MAX,
            "it is too large for the depth of its records"
        );

        // The library would insert a copy of the type named `record`, so each such definition could double the size.
        for (kind, content) in [("record", "fields"), ("enum", "symbols"), ("fixed", "size")] {
            let is_incomplete = value["type"] == kind && value.get(content).is_none();
            ensure!(
                scope.is_attribute || !is_incomplete,
                "a type `{kind}` has no `{content}`"
            );
        }

        scope.records += usize::from(value.get("fields").is_some());
        scope.namespace_bytes = scope
            .namespace_bytes
            .max(length(&value["name"]) + length(&value["namespace"]));

        let mut depth = 0;
        for item in value.as_array().into_iter().flatten() {
            depth = depth.max(self.visit(item, 0, scope)?);
        }
        for (key, member) in value.as_object().into_iter().flatten() {
            let mut inner = scope;
            inner.is_attribute |= !matches!(key.as_str(), "type" | "fields" | "items" | "values");
            depth = depth.max(self.visit(member, key.len(), inner)?);
        }

        Ok(depth + 1)
    }
}
