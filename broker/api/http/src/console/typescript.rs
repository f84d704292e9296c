//! Generates `console/src/types.ts` from the structs of the console's requests and responses.

// A dependency is compiled without `cfg(test)`, so the services' own copies of these types cannot be declared.
#[allow(dead_code, reason = "only the types' shapes are used")]
#[path = "../../../../services/src/inquiry/documents.rs"]
mod inspection;

use prost_reflect::{Kind, MessageDescriptor};
use std::any::{TypeId, type_name};
use std::collections::{BTreeMap, BTreeSet};
use ts_rs::{Config, TS, TypeVisitor};

/// The TypeScript declarations of some types, and of every type that they contain.
#[derive(Default)]
pub(super) struct Declarations {
    visited: BTreeSet<TypeId>,
    by_name: BTreeMap<String, String>,
}

impl Declarations {
    /// Declares a type and its dependencies. Panics if a different type has the same name.
    pub(super) fn add<T: TS + 'static + ?Sized>(&mut self) {
        if !self.visited.insert(TypeId::of::<T>()) {
            return;
        }

        // Primitives and containers have no path, and need no declaration.
        if T::output_path().is_some() {
            let config = Config::new().with_large_int("number");
            let text = format!(
                "{}export {}",
                T::docs().unwrap_or_default(),
                T::decl(&config)
            );
            let known = self
                .by_name
                .entry(T::ident(&config))
                .or_insert_with(|| text.clone());

            assert_eq!(*known, text, "{} needs a unique name", type_name::<T>());
        }

        T::visit_dependencies(self);
        T::visit_generics(self);
    }

    /// Declares a Protobuf message and its dependencies, in the form that `protobuf_json` reads and writes.
    fn add_message(&mut self, message: &MessageDescriptor) {
        let mut text = format!("export type {} = {{\n", message.name());

        for field in message.fields() {
            let mark = if field.supports_presence() { "?" } else { "" };
            let field_type = match field.kind() {
                Kind::Message(entry) if field.is_map() => {
                    format!(
                        "Record<string, {}>",
                        self.type_of(&entry.map_entry_value_field().kind())
                    )
                }
                kind if field.is_list() => format!("Array<{}>", self.type_of(&kind)),
                kind => self.type_of(&kind),
            };

            text += &format!("{}{mark}: {field_type},\n", field.name());
        }

        self.by_name
            .insert(format!("protobuf {}", message.name()), text + "};");
    }

    fn type_of(&mut self, kind: &Kind) -> String {
        match kind {
            // The browser has a type of this name.
            Kind::Message(message) if message.name() == "Error" => "{ message: string }".to_owned(),
            Kind::Message(message) => {
                self.add_message(message);
                message.name().to_owned()
            }
            Kind::Enum(values) => {
                let names: Vec<_> = values
                    .values()
                    .map(|value| format!("{:?}", value.name()))
                    .collect();
                names.join(" | ")
            }
            Kind::Bool => "boolean".to_owned(),
            Kind::String | Kind::Bytes => "string".to_owned(),
            _ => "number".to_owned(),
        }
    }

    fn source(&self) -> String {
        let mut source = HEADER.to_owned();

        for declaration in self.by_name.values() {
            source.push('\n');
            for line in declaration.lines() {
                source.push_str(line.trim_end());
                source.push('\n');
            }
        }

        source
    }
}

impl TypeVisitor for Declarations {
    fn visit<T: TS + 'static + ?Sized>(&mut self) {
        self.add::<T>();
    }
}

const HEADER: &str = "// Generated from Rust. To update it, run: UPDATE_EXPECT=1 cargo test --workspace --lib console::typescript\n";

#[test]
fn the_pages_have_the_current_types() {
    let mut types = Declarations::default();
    types.add::<super::Empty>();
    types.add::<super::Listing<super::Empty>>();
    types.add::<super::VisibleTotal>();
    types.add::<inspection::BrokerConfig>();
    types.add::<inspection::BrokerHistory>();
    types.add::<inspection::ClusterOverview>();
    types.add::<inspection::ReplicaLogState>();
    types.add::<crate::schemas::CompatibilityVerdict>();
    types.add::<crate::schemas::SchemaRegistration>();

    for name in ["ChangesReply", "CheckTimestampReply", "DescribeLagReply"] {
        types.add_message(&super::protobuf_json::descriptor(name));
    }

    for declare in [
        super::access::declare,
        super::backups::declare,
        super::balancer::declare,
        super::brokers::declare,
        super::changes::declare,
        super::encoding::declare,
        super::groups::declare,
        super::link_actions::declare,
        super::links::declare,
        super::messages::declare,
        super::offsets::declare,
        super::records::declare,
        super::restores::declare,
        super::sessions::declare,
        super::shares::declare,
        super::tables::declare,
        super::topics::declare,
        super::transactions::declare,
        super::views::declare,
        super::writes::declare,
    ] {
        declare(&mut types);
    }

    expect_test::expect_file![concat!(env!("CARGO_MANIFEST_DIR"), "/console/src/types.ts")]
        .assert_eq(&types.source());
}
