//! For tests: a registry and a broker in one folder, and calls of the JSON binding about their integrations.

use std::sync::Arc;

use http::{Method as Verb, StatusCode};
use mainstay_core::state::{
    catalog::{Edit, Resource, Role},
    integrations::Integration,
};
use serde_json::{Value as Json, json};
use tonic::{Code, Status};

use crate::{
    ApiBindings, ClusterState,
    tests::test_cluster::{FOLDER, TestNode},
    transport::test_services::{builder, json_with},
};

pub(super) const REGISTRY: &str = "arerrrrrrrrrrrrrrrrr";
pub(super) const BROKER: &str = "arebbbbbbbbbbbbbbbbb";
pub(super) const URL: &str = "http://hooks.invalid/in";

/// One caller. Paths are below `/mainstay/v1/`.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) node: Arc<TestNode>,
    pub(super) api: ApiBindings,
    headers: Vec<(&'static str, String)>,
}

impl Caller {
    /// An admin of all folders, in a cluster at the newest level.
    pub(super) async fn admin() -> Self {
        let admin = Self::at_first_level().await;
        admin.node.cluster.raise_level();
        admin
    }

    pub(super) async fn at_first_level() -> Self {
        let node = Arc::new(TestNode::new());
        let folder = || FOLDER.parse().unwrap();
        for resource in [
            Resource::registry(REGISTRY.parse().unwrap(), folder(), "r"),
            Resource::broker(BROKER.parse().unwrap(), folder(), "b"),
        ] {
            node.cluster.run(Edit::Create(Box::new(resource)));
        }
        let api = node.context.add_to(builder().await).build().unwrap();
        let headers = vec![("authorization", format!("Bearer {}", node.admin))];
        Self { node, api, headers }
    }

    pub(super) fn as_role(&self, role: Role, folder: Option<&str>) -> Self {
        let token = self.node.token(role, folder);
        let headers = vec![("authorization", format!("Bearer {token}"))];
        Self {
            headers,
            ..self.clone()
        }
    }

    pub(super) fn with_header(&self, name: &'static str, value: &str) -> Self {
        let mut caller = self.clone();
        caller.headers.push((name, value.to_owned()));
        caller
    }

    /// The body, or the response of an operation.
    pub(super) async fn call(&self, verb: Verb, path: &str, body: Json) -> Result<Json, Status> {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let headers: Vec<_> = self
            .headers
            .iter()
            .map(|(name, value)| (*name, &**value))
            .collect();
        let target = format!("/mainstay/v1/{path}");
        let (status, _, mut body) = json_with(&self.api, verb, &target, &body, &headers).await;
        if status != StatusCode::OK {
            let code = Code::from(i32::try_from(body["code"].as_i64().unwrap()).unwrap());
            return Err(Status::new(code, body["message"].as_str().unwrap()));
        }
        if body["done"] != true {
            return Ok(body);
        }
        let mut response = body["response"].take();
        response.as_object_mut().unwrap().remove("@type");
        Ok(response)
    }

    pub(super) async fn get(&self, path: &str) -> Result<Json, Status> {
        self.call(Verb::GET, path, Json::Null).await
    }

    pub(super) async fn post(&self, path: &str, body: Json) -> Result<Json, Status> {
        self.call(Verb::POST, path, body).await
    }

    pub(super) async fn patch(&self, path: &str, body: Json) -> Result<Json, Status> {
        self.call(Verb::PATCH, path, body).await
    }

    pub(super) async fn delete(&self, path: &str) -> Result<Json, Status> {
        self.call(Verb::DELETE, path, Json::Null).await
    }

    /// Of all messages of the broker to a webhook, unless `fields` says otherwise.
    pub(super) async fn try_create(&self, fields: Json) -> Result<Json, Status> {
        let mut body = json!({
            "brokerId": BROKER, "name": "hook", "mqttTopics": ["#"], "target": {"webhook": {"url": URL}},
        });
        let Json::Object(fields) = fields else {
            panic!("{fields} is not an object")
        };
        body.as_object_mut().unwrap().extend(fields);
        self.post("integrations", body).await
    }

    /// Returns the new integration's path.
    pub(super) async fn create(&self, fields: Json) -> String {
        let created = self.try_create(fields).await.unwrap();
        format!("integrations/{}", created["id"].as_str().unwrap())
    }

    pub(super) fn stored(&self, path: &str) -> Arc<Integration> {
        let id = path.rsplit('/').next().unwrap().parse().unwrap();
        Arc::clone(self.node.cluster.newest().integrations().get(&id).unwrap())
    }
}
