//! The states on which `cost_test.rs` measures commands.
//!
//! A state has a chosen number of *units* in the tenant that the commands concern, and of other tenants with one unit each. A unit
//! has an item in each table of the state, so a new table needs one in [`Cluster::add_unit`]. The commands act on the unit `own`.
//! Issuers, integrations and streams grow only with the tenants, since a space has at most 32 of each.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;

use super::{testing::*, *};
use crate::{
    ids::{
        Actor, ClientId, Epoch, Incarnation, Index, LogPosition, NodeId, Principal, ResourceId,
        SessionKey, SpaceId,
    },
    protocol::{
        body::{Body, Expiry, Metadata},
        codec::{PacketId, QoS},
        topic::{TopicFilter, TopicName},
    },
    state::{
        catalog::*,
        config_file::{FileCommand, FileCopy, ObjectChange, ObjectKey, OmittedKeys, Start},
        data_groups::{
            DataGroupEdit, DataGroupId, GroupMembers, ReplicaEdit, ReplicaId, StoreReport,
        },
        integrations::IntegrationEdit,
        persistent_sessions::SessionLimits,
        spools::{PartitionId, SpoolId, SpoolLimits},
        streams::{PositionKey, PositionUpdate, StreamEdit, StreamRange, StreamSettings},
    },
    time::{ClusterTime, WallTime},
};

pub(super) const SESSION_LIMITS: SessionLimits = SessionLimits {
    expiry_secs: 100_000,
    messages: 1_000,
    bytes: 1 << 20,
    space_sessions: 100_000,
    space_bytes: 1 << 30,
};

/// The group of each unit has more than `spool_bytes`, and so holds its publishers.
pub(super) const SPOOL_LIMITS: SpoolLimits = SpoolLimits {
    spool_bytes: 4_096,
    space_bytes: 1 << 30,
    cluster_bytes: 1 << 31,
};

pub(super) const AT: WallTime = WallTime(5);
pub(super) const NODE: NodeId = NodeId(1);
pub(super) const OTHER_NODE: NodeId = NodeId(2);
pub(super) const DATA_GROUP: DataGroupId = DataGroupId(1);

#[derive(Clone, Debug)]
pub(super) struct Cluster {
    pub(super) state: Replica,
    /// The state of [`DATA_GROUP`].
    pub(super) store: Replica,
    /// Has the connections, groups and integrations of all units.
    pub(super) node: Incarnation,
    pub(super) other_node: Incarnation,
    /// The units of the own tenant. Commands that work in steps grow their input by this.
    pub(super) units: usize,
}

impl Cluster {
    pub(super) fn new(units: usize, tenants: usize, is_partitioned: bool) -> Self {
        let (log, node) = Log::start_at_newest_level();
        let mut cluster = Self {
            state: log.replica,
            store: Replica::default(),
            node,
            other_node: node,
            units,
        };
        cluster.run(Command::LimitSessions(SESSION_LIMITS));
        cluster.run(Command::LimitSpools {
            node: NODE,
            limits: SPOOL_LIMITS,
        });
        cluster.run(Command::Expire { at: AT });
        while cluster.state.awaits_step() {
            cluster.run(cluster.step(1));
        }
        if is_partitioned {
            cluster.run(data_groups(DataGroupEdit::SetGroups(vec![vec![NODE]])));
            let edit = ReplicaEdit::Register(ReplicaId(7));
            cluster.run(data_groups(DataGroupEdit::Replica {
                group: DATA_GROUP,
                node: NODE,
                edit,
            }));
            cluster.exchange();
        }
        cluster.run(file(FileCommand::Begin(
            FileCopy::default(),
            Start::Confirmed,
        )));
        cluster.add_tenant(space(), "own");
        for tag in (0..units).map(|number| format!("a{number}x")) {
            cluster.add_unit(space(), &tag);
        }
        for tag in (0..tenants).map(|number| format!("b{number}x")) {
            let space = cluster.add_registry(&format!("t{tag}"), "folder");
            cluster.add_tenant(space, &tag);
        }
        let up = Entry::NodeUp {
            node: OTHER_NODE,
            name: "other".into(),
            nonce: 1,
        };
        cluster.other_node = Incarnation(LogPosition::new(apply(&mut cluster.state, &up).index, 0));
        cluster.run(cluster.step(1));
        cluster.exchange();
        cluster
    }

