//! Integrations and stream connections: settings, updates, permissions and status.

use futures_util::{FutureExt, future::join_all};
use mainstay_core::{
    ids::SpaceId,
    limits::SPACE_INTEGRATIONS,
    state::{
        catalog::{Change, Edit, Export, Role},
        integrations::{ForwardingReport, Health, IntegrationEdit, IntegrationRecord},
        replica::Command,
    },
    time::{ClusterTime, WallTime},
};
use serde_json::{Value as Json, json};
use tonic::Code;

use crate::{
    ClusterState,
    tests::{
        test_cluster::{FOLDER, START, refused},
        test_integrations::{BROKER, Caller, REGISTRY, URL},
    },
};

fn kafka() -> Json {
    json!({"kafka": {"bootstrapServers": ["kafka.invalid:9092"], "topic": "events"}})
}

fn postgres() -> Json {
    json!({"postgres": {"url": "postgres://me@db.invalid/iot", "table": "events"}})
}

#[tokio::test]
async fn an_integration_is_created_with_its_defaults_paused_and_deleted() {
    let admin = Caller::admin().await;
    let created = admin.try_create(json!({})).await.unwrap();
    let path = format!("integrations/{}", created["id"].as_str().unwrap());
    assert_eq!(admin.get(&path).await.unwrap(), created);
    assert_eq!(created["brokerId"], BROKER);
    assert_eq!(
        created["delivery"],
        json!({"batchSize": "1", "batchCutoff": "1s", "backlogBytes": "1073741824", "fullBacklog": "HOLD_PUBLISHERS"})
    );
    for (verb, is_paused) in [("pause", true), ("pause", true), ("resume", false)] {
        let after = admin
            .post(&format!("{path}:{verb}"), json!({}))
            .await
            .unwrap();
        assert_eq!(after["paused"] == true, is_paused);
        assert_eq!(admin.stored(&path).is_paused, is_paused);
    }
    admin.delete(&path).await.unwrap();
    refused(
        admin.get(&path).await,
        Code::NotFound,
        &["no integration has the ID"],
    );
}

#[tokio::test]
async fn nothing_is_created_before_the_upgrade_is_finalized() {
    let admin = Caller::at_first_level().await;
    let words = ["feature level 7", "mainstay cluster finalize"];
    refused(
        admin.try_create(json!({})).await,
        Code::FailedPrecondition,
        &words,
    );
    let set = admin.post("streamConnections:set", connection("db")).await;
    refused(set, Code::FailedPrecondition, &words);
}

#[tokio::test]
async fn invalid_settings_are_refused_by_their_field() {
    let admin = Caller::admin().await;
    let in_registry =
        |filter| json!({"brokerId": null, "registryId": REGISTRY, "mqttTopics": [filter]});
    for (fields, words) in [
        (
            json!({"registryId": REGISTRY}),
            "exactly one of registry_id, broker_id",
        ),
        (
            json!({"brokerId": null}),
            "exactly one of registry_id, broker_id",
        ),
        (json!({"mqttTopics": []}), "would forward nothing"),
        (json!({"mqttTopics": ["a", "a#"]}), "mqtt_topics[1]"),
        (json!({"mqttTopics": ["$share/g/a"]}), "mqtt_topics[0]"),
        (
            in_registry("+/+/events"),
            "begins with $devices/, $registries/ or $presence/",
        ),
        (json!({"target": {}}), "exactly one of webhook"),
        (
            json!({"target": {"webhook": {"url": "ftp://a.invalid"}}}),
            "target.webhook.url",
        ),
        (
            json!({"delivery": {"batchSize": 1001}}),
            "delivery.batch_size",
        ),
        (
            json!({"delivery": {"batchCutoff": "61s"}}),
            "delivery.batch_cutoff: expected 0s to 60s, found 61s",
        ),
        (
            json!({"delivery": {"batchCutoff": "-1s"}}),
            "delivery.batch_cutoff",
        ),
        (
            json!({"delivery": {"retryInterval": "0s"}}),
            "delivery.retry_interval: expected 0.1s to 3600s",
        ),
        (
            json!({"delivery": {"backlogBytes": (1 << 20) - 1}}),
            "expected 1048576 (1 MiB) to 1073741824",
        ),
        (
            json!({"delivery": {"backlogBytes": (1 << 30) + 1}}),
            "limits.spool_bytes",
        ),
    ] {
        refused(
            admin.try_create(fields).await,
            Code::InvalidArgument,
            &[words],
        );
    }
    assert!(admin.node.cluster.newest().integrations().is_empty());
    admin.create(in_registry("$devices/+/events")).await;
    admin
        .create(json!({"name": "events", "mqttTopics": [], "connectionEvents": true}))
        .await;
    let inbound = json!({"mqtt": {"url": "mqtt://old.invalid", "inboundTopics": ["a/#"]}});
    admin
        .create(json!({"mqttTopics": [], "target": inbound}))
        .await;
}

