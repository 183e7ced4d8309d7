//! The fleet service of the server in memory.

use prost_reflect::{DynamicMessage, Value};
use tonic::Status;

use super::{
    fake::{FakeState, text},
    pool,
};

impl FakeState {
    /// Creates as the server would; within one call, items of a dry run see each other.
    pub(super) fn import(
        &mut self,
        request: &DynamicMessage,
        mut answer: DynamicMessage,
    ) -> Result<DynamicMessage, Status> {
        let dry_run = request
            .get_field_by_name("dry_run")
            .unwrap()
            .as_bool()
            .unwrap();
        if !dry_run && let Some(left) = &mut self.imports_left {
            if *left == 0 {
                return Err(Status::unavailable("gone"));
            }
            *left -= 1;
        }
        let before = (
            self.resources.clone(),
            self.certificates.clone(),
            self.plain.clone(),
        );
        let items = request.get_field_by_name("items").unwrap().into_owned();
        let mut results = Vec::new();
        let mut resources = Vec::new();
        let result = pool()
            .get_message_by_name("mainstay.v1.ItemResult")
            .unwrap();
        for item in items.as_list().unwrap() {
            let (kind, item) = item
                .as_message()
                .unwrap()
                .fields()
                .next()
                .map(|(f, v)| (f.name().to_owned(), v.clone()))
                .unwrap();
            let (outcome, reason) = self.import_one(&kind, item.as_message().unwrap());
            if ["registry", "device", "broker"].contains(&kind.as_str()) {
                resources.push(text(item.as_message().unwrap(), "id"));
            }
            if outcome == 1 && !dry_run {
                self.imported += 1;
            }
            let mut one = DynamicMessage::new(result.clone());
            one.set_field_by_name("outcome", Value::EnumNumber(outcome));
            one.set_field_by_name("reason", Value::String(reason));
            results.push(Value::Message(one));
        }
        resources.retain(|id| {
            let has_certificate = self.certificates.get(id).is_some_and(|all| !all.is_empty());
            !has_certificate && !self.plain.contains_key(id)
        });
        let resources = resources.into_iter().map(Value::String).collect();
        answer.set_field_by_name("without_credentials", Value::List(resources));
        if dry_run {
            (self.resources, self.certificates, self.plain) = before;
        }
        answer.set_field_by_name("results", Value::List(results));
        Ok(answer)
    }

    pub(super) fn logs(
        &self,
        request: &DynamicMessage,
        mut answer: DynamicMessage,
    ) -> DynamicMessage {
        let id = text(request, "resource_id");
        let from: usize = text(request, "page_token").parse().unwrap_or(0);
        let lines = self.lines.iter();
        let lines: Vec<Value> = lines
            .filter(|line| text(line, "resource_id") == id)
            .cloned()
            .map(Value::Message)
            .collect();
        let size = (lines.len() / 10).max(2);
        let page: Vec<Value> = lines.iter().skip(from).take(size).cloned().collect();
        let to = from + page.len();
        answer.set_field_by_name("lines", Value::List(page));
        if to < lines.len() {
            answer.set_field_by_name("next_page_token", Value::String(to.to_string()));
        }
        answer
    }

    fn import_one(&mut self, kind: &str, item: &DynamicMessage) -> (i32, String) {
        const CREATED: i32 = 1;
        const UNCHANGED: i32 = 2;
        const CONFLICT: i32 = 3;
        const INVALID: i32 = 4;
        let list = match kind {
            "registry" => "registries",
            "device" => "devices",
            "broker" => "brokers",
            _ => "",
        };
        if !list.is_empty() {
            let id = text(item, "id");
            if text(item, "description") == "the server refuses this" {
                return (INVALID, "description is refused".into());
            }
            let registry = text(item, "registry_id");
            if list == "devices" && self.get("registries", &registry).is_err() {
                return (INVALID, format!("there is no registry {registry}"));
            }
            return match self.get(list, &id) {
                Ok(there) if text(&there, "name") == text(item, "name") => {
                    (UNCHANGED, String::new())
                }
                Ok(_) => (CONFLICT, format!("{id} is there with another name")),
                Err(_) => {
                    self.put(list, item);
                    (CREATED, String::new())
                }
            };
        }
        if kind == "password" {
            let plain = self.plain.entry(text(item, "id")).or_default();
            let password = text(item, "password");
            if plain.contains(&password) {
                return (UNCHANGED, String::new());
            }
            plain.push(password);
            return (CREATED, String::new());
        }
        let owner = ["registry_id", "device_id", "broker_id"];
        let owner = owner
            .into_iter()
            .find(|field| item.get_field_by_name(field).is_some())
            .unwrap();
        let owner = text(item, owner);
        if !self.resources.values().any(|all| all.contains_key(&owner)) {
            return (INVALID, format!("there is no {owner}"));
        }
        let data = text(item, "certificate_data");
        for (other, all) in &self.certificates {
            if all.iter().any(|one| text(one, "certificate_data") == data) {
                return if *other == owner {
                    (UNCHANGED, String::new())
                } else {
                    (CONFLICT, format!("the certificate belongs to {other}"))
                };
            }
        }
        self.certificates
            .entry(owner)
            .or_default()
            .push(item.clone());
        (CREATED, String::new())
    }
}