    pub(super) fn entry(&self, node: Incarnation, command: Command) -> Entry {
        let first = self.state.nodes.lane(node, Lane::Work).unwrap() + 1;
        batch(node, Lane::Work, first, vec![command])
    }

    pub(super) fn run(&mut self, command: Command) -> LogPosition {
        self.run_on(self.node, command)
    }

    /// Applies a command that must not be refused. Returns its position.
    pub(super) fn run_on(&mut self, node: Incarnation, command: Command) -> LogPosition {
        let entry = self.entry(node, command);
        let applied = apply(&mut self.state, &entry);
        assert!(
            !matches!(outcome(&applied), Some(Outcome::Refused(_))),
            "{entry:?}: {applied:?}"
        );
        LogPosition::new(applied.index, 0)
    }

    pub(super) fn add_registry(&mut self, name: &str, folder: &str) -> SpaceId {
        self.run(Command::create(Resource::registry(
            id(name),
            folder.parse().unwrap(),
            name,
        )));
        SpaceId::Registry(id(name))
    }

    /// The data group, if there is one, applies its relay and reports.
    pub(super) fn exchange(&mut self) {
        if let Some(group) = self.state.data_groups().get(DATA_GROUP) {
            let (first, commands) = (
                group.relay.first(),
                group.relay.iter_from(0).cloned().collect(),
            );
            apply(&mut self.store, &Entry::Relay { first, commands });
            self.run(data_groups(DataGroupEdit::Report(self.report())));
        }
    }

    pub(super) fn report(&self) -> StoreReport {
        let store = self.store.store();
        StoreReport {
            group: DATA_GROUP,
            index: self.store.applied(),
            relayed: store.relayed,
            members: GroupMembers {
                index: Index(1),
                voters: vec![ReplicaId(7)],
                learners: Vec::new(),
            },
            is_disk_full: false,
            dropped: store.dropped,
            partitions: store.statuses(self.store.spools()).collect(),
        }
    }

    pub(super) fn step(&self, millis: u32) -> Command {
        Command::AdvanceClock {
            from: self.state.clock.time,
            millis,
        }
    }

    pub(super) fn epoch(&self, key: &SessionKey) -> Epoch {
        self.state.session(key).unwrap().epoch
    }

    pub(super) fn connect(&mut self, key: &SessionKey) -> Epoch {
        Epoch(self.run(Command::Claim(persistent_claim(key))))
    }

    pub(super) fn subscribe(&mut self, epoch: Epoch, filter: &str, qos: QoS) {
        let update = SessionUpdate::Subscribe(vec![subscription(filter, qos)]);
        self.run(Command::UpdateSession { epoch, update });
    }

    pub(super) fn release(&self, key: &SessionKey) -> Command {
        Command::release(key.clone(), self.epoch(key), true, 0, None, None)
    }

    pub(super) fn set_labels(&self, space: SpaceId, labels: &[(&str, &str)]) -> Edit {
        let resource = self.state.catalog().get(&space.id()).unwrap();
        let mut settings = Box::new(resource.settings.clone());
        settings.labels.extend(
            labels
                .iter()
                .map(|(name, value)| ((*name).into(), (*value).into())),
        );
        Edit::Update {
            id: space.id(),
            expected: resource.version,
            settings,
        }
    }

    pub(super) fn update_user(&self, name: &str, change: fn(&mut IdentitySettings)) -> AccessEdit {
        let mut settings = self
            .state
            .catalog()
            .identity(&id(name))
            .unwrap()
            .settings
            .clone();
        change(&mut settings);
        let update = IdentityUpdate {
            id: id(name),
            settings,
            description: None,
            passwords: None,
        };
        AccessEdit::UpdateIdentity {
            update,
            expected: None,
        }
    }

    pub(super) fn file_version(&self) -> LogPosition {
        self.state.watched_file().applied().unwrap().begun
    }

