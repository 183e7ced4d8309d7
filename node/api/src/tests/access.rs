//! What tests of `AccessService` on real nodes cannot arrange: an old feature level, races and a lagging node. The others
//! are in `cluster-tests/access/test_api.py`.

use mainstay_core::state::{
    catalog::{AccessEdit, Change, Edit, IdentitySettings, IdentityUpdate},
    replica::{Command, FeatureLevel},
};
use mainstay_proto::mainstay::v1::{
    CreateUserRequest, GetUserRequest, HttpTrust, ImportUsersRequest, ListUsersRequest, MqttTrust,
    Rule, SetIssuerRequest, SetRoleRequest, SetRouteRequest, UpdateDeviceLoginRequest,
    UpdateUserRequest, User, UserLimits, UserSpec,
    access_service_server::AccessService,
    issuer_spec::Trust,
    rule::{Action, Effect},
};
use tonic::Code;

use crate::{
    cluster_state::ClusterState,
    services::access::AccessHandler,
    tests::{
        test_access::{jwt_issuer, user},
        test_cluster::{START, refused},
        test_resources::{Services, response, services},
    },
};

/// With the ID of a registry.
async fn setup() -> (Services, AccessHandler, String) {
    let s = services();
    let context = s.node.context.clone();
    let registry = s.registry("r").await.id;
    (s, AccessHandler { context }, registry)
}

fn create(space: &str) -> CreateUserRequest {
    CreateUserRequest {
        space_id: space.to_owned(),
        user: Some(user("ann", &["never-shown"])),
    }
}

fn import(space: &str) -> ImportUsersRequest {
    ImportUsersRequest {
        space_id: space.to_owned(),
        users: vec![user("ann", &[]), user("bob", &[])],
        ..Default::default()
    }
}

#[tokio::test]
async fn changes_need_the_feature_level_and_lists_do_not() {
    let (s, access, space_id) = setup().await;
    let device = UpdateDeviceLoginRequest {
        device_id: s.device(&space_id, "d", &[]).await.id,
        disabled: true,
        ..Default::default()
    };
    let role = SetRoleRequest {
        space_id: space_id.clone(),
        name: "role".to_owned(),
        ..Default::default()
    };
    let issuer = SetIssuerRequest {
        space_id: space_id.clone(),
        name: "issuer".to_owned(),
        spec: Some(jwt_issuer(1)),
        update_mask: None,
    };
    let route = SetRouteRequest {
        space_id: space_id.clone(),
        ..Default::default()
    };
    let node = &s.node;
    let change_all = async || {
        [
            access
                .create_user(node.ask(create(&space_id)))
                .await
                .map(drop),
            access
                .import_users(node.ask(import(&space_id)))
                .await
                .map(drop),
            access
                .update_device_login(node.ask(device.clone()))
                .await
                .map(drop),
            access.set_role(node.ask(role.clone())).await.map(drop),
            access.set_issuer(node.ask(issuer.clone())).await.map(drop),
            access.set_route(node.ask(route.clone())).await.map(drop),
        ]
    };
    for result in change_all().await {
        let words = ["feature level 7", "cluster finalize"];
        refused(result, Code::FailedPrecondition, &words);
    }
    let list = ListUsersRequest {
        space_id: space_id.clone(),
        ..Default::default()
    };
    let listed = access.list_users(node.ask(list)).await.unwrap();
    assert_eq!(listed.into_inner().users, []);
    node.cluster.raise_level();
    for result in change_all().await {
        result.unwrap();
    }
}

#[tokio::test]
async fn limits_and_issuer_options_need_feature_level_8() {
    let (s, access, space_id) = setup().await;
    let node = &s.node;
    for level in 2..=FeatureLevel::MQTT5.0 {
        node.cluster.command(Command::RaiseLevel {
            level: FeatureLevel(level),
        });
    }
    let set_role = async |max_connections| {
        let request = SetRoleRequest {
            space_id: space_id.clone(),
            name: "role".to_owned(),
            limits: Some(UserLimits {
                max_connections,
                ..Default::default()
            }),
            ..Default::default()
        };
        access.set_role(node.ask(request)).await.map(drop)
    };
    let set_issuer = async |strict_attributes, claim: &str| {
        let mut spec = jwt_issuer(1);
        spec.strict_attributes = strict_attributes;
        if let Some(Trust::Jwt(jwt)) = &mut spec.trust {
            (jwt.audience, jwt.audience_claim) = ("app".to_owned(), claim.to_owned());
        }
        let request = SetIssuerRequest {
            space_id: space_id.clone(),
            name: "issuer".to_owned(),
            spec: Some(spec),
            update_mask: Some(prost_types::FieldMask {
                paths: vec!["*".to_owned()],
            }),
        };
        access.set_issuer(node.ask(request)).await.map(drop)
    };
    set_role(None).await.unwrap();
    set_issuer(false, "aud").await.unwrap();
    for (result, field) in [
        (set_role(Some(0)).await, "limits"),
        (set_issuer(true, "").await, "spec.strict_attributes"),
        (
            set_issuer(false, "client_id").await,
            "spec.jwt.audience_claim",
        ),
    ] {
        refused(
            result,
            Code::FailedPrecondition,
            &[field, "feature level 8"],
        );
    }
    node.cluster.raise_level();
    set_role(Some(2)).await.unwrap();
    set_issuer(true, "client_id").await.unwrap();
}