#[tokio::test]
async fn names_are_unique_and_lists_have_pages() {
    let admin = Caller::admin().await;
    let mut paths = Vec::new();
    for number in 0..SPACE_INTEGRATIONS {
        paths.push(admin.create(json!({"name": format!("i{number}")})).await);
    }
    refused(
        admin.try_create(json!({})).await,
        Code::FailedPrecondition,
        &["at most 32 integrations"],
    );
    let renamed = admin.patch(&paths[1], json!({"name": "i0"})).await;
    refused(
        renamed,
        Code::AlreadyExists,
        &["name: \"i0\" belongs to integration"],
    );
    let in_registry = json!({"brokerId": null, "registryId": REGISTRY, "name": "i0"});
    paths.push(admin.create(in_registry.clone()).await);
    refused(
        admin.try_create(in_registry).await,
        Code::AlreadyExists,
        &["name"],
    );

    let (mut listed, mut token) = (Vec::new(), String::new());
    loop {
        let query = format!("integrations?folderId={FOLDER}&pageSize=10&pageToken={token}");
        let page = admin.get(&query).await.unwrap();
        let ids = page["integrations"].as_array().unwrap().iter();
        listed.extend(ids.map(|one| format!("integrations/{}", one["id"].as_str().unwrap())));
        let Some(next) = page["nextPageToken"].as_str() else {
            break;
        };
        token = next.to_owned();
    }
    paths.sort();
    assert_eq!(listed, paths);
    let of_registry = admin
        .get(&format!("integrations?registryId={REGISTRY}"))
        .await
        .unwrap();
    assert_eq!(of_registry["integrations"].as_array().unwrap().len(), 1);
    assert_eq!(
        admin.get("integrations?folderId=other").await.unwrap(),
        json!({})
    );
    refused(
        admin
            .get(&format!(
                "integrations?folderId={FOLDER}&registryId={REGISTRY}"
            ))
            .await,
        Code::InvalidArgument,
        &["at most one"],
    );
    let all = admin.get("integrations").await.unwrap();
    assert_eq!(all["integrations"].as_array().unwrap().len(), paths.len());
    let stranger = admin.as_role(Role::Admin, Some("other"));
    assert_eq!(stranger.get("integrations").await.unwrap(), json!({}));
    refused(
        stranger
            .get(&format!("integrations?folderId={FOLDER}"))
            .await,
        Code::NotFound,
        &[],
    );
}

#[tokio::test]
async fn an_update_changes_what_its_mask_names_or_else_what_it_sets() {
    let admin = Caller::admin().await;
    let delivery = json!({"batchSize": 7, "retryAttempts": 3, "retryInterval": "2.500s"});
    let path = admin
        .create(json!({"description": "d", "delivery": delivery}))
        .await;
    let mut expected = admin.get(&path).await.unwrap();

    let set =
        json!({"delivery": {"retryInterval": "1s"}, "target": {"webhook": {"username": "u"}}});
    expected["delivery"]["retryInterval"] = json!("1s");
    expected["target"]["webhook"]["username"] = json!("u");
    assert_eq!(admin.patch(&path, set).await.unwrap(), expected);

    let mask = "description,delivery.batchSize,target.webhook.tls.caCertificate,target.kafka.topic";
    expected["delivery"]["batchSize"] = json!("1");
    expected.as_object_mut().unwrap().remove("description");
    let masked = json!({"updateMask": mask, "name": "ignored"});
    assert_eq!(admin.patch(&path, masked).await.unwrap(), expected);

    for (mask, words) in [
        ("paused", "at that level are name, description, mqtt_topics"),
        ("brokerId", "broker_id cannot be changed"),
        ("name.first", "not a field"),
        ("delivery.batchCutoff.seconds", "not a field"),
        (
            "target.kafka.nothing",
            "the fields at that level are bootstrap_servers",
        ),
        ("name", "name: required"),
        ("mqttTopics", "would forward nothing"),
        ("target", "target.kind"),
    ] {
        let updated = admin.patch(&path, json!({"updateMask": mask})).await;
        refused(updated, Code::InvalidArgument, &[words]);
    }
    let conditional = admin.with_header("if-match", "\"0\"");
    refused(
        conditional.patch(&path, json!({})).await,
        Code::InvalidArgument,
        &["if-match"],
    );
    assert_eq!(admin.get(&path).await.unwrap(), expected);
}