    /// The partition that takes the new records of a spool.
    pub(super) fn partition(&self, spool: SpoolId) -> PartitionId {
        self.state.partitions_of(spool).last().unwrap()
    }

    pub(super) fn stream(&self, space: SpaceId) -> SpoolId {
        self.state.streams().named(&space, "stream").unwrap().spool
    }

    fn add_tenant(&mut self, space: SpaceId, tag: &str) {
        self.run(catalog_edit(self.set_labels(
            space,
            &[
                (FULL_QUEUE_LABEL, HOLD_PUBLISHERS),
                (SPOOLS_LABEL, PARTITIONED),
            ],
        )));
        self.run(access(set_role(space, "common", &[])));
        self.run(access(set_issuer(space, "issuer", "common")));
        self.run(access(create_user(
            space,
            &format!("f{tag}"),
            UserRole::READ_WRITE,
        )));

        let (hook, settings) = (
            id(&format!("h{tag}")),
            integration_settings("hook", &topic(tag)),
        );
        self.run(integration_edit(IntegrationEdit::Create {
            id: hook,
            space,
            settings,
        }));
        let backlog = self.state.integrations().get(&hook).unwrap().spool;
        self.run(stream_edit(StreamEdit::Create {
            space,
            name: "stream".into(),
            settings: stream_settings(3_600),
        }));
        for spool in [backlog, backlog.dead_letters(), self.stream(space)] {
            self.run(append(spool, 100));
        }
        self.run(stream_edit(self.start_replay(space, hook)));

        let folder = format!("folder-{tag}");
        let registry = self.add_registry(&format!("x{tag}"), &folder).id();
        let export = Export {
            id: id(&format!("y{tag}")),
            ..export("db", "")
        };
        self.run(catalog_edit(Edit::AddExport { registry, export }));
        self.run(integration_edit(IntegrationEdit::SetConnection(
            stream_connection(&folder, "db"),
        )));
        self.add_unit(space, tag);
    }

    pub(super) fn start_replay(&self, space: SpaceId, integration: ResourceId) -> StreamEdit {
        let range = StreamRange {
            offsets: 0..1,
            until: None,
        };
        StreamEdit::StartReplay {
            integration,
            stream: self.stream(space),
            filter: None,
            range,
        }
    }

    fn add_unit(&mut self, space: SpaceId, tag: &str) {
        self.add_catalog_items(space, tag);
        self.add_sessions(space, tag);
        let name = |kind: &str| format!("{kind}{tag}");
        let listed = vec![(
            ObjectKey::User(space, name("u").into()),
            OmittedKeys::default(),
        )];
        self.run(file(FileCommand::Manage {
            version: self.file_version(),
            listed,
            unlisted: Vec::new(),
            pruned: Vec::new(),
        }));
        self.run(access(self.update_user(&name("u"), |user| {
            _ = user.attributes.insert("edited".into(), "by hand".into())
        })));
        self.run(file_change(
            ObjectKey::Role(space, name("r").into()),
            ObjectChange::Prune,
        ));
        let device = ObjectKey::Resource(ResourceParent::Device(space.id()), name("d").into());
        self.run(file_change(device, ObjectChange::Write(Vec::new())));
        self.run(self.update_position(space, &name("u")));
    }

    pub(super) fn update_position(&self, space: SpaceId, login: &str) -> Command {
        let key = PositionKey::unfiltered(id(login), "reader");
        let update = PositionUpdate {
            stream: self.stream(space),
            key,
            is_per_client: false,
            rules: 0,
            progress: None,
        };
        Command::UpdatePositions {
            at: AT,
            time: ClusterTime(0),
            updates: vec![update],
        }
    }

