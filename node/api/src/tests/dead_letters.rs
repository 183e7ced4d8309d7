//! Dead letters: pages, replays, purges and skipped messages.

use mainstay_core::{
    state::{
        catalog::{Change, Edit},
        integrations::{Failure, IntegrationEdit, IntegrationRecord},
        replica::{Command, FeatureLevel},
        spools::{Block, SpoolId},
    },
    time::ClusterTime,
};
use serde_json::{Value as Json, json};
use tonic::Code;

use crate::{
    ClusterState,
    tests::{
        test_cluster::{START, refused},
        test_integrations::Caller,
    },
};

/// An integration whose dead letters have the topics `t/1`, `t/2` and so on. Returns its path.
async fn with_dead_letters(admin: &Caller, delivery: Json, count: u64, bytes: usize) -> String {
    let mut fields = json!({});
    fields["delivery"] = delivery;
    let path = admin.create(fields).await;
    append(
        admin,
        admin.stored(&path).spool.dead_letters(),
        count,
        bytes,
    );
    path
}

fn append(admin: &Caller, spool: SpoolId, count: u64, bytes: usize) {
    let payload = vec![b'x'; bytes];
    for number in 1..=count {
        let topic = format!("t/{number}");
        let record = IntegrationRecord {
            at: START,
            client_id: "c",
            topic: &topic,
            body: payload.as_slice().into(),
            failure: Some(Failure {
                offset: 100 + number,
                at: START,
                error: "HTTP 400",
            }),
            ..Default::default()
        };
        let (partition, block) = (spool.partition(), record.to_block(ClusterTime(0)));
        admin
            .node
            .cluster
            .command(Command::Append { partition, block });
    }
}

/// The topics and IDs of a spool's pending records.
fn pending(
    admin: &Caller,
    path: &str,
    spool: fn(SpoolId) -> SpoolId,
) -> (Vec<String>, Vec<String>) {
    let (stored, state) = (admin.stored(path), admin.node.cluster.newest());
    let partition = state
        .spools()
        .partition(spool(stored.spool).partition())
        .unwrap();
    let records = partition.read_pending(0, usize::MAX, usize::MAX).unwrap();
    let read = records.iter().map(|(offset, bytes)| {
        let record = IntegrationRecord::decode(bytes).unwrap();
        (
            record.topic.to_owned(),
            record.id(&stored, *offset).to_string(),
        )
    });
    read.unzip()
}

#[tokio::test]
async fn pages_end_at_their_size_or_their_bytes_and_payloads_are_cut() {
    let admin = Caller::admin().await;
    let path = with_dead_letters(&admin, json!({}), 70, 100_000).await;
    let page = |size: u32, token: &Json| {
        format!(
            "{path}/deadLetters?pageSize={size}&pageToken={}",
            token.as_str().unwrap_or_default()
        )
    };
    let first = admin.get(&page(2, &Json::Null)).await.unwrap();
    let second = admin
        .get(&page(1_000, &first["nextPageToken"]))
        .await
        .unwrap();
    let third = admin
        .get(&page(1_000, &second["nextPageToken"]))
        .await
        .unwrap();
    assert!(third["nextPageToken"].is_null());
    let pages = [&first, &second, &third].map(|page| page["deadLetters"].as_array().unwrap());
    assert_eq!(pages.map(Vec::len), [2, 55, 13]);
    for (number, letter) in (1..).zip(pages.into_iter().flatten()) {
        let fields = ["number", "mqttTopic", "clientId", "error", "payloadBytes"]
            .map(|field| &letter[field]);
        assert_eq!(
            fields,
            [
                &*number.to_string(),
                &*format!("t/{number}"),
                "c",
                "HTTP 400",
                "100000"
            ]
        );
        assert_eq!(
            letter["payload"].as_str().unwrap().len(),
            65_536_usize.div_ceil(3) * 4
        );
    }
    refused(
        admin.get(&page(1, &json!("AAAAAAAA"))).await,
        Code::InvalidArgument,
        &["page_token"],
    );
}

#[tokio::test]
async fn chosen_dead_letters_are_replayed_with_their_ids_or_purged() {
    let admin = Caller::admin().await;
    let path = with_dead_letters(&admin, json!({}), 6, 1).await;
    let (replay, purge) = (
        format!("{path}/deadLetters:replay"),
        format!("{path}/deadLetters:purge"),
    );
    let listed = admin.get(&format!("{path}/deadLetters")).await.unwrap();
    let keyed = admin.with_header("idempotency-key", "a");
    for _ in 0..2 {
        assert_eq!(
            keyed
                .post(&replay, json!({"numbers": [5, 1, 2, 5]}))
                .await
                .unwrap()["count"],
            "3"
        );
    }
    let (topics, ids) = pending(&admin, &path, SpoolId::backlog);
    assert_eq!(topics, ["t/1", "t/2", "t/5"]);
    assert_eq!(
        ids,
        [0, 1, 4].map(|at| listed["deadLetters"][at]["eventId"].as_str().unwrap())
    );

    for verb in [&replay, &purge] {
        for number in [1, 7, i64::MAX] {
            let result = admin.post(verb, json!({"numbers": [3, number]})).await;
            refused(
                result,
                Code::NotFound,
                &[&format!("no dead letter has the number {number}")],
            );
        }
        refused(
            admin.post(verb, json!({"numbers": [0]})).await,
            Code::InvalidArgument,
            &["numbers[0]"],
        );
        let conditional = admin.with_header("if-match", "\"0\"");
        refused(
            conditional.post(verb, json!({})).await,
            Code::InvalidArgument,
            &["if-match"],
        );
    }
    assert_eq!(
        admin.post(&purge, json!({"numbers": [4]})).await.unwrap()["count"],
        "1"
    );
    assert_eq!(
        pending(&admin, &path, SpoolId::dead_letters).0,
        ["t/3", "t/6"]
    );
    assert_eq!(admin.post(&purge, json!({})).await.unwrap()["count"], "2");
    assert_eq!(admin.post(&replay, json!({})).await.unwrap(), json!({}));
    assert_eq!(pending(&admin, &path, SpoolId::backlog).0, topics);
}

