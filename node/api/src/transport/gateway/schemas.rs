//! The OpenAPI schemas of messages, enums and fields, by the JSON mapping of protocol buffers.

use mainstay_proto::COMMENTS;
use prost_reflect::{
    EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, Value,
};
use serde_json::{Map, Value as Json, json};

/// The options that limit a field. They become prose, since most do not apply to an empty value.
const LIMITS: [(&str, &str); 4] = [
    ("yandex.cloud.length", "Length"),
    ("yandex.cloud.value", "Range"),
    ("yandex.cloud.size", "Entries"),
    ("yandex.cloud.pattern", "Pattern"),
];

/// Collects the named schemas that its results refer to.
#[derive(Debug, Default)]
pub(super) struct Schemas {
    components: Map<String, Json>,
}

impl Schemas {
    pub(super) fn into_components(self) -> Map<String, Json> {
        self.components
    }

    pub(super) fn message(&mut self, message: &MessageDescriptor) -> Json {
        match message.full_name() {
            "google.protobuf.Timestamp" => json!({ "type": "string", "format": "date-time" }),
            "google.protobuf.Duration" => json!({ "type": "string", "example": "1.5s" }),
            "google.protobuf.FieldMask" => {
                json!({ "type": "string", "example": "name,description" })
            }
            "google.protobuf.Any" => self.named("google.protobuf.Any", |_| {
                let properties = json!({ "@type": { "type": "string" } });
                json!({ "type": "object", "properties": properties, "additionalProperties": true })
            }),
            name => self.named(name, |schemas| {
                let text = comment(&message.parent_file(), message.path());
                described(schemas.object(message.fields()), text.unwrap_or_default())
            }),
        }
    }

    pub(super) fn object(&mut self, fields: impl Iterator<Item = FieldDescriptor>) -> Json {
        let properties = fields.map(|field| (field.json_name().to_owned(), self.field(&field)));
        json!({ "type": "object", "properties": properties.collect::<Map<_, _>>() })
    }

    pub(super) fn field(&mut self, field: &FieldDescriptor) -> Json {
        let schema = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let values = self.kind(&entry.map_entry_value_field().kind());
                json!({ "type": "object", "additionalProperties": values })
            }
            kind if field.is_list() => json!({ "type": "array", "items": self.kind(&kind) }),
            kind => self.kind(&kind),
        };
        described(schema, &field_description(field))
    }

    fn kind(&mut self, kind: &Kind) -> Json {
        let (name, format) = match kind {
            Kind::Message(message) => return self.message(message),
            Kind::Enum(values) => return self.named(values.full_name(), |_| enumeration(values)),
            Kind::String => return json!({ "type": "string" }),
            Kind::Bool => return json!({ "type": "boolean" }),
            Kind::Bytes => ("string", "byte"),
            Kind::Double => ("number", "double"),
            Kind::Float => ("number", "float"),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => ("integer", "int32"),
            Kind::Uint32 | Kind::Fixed32 => ("integer", "int64"),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => ("string", "int64"),
            Kind::Uint64 | Kind::Fixed64 => ("string", "uint64"),
        };
        json!({ "type": name, "format": format })
    }

    /// A reference to the schema of a type, which is built at its first use.
    fn named(&mut self, full_name: &str, build: impl FnOnce(&mut Self) -> Json) -> Json {
        let name = full_name.strip_prefix("mainstay.v1.").unwrap_or(full_name);
        if !self.components.contains_key(name) {
            // The placeholder ends the recursion of a message that contains itself.
            self.components.insert(name.to_owned(), Json::Null);
            let schema = build(self);
            self.components.insert(name.to_owned(), schema);
        }
        json!({ "$ref": format!("#/components/schemas/{name}") })
    }
}

pub(super) fn comment(file: &FileDescriptor, path: &[i32]) -> Option<&'static str> {
    let mut rows = COMMENTS.iter();
    let row = rows.find(|row| row.1 == path && row.0 == file.name());
    row.map(|row| row.2)
}

pub(super) fn is_required(field: &FieldDescriptor) -> bool {
    option(field, "yandex.cloud.required") == Some(Value::Bool(true))
}

fn option(field: &FieldDescriptor, name: &str) -> Option<Value> {
    let extension = field.parent_pool().get_extension_by_name(name)?;
    let options = field.options();
    let is_set = options.has_extension(&extension);
    is_set.then(|| options.get_extension(&extension).into_owned())
}

fn field_description(field: &FieldDescriptor) -> String {
    let text = comment(&field.parent_file(), field.path());
    let mut sentences: Vec<String> = text.map(str::to_owned).into_iter().collect();
    for (name, label) in LIMITS {
        if let Some(Value::String(limit)) = option(field, name) {
            sentences.push(format!("{label}: `{limit}`."));
        }
    }
    if let Some(oneof) = field.containing_oneof()
        && oneof.fields().len() > 1
    {
        let names = oneof.fields().map(|one| format!("`{}`", one.json_name()));
        let names: Vec<String> = names.collect();
        sentences.push(format!("At most one of {}.", names.join(", ")));
    }
    sentences.join(" ")
}

fn enumeration(values: &EnumDescriptor) -> Json {
    let names: Vec<String> = values.values().map(|one| one.name().to_owned()).collect();
    let text = comment(&values.parent_file(), values.path());
    let schema = json!({ "type": "string", "enum": names });
    described(schema, text.unwrap_or_default())
}

fn described(mut schema: Json, text: &str) -> Json {
    if text.is_empty() {
        return schema;
    }
    // OpenAPI 3.0 ignores the siblings of a reference.
    if schema.get("$ref").is_some() {
        schema = json!({ "allOf": [schema] });
    }
    schema["description"] = text.into();
    schema
}