    fn add_catalog_items(&mut self, space: SpaceId, tag: &str) {
        let name = |kind: &str| format!("{kind}{tag}");
        let operation = Operation {
            id: id(&name("o")),
            folder: "folder".parse().unwrap(),
            resource: id(&name("d")),
            created_at: AT,
            created_by: "".into(),
            description: "".into(),
            metadata: Bytes::new(),
            response: Bytes::new(),
            key: Some(tag.into()),
        };
        let (edit, operation) = (create_device(space, tag), Some(Box::new(operation)));
        self.run(Command::Change(Box::new(Change {
            at: AT,
            edit,
            operation,
        })));
        self.run(Command::create(Resource::device(
            id(&name("z")),
            space.id(),
            "",
        )));
        self.run(catalog_edit(Edit::Delete { id: id(&name("z")) }));
        self.run(catalog_edit(Edit::AddToken(token(&name("n")))));
        self.run(catalog_edit(Edit::AddServiceAccount(account(&name("s")))));

        let rules = [
            (RuleAction::Join, &*name("g")),
            (RuleAction::All, "$devices/#"),
        ];
        self.run(access(set_role(space, &name("r"), &rules)));
        self.run(access(create_user(space, &name("u"), &name("r"))));
        self.run(access(enroll(space, &name("e"))));
        self.run(access(set_route(space, RouteKey::ServerName(tag.into()))));
        self.run(access(revoke(space, tag)));
    }

    fn add_sessions(&mut self, space: SpaceId, tag: &str) {
        let name = |kind: &str| format!("{kind}{tag}");
        let online = user_key(space, &name("u"), "online");
        let epoch = Epoch(self.run(Command::ClaimWithGrant(granted(persistent_claim(&online)))));
        self.subscribe(epoch, &topic(tag), QoS::AtLeastOnce);
        self.subscribe(epoch, &deep_topic(tag), QoS::AtLeastOnce);
        self.subscribe(epoch, BROADCAST, QoS::AtMostOnce);
        self.run(Command::AddInterest {
            space,
            filter: TopicFilter::new(&topic(tag)).unwrap(),
        });
        self.run(Command::Publish(LoggedPublish {
            qos: QoS::ExactlyOnce,
            packet_id: Some(PacketId::MIN),
            path: DeliveryPath::Retain,
            ..self.message(&online, &topic(tag), 50_000)
        }));
        self.run(join(epoch, &name("g"), &topic(tag)));
        self.run(append(self.state.groups().memberships(&online)[0], 5_000));
        self.run(join(epoch, "crowd", UNUSED_TOPIC));

        // One login has a session in each unit of its tenant.
        let fleet = user_key(
            space,
            &if space == testing::space() {
                "fown".into()
            } else {
                name("f")
            },
            tag,
        );
        let epoch = self.connect(&fleet);
        self.run(join(epoch, "crowd", UNUSED_TOPIC));

        let offline = user_key(space, &name("u"), "offline");
        let mut claim = persistent_claim(&offline);
        Arc::make_mut(claim.will.as_mut().unwrap()).delay_secs = 50_000;
        self.run(Command::Claim(claim));
        self.run(self.release(&offline));

        // The second connection leaves a former owner.
        self.connect(&device_key(space, &name("d"), "device"));
        self.connect(&device_key(space, &name("d"), "device"));

        // A group whose only member is disabled is kept when the session ends.
        self.run(access(create_user(space, &name("k"), UserRole::READ_WRITE)));
        let epoch = self.connect(&user_key(space, &name("k"), "kept"));
        self.run(join(epoch, &name("k"), UNUSED_TOPIC));
        self.run(access(
            self.update_user(&name("k"), |user| user.is_disabled = true),
        ));
        let key = user_key(space, &name("k"), "kept");
        let terms = ReleaseTerms {
            at: self.state.clock.time,
            expiry_secs: Some(0),
        };
        self.run(Command::release(key, epoch, false, 0, Some(terms), None));
    }

    /// A message at QoS 1 that expires after `seconds`.
    pub(super) fn message(
        &self,
        publisher: &SessionKey,
        topic: &str,
        seconds: u32,
    ) -> LoggedPublish {
        let expiry = Some(Expiry::new(self.state.clock.time, seconds));
        let metadata = Some(Arc::new(Metadata {
            properties: Bytes::new(),
            expiry,
        }));
        LoggedPublish {
            space: publisher.principal.space,
            publisher: Publisher::Session(self.epoch(publisher)),
            topic: TopicName::new(topic).unwrap(),
            body: Body {
                payload: Bytes::from_static(b"x"),
                metadata,
            },
            qos: QoS::AtLeastOnce,
            path: DeliveryPath::Log,
            packet_id: None,
            spooled_at: None,
        }
    }
}

