//! The largest message that a broker accepts passes links, the log, the queue on disk, a backup and a restart.
//!
//! Short: the default limit; long (`MAINSTAY_LONG=1`): the highest one too.

use std::{process::Command, time::Duration};

use cluster_tests::harness::{
    Client5, Connecting, Message5, ServedCluster, Temporary, long, mainstay, metric, run_test,
    until, with_long_timeouts,
};
use mainstay_core::{
    limits::PROPERTY_BYTES,
    protocol::codec::{PropertyId, QoS, ReasonCode, Value, encode_properties},
};

const MIB: usize = 1024 * 1024;
const SOON: Duration = Duration::from_secs(60);
const MESSAGES: u8 = 3;

fn message(payload: usize, fill: u8) -> Message5 {
    // The identifier and the length take three bytes.
    let data = vec![fill; PROPERTY_BYTES - 3];
    let properties = encode_properties([(PropertyId::CorrelationData, Value::Binary(&data))]);
    Message5 {
        properties: properties.expect("they fit"),
        payload: vec![fill; payload],
    }
}

async fn connect(cluster: &ServedCluster, node: usize, client_id: &str) -> Client5 {
    let client = Client5::connect(&cluster.mqtt(node), &cluster.broker(), client_id).await;
    client.expect("it is accepted")
}

/// Compares without printing megabytes.
async fn expect(client: &mut Client5, payload: usize, fill: u8) {
    assert!(client.message().await == message(payload, fill), "{fill}");
}

async fn passes_everywhere(payload: usize, settings: &str) {
    let limits = format!("[limits]\nqueue_memory_bytes = {MIB}\n{settings}");
    let mut cluster = ServedCluster::start("large", 3, &with_long_timeouts(&limits)).await;
    for client_id in ["offline", "restored"] {
        let mut offline = connect(&cluster, 2, client_id).await;
        offline.subscribe("queued").await;
        offline.disconnect().await;
    }
    // A clean session, which gets its messages over a link.
    let live = Connecting::new(&cluster.mqtt(1), &cluster.broker(), "live");
    let live = live.open_within(SOON).await;
    live.subscribe_all(&["queued"]).await;

    let mut publisher = connect(&cluster, 0, "publisher").await;
    let too_large = message(payload + 1, 0);
    let code = publisher.publish("queued", &too_large, false).await;
    assert_eq!(ReasonCode(code), ReasonCode::QUOTA_EXCEEDED);
    for fill in 0..MESSAGES {
        let message = message(payload, fill);
        assert_eq!(publisher.publish("queued", &message, false).await, 0);
        let received = live.next_within(SOON).await.expect("it arrives");
        assert!(received.payload == message.payload, "{fill}");
    }
    let retained = message(payload, 9);
    assert_eq!(publisher.publish("retained", &retained, true).await, 0);
    until("queued messages are on disk", SOON, || async {
        let name = "mainstay_queued_messages_put_away_total";
        (metric(&cluster.admin(2), name).await? >= 2.0).then_some(())
    })
    .await;
    let mut offline = connect(&cluster, 2, "offline").await;
    for fill in 0..MESSAGES {
        expect(&mut offline, payload, fill).await;
    }

    let directory = Temporary::new("large-backup");
    let (file, data) = (directory.path().join("backup"), cluster.data(0));
    let backup = |verb| {
        let mut command = Command::new(mainstay());
        command.args(["backup", verb]).arg(&file);
        let output = command.arg("--data").arg(&data).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
    };
    backup("create");
    for node in 0..3 {
        cluster.kill_node(node).await;
        cluster.wipe_node(node);
    }
    backup("restore");
    // The other nodes get the state as a snapshot.
    (0..3).for_each(|node| cluster.start_node(node));
    until("only the new nodes are left", SOON, || async {
        let members = cluster.status(1).await?.members;
        (members.len() == 3 && members.iter().all(|member| member.state == "up")).then_some(())
    })
    .await;
    // A SUBACK waits for the backup's incarnations until they are declared down, which the list of members does not show.
    until("a SUBACK no longer waits", SOON, || async {
        let probe = async {
            let client = Connecting::new(&cluster.mqtt(1), &cluster.broker(), "probe")
                .open()
                .await
                .ok()?;
            client.subscribe(&[("probe", QoS::AtMostOnce)]).await.ok()
        };
        tokio::time::timeout(Duration::from_secs(2), probe)
            .await
            .ok()?
    })
    .await;
    let mut restored = connect(&cluster, 1, "restored").await;
    for fill in 0..MESSAGES {
        expect(&mut restored, payload, fill).await;
    }
    restored.subscribe("retained").await;
    expect(&mut restored, payload, 9).await;
    restored.disconnect().await;

    // This one is in the log only.
    let mut publisher = connect(&cluster, 1, "publisher").await;
    let logged = message(payload, 7);
    assert_eq!(publisher.publish("logged", &logged, true).await, 0);
    cluster.kill_node(1).await;
    cluster.start_node(1);
    let mut reader = connect(&cluster, 1, "reader").await;
    reader.subscribe("logged").await;
    expect(&mut reader, payload, 7).await;
}

#[test]
fn the_largest_message_passes_links_log_queues_and_backups() {
    run_test(Duration::from_secs(180), passes_everywhere(MIB, ""));
    if long() {
        let highest = "max_payload_bytes = 16777216\nsession_queue_bytes = 4294967296\nspace_queue_bytes = 4294967296";
        run_test(
            Duration::from_secs(400),
            passes_everywhere(16 * MIB, highest),
        );
    }
}