#[tokio::test]
async fn another_kind_of_target_gets_its_own_defaults() {
    let admin = Caller::admin().await;
    let path = admin
        .create(json!({"delivery": {"batchCutoff": "5s"}}))
        .await;
    let updated = admin
        .patch(&path, json!({"target": postgres()}))
        .await
        .unwrap();
    assert_eq!(updated["target"], postgres());
    assert_eq!(updated["delivery"]["batchSize"], "1000");
    assert_eq!(updated["delivery"]["batchCutoff"], "5s");
}

#[tokio::test]
async fn an_update_keeps_a_concurrent_one() {
    let admin = Caller::admin().await;
    let path = admin.create(json!({})).await;
    let stored = admin.stored(&path);
    let mut settings = stored.settings.clone();
    settings.description = "theirs".into();
    let edit = IntegrationEdit::Update {
        id: stored.id,
        expected: stored.version,
        settings,
    };
    let edit = Edit::Integration(Box::new(edit));
    admin.node.cluster.set_before(Change {
        at: START,
        edit,
        operation: None,
    });
    let updated = admin.patch(&path, json!({"name": "mine"})).await.unwrap();
    assert_eq!(
        (&updated["name"], &updated["description"]),
        (&json!("mine"), &json!("theirs"))
    );
}

#[tokio::test]
async fn a_repeated_request_is_applied_once_and_another_with_its_key_is_refused() {
    let admin = Caller::admin().await;
    let keyed = |key| admin.with_header("idempotency-key", key);
    let target = |token| json!({"target": {"webhook": {"url": URL, "bearerToken": token}}});
    let path = keyed("a").create(target("one")).await;
    assert_eq!(keyed("a").create(target("one")).await, path);
    refused(
        keyed("a").try_create(target("two")).await,
        Code::InvalidArgument,
        &["target differs"],
    );

    let updated = keyed("b").patch(&path, target("two")).await.unwrap();
    assert_eq!(
        keyed("b").patch(&path, target("two")).await.unwrap(),
        updated
    );
    let other = keyed("b")
        .patch(&path, json!({"delivery": {"batchSize": 2}}))
        .await;
    refused(other, Code::InvalidArgument, &["delivery differs"]);
    assert_eq!(keyed("a").create(target("one")).await, path);

    let second = admin.create(json!({"name": "second"})).await;
    keyed("c").delete(&path).await.unwrap();
    keyed("c").delete(&path).await.unwrap();
    refused(
        keyed("c").delete(&second).await,
        Code::InvalidArgument,
        &["integration_id differs"],
    );
    assert_eq!(admin.node.cluster.newest().integrations().len(), 1);
}

