//! The OpenAPI 3.0 document of the JSON binding, generated from the descriptors.
//!
//! It describes what `decode` accepts and `encode` writes, with camelCase names.

use prost_reflect::{FieldDescriptor, Kind};
use serde_json::{Value as Json, json};

use super::schemas::{Schemas, comment, is_required};
use crate::transport::{
    call::Dispatcher,
    descriptors::{Binding, Method},
};

pub(super) const PATH: &str = "/openapi.json";

const DESCRIPTION: &str = "Responses omit fields that have their default value. 64-bit integers are strings, and bytes are \
                           base64. Most changes return an operation that is already done; its `response` is the resource.";

pub(super) fn document(dispatcher: &Dispatcher) -> Vec<u8> {
    let descriptors = dispatcher.descriptors();
    let mut schemas = Schemas::default();
    let mut paths = json!({});
    let status = descriptors.pool.get_message_by_name("google.rpc.Status");
    let error = status.map_or_else(|| json!({}), |status| schemas.message(&status));
    for method in descriptors.methods() {
        for (number, binding) in method.bindings.iter().enumerate() {
            let mut operation = operation(&mut schemas, method, (number, binding));
            operation["responses"]["default"] = response("An error.", &error);
            if !dispatcher.needs_token(method) {
                operation["security"] = json!([]);
            }
            paths[&binding.template][binding.verb.as_str().to_lowercase()] = operation;
        }
    }
    let document = json!({
        "openapi": "3.0.3",
        "info": { "title": "Mainstay", "version": env!("CARGO_PKG_VERSION"), "description": DESCRIPTION },
        "security": [{ "token": [] }],
        "paths": paths,
        "components": {
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
            "schemas": schemas.into_components(),
        },
    });
    document.to_string().into_bytes()
}

fn operation(schemas: &mut Schemas, method: &Method, (number, binding): (usize, &Binding)) -> Json {
    let service = method.service.rsplit('.').next().unwrap_or_default();
    let id = match number {
        0 => format!("{service}_{}", method.name),
        _ => format!("{service}_{}{}", method.name, number + 1),
    };
    let mut operation = json!({
        "operationId": id,
        "tags": [service],
        "responses": { "200": response("Success.", &schemas.message(&method.output)) },
    });
    if let Some(text) = description(method) {
        operation["description"] = text.into();
    }
    let is_in_path =
        |field: &FieldDescriptor| binding.template.contains(&format!("{{{}}}", field.name()));
    let (in_path, others): (Vec<_>, Vec<_>) = method.input.fields().partition(is_in_path);
    let mut parameters = Vec::new();
    for field in &in_path {
        let schema = schemas.field(field);
        parameters.push(
            json!({ "name": field.name(), "in": "path", "required": true, "schema": schema }),
        );
    }
    if !binding.has_body {
        add_query(schemas, &others, "", &mut parameters);
    } else if !others.is_empty() {
        let content = content(&body(schemas, &others));
        operation["requestBody"] = json!({ "required": true, "content": content });
    }
    operation["parameters"] = parameters.into();
    operation
}

fn description(method: &Method) -> Option<&'static str> {
    let pool = method.input.parent_pool();
    let service = pool.get_service_by_name(&method.service)?;
    let found = service.methods().find(|one| one.name() == method.name)?;
    comment(&found.parent_file(), found.path())
}

/// Only here are fields marked as required: responses share the nested messages, and omit their secrets.
fn body(schemas: &mut Schemas, fields: &[FieldDescriptor]) -> Json {
    let mut body = schemas.object(fields.iter().cloned());
    let required = fields.iter().filter(|field| is_required(field));
    let required: Vec<&str> = required.map(FieldDescriptor::json_name).collect();
    if !required.is_empty() {
        body["required"] = required.into();
    }
    body
}

/// The fields of a nested message have dotted names. A query cannot carry a map or a list of messages.
fn add_query(
    schemas: &mut Schemas,
    fields: &[FieldDescriptor],
    prefix: &str,
    parameters: &mut Vec<Json>,
) {
    for field in fields {
        let name = format!("{prefix}{}", field.json_name());
        match field.kind() {
            Kind::Message(message) if message.package_name() != "google.protobuf" => {
                if !field.is_list() && !field.is_map() {
                    let fields: Vec<_> = message.fields().collect();
                    add_query(schemas, &fields, &format!("{name}."), parameters);
                }
            }
            _ => parameters.push(json!({
                "name": name,
                "in": "query",
                "required": prefix.is_empty() && is_required(field),
                "schema": schemas.field(field),
            })),
        }
    }
}

fn response(description: &str, schema: &Json) -> Json {
    json!({ "description": description, "content": content(schema) })
}

fn content(schema: &Json) -> Json {
    json!({ "application/json": { "schema": schema } })
}