pub(super) fn apply(state: &mut Replica, entry: &Entry) -> AppliedEntry {
    state.apply(Index(state.applied().0 + 1), entry)
}

/// `None` for an entry without commands.
pub(super) fn outcome(applied: &AppliedEntry) -> Option<Outcome> {
    applied
        .effects
        .iter()
        .rev()
        .find_map(|effect| match effect {
            Effect::Answer { outcome, .. } => Some(*outcome),
            _ => None,
        })
}

/// Each unit subscribes to it at QoS 0.
pub(super) const BROADCAST: &str = "$devices/all/commands";
pub(super) const UNUSED_TOPIC: &str = "$devices/none/events";

pub(super) fn topic(tag: &str) -> String {
    format!("$devices/{}/events", id(&format!("d{tag}")))
}

/// A topic with more levels than the index of filters has nodes for.
pub(super) fn deep_topic(tag: &str) -> String {
    format!("$devices/{}{tag}", "x/".repeat(35))
}

pub(super) fn user_key(space: SpaceId, user: &str, client: &str) -> SessionKey {
    let principal = Principal {
        space,
        actor: Actor::User(id(user)),
    };
    SessionKey {
        principal,
        client_id: ClientId(client.into()),
    }
}

pub(super) fn device_key(space: SpaceId, device: &str, client: &str) -> SessionKey {
    let principal = Principal {
        space,
        actor: Actor::Device(id(device)),
    };
    SessionKey {
        principal,
        client_id: ClientId(client.into()),
    }
}

/// With a will that the unit `own` receives.
pub(super) fn persistent_claim(key: &SessionKey) -> Claim {
    Claim {
        key: key.clone(),
        credential: Credential::Password(id("pw")),
        session: Some(SESSION_LIMITS).into(),
        ..claim("", 1, Some(&topic("own")))
    }
}

pub(super) fn granted(claim: Claim) -> Box<GrantedClaim> {
    let attributes = BTreeMap::from([("site".into(), "north".into())]);
    let login = LoginGrant {
        rules: Vec::new(),
        attributes,
    };
    let grant =
        Arc::new(SessionGrant::new(&Identity::default(), &BTreeMap::new(), Some(&login)).unwrap());
    Box::new(GrantedClaim {
        claim,
        at: Some(AT),
        peer: None,
        grant,
    })
}

pub(super) fn append(spool: SpoolId, bytes: usize) -> Command {
    Command::Append {
        partition: spool.partition(),
        block: block(1, bytes),
    }
}

pub(super) fn access(edit: AccessEdit) -> Command {
    catalog_edit(Edit::Access(Box::new(edit)))
}

pub(super) fn stream_edit(edit: StreamEdit) -> Command {
    catalog_edit(Edit::Stream(Box::new(edit)))
}

pub(super) fn data_groups(edit: DataGroupEdit) -> Command {
    Command::DataGroups(Box::new(edit))
}

pub(super) fn file(command: FileCommand) -> Command {
    Command::File(Box::new(command))
}

pub(super) fn file_change(object: ObjectKey, change: ObjectChange) -> Command {
    file(FileCommand::Change {
        version: None,
        at: AT,
        object,
        change,
    })
}

pub(super) fn stream_settings(max_age_secs: u32) -> StreamSettings {
    let filters = vec![TopicFilter::new(&topic("own")).unwrap()];
    StreamSettings {
        description: "".into(),
        filters,
        max_age_secs,
        max_bytes: 1 << 20,
    }
}

pub(super) fn create_device(space: SpaceId, tag: &str) -> Edit {
    let name = format!("d{tag}");
    let mut device = Resource::device(id(&name), space.id(), &name)
        .with_password(Password::new(id("pw"), "hash"));
    device.settings.aliases = vec![Alias {
        alias: format!("{tag}/").into(),
        prefix: topic(tag).into(),
    }];
    device.certificates = vec![certificate(tag)];
    let text = CertificateText {
        fingerprint: certificate(tag).fingerprint,
        text: "text".into(),
    };
    Edit::Create(Box::new(device)).with_texts(vec![text])
}