#[tokio::test]
async fn a_large_replay_takes_several_entries_and_skips_what_is_purged_meanwhile() {
    let admin = Caller::admin().await;
    let path = with_dead_letters(&admin, json!({}), 50, 100_000).await;
    let cluster = &admin.node.cluster;
    let purge = IntegrationEdit::PurgeDeadLetters {
        id: admin.stored(&path).id,
        offsets: std::iter::once(0..2).collect(),
    };
    cluster.set_before(Change {
        at: START,
        edit: Edit::Integration(Box::new(purge)),
        operation: None,
    });
    let before = cluster.newest().applied().0;
    let replayed = admin
        .post(&format!("{path}/deadLetters:replay"), json!({}))
        .await;
    assert_eq!(replayed.unwrap()["count"], "48");
    // The purge, a stale batch, five batches of up to 11 and the operation.
    assert_eq!(cluster.newest().applied().0 - before, 8);
    let expected: Vec<_> = (3..=50).map(|number| format!("t/{number}")).collect();
    assert_eq!(pending(&admin, &path, SpoolId::backlog).0, expected);
}

#[tokio::test]
async fn a_replay_stops_before_the_backlog_drops_a_message() {
    let admin = Caller::admin().await;
    let path = with_dead_letters(&admin, json!({"backlogBytes": 1 << 20}), 8, 100_000).await;
    append(&admin, admin.stored(&path).spool, 7, 100_000);
    let replayed = admin
        .post(&format!("{path}/deadLetters:replay"), json!({}))
        .await;
    refused(
        replayed,
        Code::FailedPrecondition,
        &[
            "backlog is full",
            "3 dead letters were replayed and 5 remain",
        ],
    );
    let status = admin.get(&format!("{path}/status")).await.unwrap();
    assert_eq!(
        (&status["backlogMessages"], &status["deadLetters"]),
        (&json!("10"), &json!("5"))
    );
    assert!(status["dropped"].is_null());
}

#[tokio::test]
async fn apply_refuses_a_replay_into_a_backlog_that_has_filled_meanwhile() {
    let admin = Caller::admin().await;
    let path = with_dead_letters(&admin, json!({"backlogBytes": 1 << 20}), 1, 100_000).await;
    let (stored, state) = (admin.stored(&path), admin.node.cluster.newest());
    let letters = state
        .spools()
        .partition(stored.spool.dead_letters().partition());
    let (_, data) = letters.unwrap().read_pending(0, 1, 1).unwrap().remove(0);
    append(&admin, stored.spool, 10, 100_000);
    let replay = IntegrationEdit::ReplayDeadLetters {
        id: stored.id,
        offsets: std::iter::once(0..1).collect(),
        records: Block {
            data,
            records: 1,
            time: ClusterTime(0),
        },
    };
    admin.node.cluster.run(Edit::Integration(Box::new(replay)));
    let status = admin.get(&format!("{path}/status")).await.unwrap();
    assert_eq!(
        [&status["backlogMessages"], &status["deadLetters"]],
        ["10", "1"]
    );
    assert!(status["dropped"].is_null());
}

#[tokio::test]
async fn a_skip_moves_only_the_named_messages_and_keeps_their_ids() {
    let admin = Caller::admin().await;
    let path = admin.create(json!({})).await;
    append(&admin, admin.stored(&path).spool, 3, 10);
    let (_, ids) = pending(&admin, &path, SpoolId::backlog);
    let (list, skip) = (
        format!("{path}/blockingMessages"),
        format!("{path}/blockingMessages:skip"),
    );
    let listed = admin.get(&list).await.unwrap();
    assert_eq!(listed["messages"].as_array().unwrap().len(), 1);
    assert_eq!(listed["messages"][0]["number"], "1");

    refused(
        admin.post(&skip, json!({})).await,
        Code::InvalidArgument,
        &["numbers: required"],
    );
    refused(
        admin.post(&skip, json!({"numbers": [1, 4]})).await,
        Code::NotFound,
        &["no message in the backlog has the number 4"],
    );
    let skipped = admin.post(&skip, json!({"numbers": [3, 1]})).await;
    assert_eq!(skipped.unwrap()["count"], "2");
    assert_eq!(pending(&admin, &path, SpoolId::backlog).0, ["t/2"]);
    assert_eq!(
        pending(&admin, &path, SpoolId::dead_letters).1,
        [&*ids[0], &*ids[2]]
    );
}

#[tokio::test]
async fn a_skip_and_new_settings_of_targets_wait_for_feature_level_8() {
    let admin = Caller::at_first_level().await;
    for level in (2..=FeatureLevel::MQTT5.0).map(FeatureLevel) {
        admin.node.cluster.command(Command::RaiseLevel { level });
    }
    let path = admin.create(json!({})).await;
    append(&admin, admin.stored(&path).spool, 1, 10);
    let skip = format!("{path}/blockingMessages:skip");
    let skipped = admin.post(&skip, json!({"numbers": [1]})).await;
    refused(skipped, Code::FailedPrecondition, &["feature level 8"]);

    let target = json!({"mqtt": {"url": "mqtt://remote.invalid", "maxMessagesPerSecond": 1}});
    refused(
        admin
            .try_create(json!({"name": "bridge", "target": target}))
            .await,
        Code::FailedPrecondition,
        &["target.mqtt.max_messages_per_second needs feature level 8"],
    );
}