#[tokio::test]
async fn a_target_is_trusted_only_if_an_admin_of_all_folders_set_it_last() {
    let admin = Caller::admin().await;
    let at = |url| json!({"target": {"webhook": {"url": url}}});
    let path = admin.create(at("http://127.0.0.1/")).await;
    for other in [
        admin.as_role(Role::Admin, Some(FOLDER)),
        admin.as_role(Role::Editor, None),
    ] {
        other
            .patch(&path, json!({"description": "d"}))
            .await
            .unwrap();
        assert!(admin.stored(&path).settings.is_trusted);
        let moved = other.patch(&path, at("http://127.0.0.1/other")).await;
        refused(
            moved,
            Code::InvalidArgument,
            &["target.webhook.url", "127.0.0.1"],
        );
        other.patch(&path, at(URL)).await.unwrap();
        assert!(!admin.stored(&path).settings.is_trusted);
        admin
            .patch(
                &path,
                json!({"description": "e", "target": {"webhook": {"bearerToken": "new"}}}),
            )
            .await
            .unwrap();
        assert!(!admin.stored(&path).settings.is_trusted);
        let mut back = at("http://127.0.0.1/");
        back["updateMask"] = json!("target");
        admin.patch(&path, back).await.unwrap();
    }
    let link_local = admin.patch(&path, at("http://169.254.0.1/")).await;
    refused(link_local, Code::InvalidArgument, &["target.webhook.url"]);
}

#[tokio::test]
async fn only_an_admin_of_all_folders_names_a_kafka_cluster() {
    let admin = Caller::admin().await;
    let tenant = admin.as_role(Role::Admin, Some(FOLDER));
    let webhook = tenant.create(json!({})).await;
    let path = admin
        .create(json!({"name": "kafka", "target": kafka()}))
        .await;
    for result in [
        tenant
            .try_create(json!({"name": "own", "target": kafka()}))
            .await,
        tenant.patch(&webhook, json!({"target": kafka()})).await,
        tenant
            .patch(&path, json!({"target": {"kafka": {"topic": "other"}}}))
            .await,
        tenant.patch(&path, json!({"target": postgres()})).await,
        tenant.post("streamConnections:set", connection("db")).await,
        tenant
            .post(
                "streamConnections:delete",
                json!({"folderId": FOLDER, "database": "db"}),
            )
            .await,
    ] {
        refused(
            result,
            Code::PermissionDenied,
            &["the role admin on all folders"],
        );
    }
    let updated = tenant
        .patch(&path, json!({"mqttTopics": ["a"]}))
        .await
        .unwrap();
    assert_eq!(updated["mqttTopics"], json!(["a"]));
}

fn connection(database: &str) -> Json {
    let kafka =
        json!({"bootstrapServers": ["kafka.invalid:9092"], "username": "u", "password": "hidden"});
    json!({"folderId": FOLDER, "database": database, "kafka": kafka})
}

#[tokio::test]
async fn an_export_runs_as_an_integration_whose_target_is_the_connection_of_its_database() {
    let admin = Caller::admin().await;
    let export = Export {
        id: "areeeeeeeeeeeeeeeeee".parse().unwrap(),
        name: "export".into(),
        filter: "".into(),
        database: "db".into(),
        stream: "telemetry".into(),
        service_account: "".into(),
        created_at: START,
    };
    let (registry, path) = (
        REGISTRY.parse().unwrap(),
        format!("integrations/{}", export.id),
    );
    admin.node.cluster.run(Edit::AddExport { registry, export });
    assert_eq!(admin.get(&path).await.unwrap()["target"], json!({}));

    let mut with_topic = connection("db");
    with_topic["kafka"]["topic"] = json!("t");
    refused(
        admin.post("streamConnections:set", with_topic).await,
        Code::InvalidArgument,
        &["kafka.topic"],
    );
    let keyed = admin.with_header("idempotency-key", "a");
    let set = keyed
        .post("streamConnections:set", connection("db"))
        .await
        .unwrap();
    assert_eq!(set["kafka"]["password"], "***");
    for caller in [&keyed, &admin] {
        assert_eq!(
            caller
                .post("streamConnections:set", connection("db"))
                .await
                .unwrap(),
            set
        );
    }
    let other = keyed
        .post("streamConnections:set", connection("other"))
        .await;
    refused(other, Code::InvalidArgument, &["database differs"]);
    let listed = admin
        .get(&format!("streamConnections?folderId={FOLDER}"))
        .await
        .unwrap();
    assert_eq!(listed["connections"], json!([set]));
    assert_eq!(
        admin.get("streamConnections?folderId=other").await.unwrap(),
        json!({})
    );

    let running = admin.get(&path).await.unwrap();
    assert_eq!(
        (&running["export"], &running["target"]["kafka"]["topic"]),
        (&json!(true), &json!("telemetry"))
    );
    assert_eq!(admin.stored(&path).space, SpaceId::Registry(registry));
    refused(
        admin.patch(&path, json!({"name": "n"})).await,
        Code::FailedPrecondition,
        &["stream connection"],
    );
    refused(
        admin.delete(&path).await,
        Code::FailedPrecondition,
        &["delete the export"],
    );
    admin
        .post(&format!("{path}:pause"), json!({}))
        .await
        .unwrap();

    let delete = || {
        admin.post(
            "streamConnections:delete",
            json!({"folderId": FOLDER, "database": "db"}),
        )
    };
    delete().await.unwrap();
    assert_eq!(admin.get(&path).await.unwrap()["target"], json!({}));
    refused(
        delete().await,
        Code::NotFound,
        &["no stream connection for \"db\""],
    );
}