pub(super) fn certificate(name: &str) -> Certificate {
    Certificate {
        fingerprint: Fingerprint(padded(name)),
        shown: ShownFingerprint([0; 20]),
        der: Bytes::new(),
        created_at: AT,
    }
}

pub(super) fn token(name: &str) -> Box<Token> {
    Box::new(Token {
        id: id(name),
        hash: TokenHash(padded(name)),
        grant: Grant {
            role: Role::Admin,
            folder: None,
        },
        name: name.into(),
        created_at: AT,
        expires_at: Some(WallTime(1 << 60)),
        parent: None,
    })
}

pub(super) fn account(name: &str) -> Box<ServiceAccount> {
    let grant = token(name).grant;
    Box::new(ServiceAccount {
        id: id(name),
        key: id(name),
        public_key: Bytes::new(),
        name: name.into(),
        grant,
        created_at: AT,
    })
}

pub(super) fn set_role(space: SpaceId, name: &str, allowed: &[(RuleAction, &str)]) -> AccessEdit {
    let rule = |&(action, filter): &(RuleAction, &str)| Rule {
        is_allowed: true,
        action,
        filter: RuleFilter::new(filter).unwrap(),
    };
    let role = UserRole {
        name: name.into(),
        description: "".into(),
        rules: allowed.iter().map(rule).collect(),
    };
    let limits = UserLimits {
        max_connections: allowed.first().map(|_| 9),
        ..UserLimits::default()
    };
    AccessEdit::set_role(space, role, limits)
}

pub(super) fn user(name: &str, role: &str) -> IdentityUpdate {
    let settings = IdentitySettings {
        login: name.into(),
        roles: vec![role.into()],
        ..IdentitySettings::default()
    };
    IdentityUpdate {
        id: id(name),
        settings,
        description: None,
        passwords: Some(vec![Password::new(id("pw"), "hash")]),
    }
}

pub(super) fn create_user(space: SpaceId, name: &str, role: &str) -> AccessEdit {
    AccessEdit::CreateUser {
        space,
        user: user(name, role),
    }
}

pub(super) fn issuer_settings(role: &str) -> IssuerSettings {
    let jwks = Some(JwksSource {
        url: "url".into(),
        ca: "".into(),
        is_trusted: false,
    });
    IssuerSettings {
        description: "".into(),
        trust: Trust::Jwt(JwtTrust {
            keys: Vec::new(),
            jwks,
            issuer: "".into(),
            audience: "".into(),
        }),
        login_field: "sub".into(),
        attribute_fields: BTreeMap::new(),
        is_for_devices: false,
        create_limit: u32::MAX,
        roles: vec![role.into()],
    }
}

pub(super) fn set_issuer(space: SpaceId, name: &str, role: &str) -> AccessEdit {
    AccessEdit::set_issuer(
        space,
        (id(name), name.into()),
        None,
        issuer_settings(role),
        IssuerOptions::default(),
    )
}

pub(super) fn enroll(space: SpaceId, name: &str) -> AccessEdit {
    let (issuer, attributes) = (id("issuer"), BTreeMap::new());
    AccessEdit::Enroll {
        space,
        issuer,
        id: id(name),
        login: name.into(),
        device_name: "".into(),
        attributes,
    }
}

pub(super) fn revoke(space: SpaceId, serial: &str) -> AccessEdit {
    AccessEdit::Revoke {
        space,
        issuer: id("issuer"),
        serials: vec![SerialHash(padded(serial))],
        next_update: None,
    }
}

pub(super) fn set_route(space: SpaceId, key: RouteKey) -> AccessEdit {
    AccessEdit::SetRoute {
        key,
        route: LoginRoute {
            space,
            allows_anonymous: false,
            allows_any_login: false,
        },
    }
}

fn padded<const N: usize>(text: &str) -> [u8; N] {
    std::array::from_fn(|at| text.as_bytes().get(at).copied().unwrap_or(0))
}