#[tokio::test]
async fn login_services_and_acl_claims_need_feature_level_8() {
    let (s, access, space_id) = setup().await;
    let node = &s.node;
    for level in (2..=FeatureLevel::MQTT5.0).map(FeatureLevel) {
        node.cluster.command(Command::RaiseLevel { level });
    }
    let set_issuer = async |trust: &Trust| {
        let mut spec = jwt_issuer(1);
        spec.trust = Some(trust.clone());
        let request = SetIssuerRequest {
            space_id: space_id.clone(),
            name: "issuer".to_owned(),
            spec: Some(spec),
            update_mask: Some(prost_types::FieldMask {
                paths: vec!["*".to_owned()],
            }),
        };
        access.set_issuer(node.ask(request)).await.map(drop)
    };
    let Some(Trust::Jwt(mut jwt)) = jwt_issuer(1).trust else {
        panic!("it is a JWT issuer");
    };
    jwt.acl_claim = "acl".to_owned();
    let http = HttpTrust {
        url: "http://login.test".to_owned(),
        ..Default::default()
    };
    let mqtt = MqttTrust {
        url: "mqtt://old.test".to_owned(),
        ..Default::default()
    };
    let cases = [
        (Trust::Jwt(jwt), "spec.jwt.acl_claim"),
        (Trust::Http(http), "spec.http"),
        (Trust::Mqtt(mqtt), "spec.mqtt"),
    ];
    for (trust, field) in &cases {
        let words = [*field, "feature level 8"];
        refused(set_issuer(trust).await, Code::FailedPrecondition, &words);
    }
    node.cluster.raise_level();
    for (trust, _) in &cases {
        set_issuer(trust).await.unwrap();
    }
}

#[tokio::test]
async fn join_rules_need_feature_level_8() {
    let (s, access, space_id) = setup().await;
    let node = &s.node;
    for level in (2..=FeatureLevel::MQTT5.0).map(FeatureLevel) {
        node.cluster.command(Command::RaiseLevel { level });
    }
    let created = access.create_user(node.ask(create(&space_id))).await;
    let rules = vec![Rule {
        effect: Effect::Deny.into(),
        action: Action::Join.into(),
        filter: "workers".to_owned(),
    }];
    let spec = |name| UserSpec {
        rules: rules.clone(),
        ..user(name, &[])
    };
    let role = SetRoleRequest {
        space_id: space_id.clone(),
        name: "role".to_owned(),
        rules: rules.clone(),
        ..Default::default()
    };
    let new = CreateUserRequest {
        user: Some(spec("bob")),
        ..create(&space_id)
    };
    let update = UpdateUserRequest {
        user_id: response::<User>(created.unwrap().get_ref()).id,
        user: Some(spec("ann")),
        ..Default::default()
    };
    let list = ImportUsersRequest {
        users: vec![spec("eve")],
        ..import(&space_id)
    };
    let change_all = async || {
        [
            access.set_role(node.ask(role.clone())).await.map(drop),
            access.create_user(node.ask(new.clone())).await.map(drop),
            access.update_user(node.ask(update.clone())).await.map(drop),
            access.import_users(node.ask(list.clone())).await.map(drop),
        ]
    };
    for result in change_all().await {
        refused(
            result,
            Code::FailedPrecondition,
            &["rules[0].action", "feature level 8"],
        );
    }
    node.cluster.raise_level();
    for result in change_all().await {
        result.unwrap();
    }
}

#[tokio::test]
async fn an_update_keeps_what_another_one_changed_meanwhile() {
    let (s, access, space) = setup().await;
    s.node.cluster.raise_level();
    let created = access.create_user(s.node.ask(create(&space))).await;
    let user_id = response::<User>(created.unwrap().get_ref()).id;
    let disable = AccessEdit::UpdateIdentity {
        update: IdentityUpdate {
            id: user_id.parse().unwrap(),
            settings: IdentitySettings {
                login: "ann".into(),
                is_disabled: true,
                ..Default::default()
            },
            description: None,
            passwords: Some(Vec::new()),
        },
        expected: None,
    };
    s.node.cluster.set_before(Change {
        at: START,
        edit: Edit::Access(Box::new(disable)),
        operation: None,
    });
    let update = UpdateUserRequest {
        user_id: user_id.clone(),
        user: Some(UserSpec {
            description: "new".to_owned(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let updated = access.update_user(s.node.ask(update)).await;
    let updated: User = response(updated.unwrap().get_ref());
    assert!(updated.disabled && updated.passwords.is_empty());
    assert_eq!(updated.description, "new");
    let stored = access.get_user(s.node.ask(GetUserRequest { user_id }));
    assert_eq!(stored.await.unwrap().into_inner(), updated);
}

#[tokio::test]
async fn an_import_stores_no_operation_and_a_repeated_one_waits_for_all_nodes() {
    let (s, access, space) = setup().await;
    let cluster = &s.node.cluster;
    cluster.raise_level();
    let operations = cluster.newest().operations().len();
    let first = access.import_users(s.node.ask(import(&space))).await;
    assert_eq!(first.unwrap().get_ref().created, 2);
    assert_eq!(cluster.newest().operations().len(), operations);
    let applied = cluster.newest().applied();
    cluster.set_others_lag(true);
    let lagging = access.import_users(s.node.ask(import(&space))).await;
    refused(lagging, Code::Unavailable, &[]);
    cluster.set_others_lag(false);
    let again = access.import_users(s.node.ask(import(&space))).await;
    assert_eq!(again.unwrap().get_ref().unchanged, 2);
    assert_eq!(cluster.newest().applied(), applied);
}

#[test]
fn debug_output_has_no_secret() {
    let text = format!("{:?} {:?}", create("space"), jwt_issuer(b'k'));
    assert!(text.contains("ann"), "{text}");
    assert!(!text.contains("never") && !text.contains("kkk"), "{text}");
}