#[tokio::test]
async fn the_status_has_the_age_of_the_first_pending_message_and_the_last_error() {
    const SECOND: i64 = 1_000_000_000;
    let admin = Caller::admin().await;
    let path = admin
        .create(json!({"delivery": {"backlogBytes": 1 << 20}}))
        .await;
    let (cluster, stored, status) = (
        &admin.node.cluster,
        admin.stored(&path),
        format!("{path}/status"),
    );
    let idle = json!({
        "integrationId": stored.id.as_str(), "state": "RUNNING", "node": "n0", "backlogLimitBytes": "1048576",
    });
    assert_eq!(admin.get(&status).await.unwrap(), idle);

    for age in [30, 20, 10] {
        let record = IntegrationRecord {
            at: WallTime(START.0 - age * SECOND),
            ..Default::default()
        };
        let (partition, block) = (stored.spool.partition(), record.to_block(ClusterTime(0)));
        cluster.command(Command::Append { partition, block });
    }
    let owner = cluster
        .newest()
        .integrations()
        .status(stored.spool)
        .unwrap()
        .owner;
    cluster.command(Command::Forwarded(Box::new(ForwardingReport {
        spool: stored.spool,
        owner: owner.unwrap(),
        done: std::iter::once(0..1).collect(),
        dead_letters: None,
        health: Some(Health {
            is_failing: true,
            last_error: Some((START, "HTTP 503".into())),
        }),
    })));
    let found = admin.get(&status).await.unwrap();
    let fields = [
        "state",
        "lastError",
        "backlogMessages",
        "backlogAge",
        "delivered",
    ];
    assert_eq!(
        fields.map(|field| &found[field]),
        ["RETRYING", "HTTP 503", "2", "20s", "1"]
    );
    admin
        .post(&format!("{path}:pause"), json!({}))
        .await
        .unwrap();
    assert_eq!(admin.get(&status).await.unwrap()["state"], "PAUSED");
}

#[tokio::test]
async fn a_test_reports_the_response_and_few_run_at_a_time() {
    let admin = Caller::admin().await;
    let mut paths = Vec::new();
    for name in ["works", "fails", "hangs"] {
        paths.push(admin.create(json!({"name": name})).await + ":test");
    }
    let test = |at: usize| admin.post(&paths[at], json!({}));
    assert_eq!(test(0).await.unwrap()["delivered"], true);
    let failed = test(1).await.unwrap();
    assert_eq!(
        (&failed["delivered"], &failed["response"]),
        (&Json::Null, &json!("HTTP 500"))
    );

    let mut hanging = Box::pin(join_all((0..16).map(|_| test(2))));
    assert!(hanging.as_mut().now_or_never().is_none());
    refused(test(0).await, Code::ResourceExhausted, &["16 tests"]);
    // They go on without their callers, so that each gets its audit line.
    drop(hanging);
    refused(test(0).await, Code::ResourceExhausted, &["16 tests"]);
}

#[tokio::test]
async fn a_filter_that_matches_no_topic_of_a_registry_is_refused() {
    let admin = Caller::admin().await;
    for filter in ["$devices/device-1/events", "$devices/+/event", "$devices/+"] {
        let created = admin
            .try_create(json!({"brokerId": "", "registryId": REGISTRY, "mqttTopics": [filter]}))
            .await;
        refused(
            created,
            Code::InvalidArgument,
            &["mqtt_topics[0]", "matches no topic"],
        );
    }
}
