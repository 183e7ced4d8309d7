//! A file lists an object again, and the leader continues its deferred deletion between the plan and the first change.

use std::sync::Arc;

use mainstay_core::{
    ids::{Actor, ClientId, ConnId, Epoch, Principal, SessionKey, ShardId, SpaceId},
    protocol::{codec::QoS, topic::TopicFilter},
    state::{
        catalog::{Credential, TopicForm},
        config_file::{FileCommand, ObjectKey},
        groups::{GroupName, GroupSubscription},
        replica::{Claim, Command, GroupJoin, Outcome, SessionRequest},
        spools::{SpoolId, SpoolRecord},
    },
    time::ClusterTime,
};
use mainstay_proto::mainstay::v1::{ApplyRequest, fleet_service_server::FleetService};

use crate::{
    cluster_state::ClusterState,
    services::fleet::Fleet,
    tests::test_cluster::{START, TestNode},
};

const BROKER: &str = "areb0000000000000000";
const ROLE: &str = "[[broker.role]]\nname = \"reader\"\nrules = [\"allow read #\"]\n";
const USER: &str = "[[broker.user]]\nname = \"billing\"\npassword = \"p\"\nroles = [\"reader\"]\n";

async fn apply(node: &TestNode, tables: &str) {
    let content = format!("[[broker]]\nid = \"{BROKER}\"\nname = \"b\"\nprune = true\n{tables}");
    let context = node.context.clone();
    let request = node.ask(ApplyRequest {
        content,
        ..Default::default()
    });
    Fleet { context }.apply(request).await.unwrap();
}

fn space() -> SpaceId {
    SpaceId::Broker(BROKER.parse().unwrap())
}

fn user() -> ObjectKey {
    ObjectKey::User(space(), "billing".into())
}

fn role() -> ObjectKey {
    ObjectKey::Role(space(), "reader".into())
}

fn resolve(object: ObjectKey) -> Command {
    Command::File(Box::new(FileCommand::Resolve { at: START, object }))
}

/// Gives the user a group with one message. Returns the command that acknowledges it.
fn add_backlog(node: &TestNode) -> Command {
    let state = node.cluster.newest();
    let login = user().resource(state.catalog()).unwrap().clone();
    let principal = Principal {
        space: space(),
        actor: Actor::User(login.id),
    };
    let conn = ConnId {
        shard: ShardId(0),
        slot: 0,
        generation: 0,
    };
    let claimed = node.cluster.command(Command::Claim(Claim {
        key: SessionKey {
            principal,
            client_id: ClientId("c".into()),
        },
        conn,
        credential: Credential::Password(login.passwords[0].id),
        will: None,
        session: SessionRequest::Clean,
    }));
    let Outcome::Done(epoch) = claimed else {
        panic!("{claimed:?}")
    };
    let filter = TopicFilter::new("t").unwrap();
    let name = GroupName {
        asked: TopicFilter::new("$share/g/t").unwrap(),
        canonical: vec![filter.clone()],
        filter,
        form: TopicForm::Canonical,
        aliased: Vec::new(),
    };
    node.cluster.command(Command::JoinGroup(Box::new(GroupJoin {
        epoch: Epoch(epoch),
        conn,
        subscription: GroupSubscription {
            name: Arc::new(name),
            qos: QoS::AtLeastOnce,
            options: Default::default(),
        },
        number: 1,
        window: 8,
    })));
    let spool = node.cluster.newest().groups().iter().next().unwrap().0;
    append(node, spool)
}

/// Adds the first message to a spool. Returns the command that acknowledges it.
fn append(node: &TestNode, spool: SpoolId) -> Command {
    let record = SpoolRecord {
        time: ClusterTime(0),
        wall: Default::default(),
        key: 1,
        qos: QoS::AtLeastOnce,
        is_retained: false,
        topic: ["", "t"],
        body: Default::default(),
    };
    let (partition, block) = (spool.partition(), record.to_block());
    node.cluster.command(Command::Append { partition, block });
    let done = Vec::from_iter(std::iter::once(0..1));
    Command::Progress { partition, done }
}

/// Prunes the user and its role. The deletion of `objects` is completed right before the next change.
async fn node_with_deferred_deletions(objects: &[ObjectKey]) -> TestNode {
    let node = TestNode::new();
    node.cluster.raise_level();
    apply(&node, &[ROLE, USER].concat()).await;
    let acknowledge = add_backlog(&node);
    apply(&node, "").await;
    assert_eq!(node.cluster.newest().managed().deferred.len(), 2);
    let commands = [acknowledge]
        .into_iter()
        .chain(objects.iter().cloned().map(resolve));
    node.cluster.set_before_command(commands.collect());
    node
}

#[tokio::test]
async fn a_user_that_is_being_deleted_is_created_again() {
    let node = node_with_deferred_deletions(&[user()]).await;
    let id = || Some(user().resource(node.cluster.newest().catalog())?.id);
    let former = id();
    apply(&node, &[ROLE, USER].concat()).await;
    assert!(id().is_some() && id() != former);
}

#[tokio::test]
async fn a_role_that_was_deleted_is_created_again() {
    let node = node_with_deferred_deletions(&[user(), role()]).await;
    apply(&node, ROLE).await;
    assert!(node.cluster.newest().object_values(&role()).is_some());
}

#[tokio::test]
async fn an_integration_that_was_closed_gets_its_topics_again() {
    let node = TestNode::new();
    node.cluster.raise_level();
    let table = "[[broker.integration]]\nname = \"hook\"\nmqtt_topics = [\"t\"]\n\
        target.webhook.url = \"http://hooks.invalid/in\"\n";
    let hook = || {
        let state = node.cluster.newest();
        let found = state.integrations().named(&space(), "hook").unwrap();
        (found.id, found.spool, found.settings.filters.len())
    };
    apply(&node, table).await;
    let (id, spool, _) = hook();
    // The dead letter keeps it from being deleted once it has caught up.
    append(&node, spool.dead_letters());
    let acknowledge = append(&node, spool);
    apply(&node, "").await;
    assert_eq!(hook(), (id, spool, 1));
    let close = resolve(ObjectKey::Integration(space(), "hook".into()));
    node.cluster.set_before_command(vec![acknowledge, close]);
    apply(&node, table).await;
    assert_eq!(hook(), (id, spool, 1));
}
