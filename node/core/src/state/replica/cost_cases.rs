//! The commands that `cost_test.rs` measures, at least one of each kind.
//!
//! A case prepares its copy of a state from `cost_state.rs`, and returns the command. What the command touches must be the same in
//! each state, or more than one step's worth.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use super::{cost_state::*, testing::*, *};
use crate::{
    ids::{Epoch, Index, LogPosition, SessionKey, SpaceId},
    limits::{BEGIN_BATCH, EXPIRY_BATCH, LIMIT_BATCH, RETAINED_MISSES, SPACE_GROUPS, SWEEP_BATCH},
    protocol::{
        codec::{PacketId, QoS},
        topic::TopicName,
    },
    state::{
        catalog::*,
        config_file::{
            FileCommand, FileCopy, NodeFile, NodeReport, ObjectChange, ObjectKey, OmittedKeys,
            Start,
        },
        data_groups::{DataGroupEdit, DataGroupId, Relayed, RemainingKeys, ReplicaEdit},
        groups::LoginKind,
        integrations::{ForwardingReport, IntegrationEdit, IntegrationSettings},
        persistent_sessions::{SessionLimits, SessionNumber},
        retained::RetainedMessage,
        spools::{ChunkInfo, PartitionId, SpoolId, SpoolLimits},
        streams::{ReplayBatch, ReplayCounts, StreamEdit, StreamRange},
    },
    time::ClusterTime,
};

pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) prepare: Box<dyn Fn(&mut Cluster) -> Entry>,
    /// Whether the case takes long to prepare, and does not involve data groups.
    pub(super) is_large: bool,
}

type Cases<T> = Vec<(&'static str, fn(&mut Cluster) -> T)>;

pub(super) fn all() -> Vec<Case> {
    fn of<T: 'static>(
        cases: Cases<T>,
        wrap: impl Fn(&Cluster, T) -> Entry + Copy + 'static,
    ) -> impl Iterator<Item = Case> {
        cases.into_iter().map(move |(name, prepare)| {
            let prepare = Box::new(move |cluster: &mut Cluster| {
                let input = prepare(cluster);
                wrap(cluster, input)
            });
            Case {
                name,
                prepare,
                is_large: false,
            }
        })
    }
    fn commands<T: 'static>(cases: Cases<T>, wrap: fn(T) -> Command) -> impl Iterator<Item = Case> {
        of(cases, move |cluster: &Cluster, input| {
            cluster.entry(cluster.node, wrap(input))
        })
    }
    let plain = [
        connections(),
        messages(),
        groups_and_spools(),
        cluster_duties(),
        file_changes(),
    ]
    .concat();
    let update = |cluster: &Cluster, update| {
        cluster.entry(
            cluster.node,
            Command::UpdateSession {
                epoch: cluster.epoch(&online()),
                update,
            },
        )
    };
    let relay = |cluster: &Cluster, command| Entry::Relay {
        first: cluster.store.store().relayed,
        commands: vec![command],
    };
    commands(plain, |command| command)
        .chain(commands(long_work(), |command| command).map(|case| Case {
            is_large: true,
            ..case
        }))
        .chain(of(session_updates(), update))
        .chain(commands(edits(), catalog_edit))
        .chain(commands(access_edits(), access))
        .chain(commands(integration_edits(), integration_edit))
        .chain(commands(stream_edits(), stream_edit))
        .chain(commands(file_commands(), file))
        .chain(commands(data_group_edits(), data_groups))
        .chain(of(relayed(), relay))
        .chain(of(entries(), |_: &Cluster, entry| entry))
        .collect()
}

fn connections() -> Cases<Command> {
    vec![
        ("claim a new session", |_| {
            Command::Claim(persistent_claim(&user_key(space(), "fown", "new")))
        }),
        ("resume a session", |_| {
            Command::Claim(persistent_claim(&user_key(space(), "uown", "offline")))
        }),
        ("take over with a clean start", |_| {
            Command::Claim(Claim {
                session: SessionRequest::Clean,
                ..persistent_claim(&online())
            })
        }),
        ("claim for a device", |_| {
            claim_at(
                persistent_claim(&device_key(space(), "down", "new")),
                9,
                None,
            )
        }),
        (
            "claim for a device with many connections on a failed node",
            |c| {
                for number in 0..c.units {
                    let key = device_key(space(), "down", &number.to_string());
                    c.run_on(c.other_node, Command::Claim(persistent_claim(&key)));
                }
                c.run(end(OTHER_NODE.0, c.other_node));
                claim_at(
                    persistent_claim(&device_key(space(), "down", "new")),
                    9,
                    None,
                )
            },
        ),
        ("claim with a grant", |_| {
            Command::ClaimWithGrant(granted(persistent_claim(&online())))
        }),
        ("claim with a date", |_| {
            Command::ClaimDated(Box::new(DatedClaim {
                claim: persistent_claim(&online()),
                at: Some(AT),
                peer: None,
                grant: None,
                date: ConnectDate::default(),
                order: ClaimOrder::Newest(LogPosition(u64::MAX)),
            }))
        }),
        ("keep retained", |c| Command::KeepRetained {
            epoch: c.state.former_owner(&device()).unwrap().epoch,
            topics: vec![TopicName::new(UNUSED_TOPIC).unwrap()],
        }),
        ("release with a will", |c| c.release(&online())),
        ("release a device and end its session", |c| {
            let terms = ReleaseTerms {
                at: ClusterTime(0),
                expiry_secs: Some(0),
            };
            Command::release(device(), c.epoch(&device()), true, 0, Some(terms), None)
        }),
        ("release with a fence", |c| {
            let (key, epoch) = (online(), c.epoch(&online()));
            Command::ReleaseFenced(Box::new(FencedRelease {
                key,
                epoch,
                publishes_will: true,
                sent: 0,
                terms: None,
                cause: None,
            }))
        }),
        ("drop a will", |c| Command::DropWill {
            key: online(),
            epoch: c.epoch(&online()),
        }),
        ("delete a session", |c| {
            let (kind, as_of) = (SessionEndKind::Delete, c.state.applied());
            Command::EndSession(Box::new(SessionEnd {
                key: online(),
                kind,
                as_of,
                wall_time: AT,
                at: None,
            }))
        }),
        ("add an interest", |_| add(UNUSED_TOPIC)),
        ("remove an interest", |_| remove(&topic("own"))),
    ]
}

fn messages() -> Cases<Command> {
    vec![
        ("publish to nobody", |c| {
            Command::Publish(c.message(&online(), "$devices/nobody", 9))
        }),
        ("publish to nobody among deep filters", |c| {
            Command::Publish(c.message(&online(), &deep_topic("nobody"), 9))
        }),
        ("publish a retained message", |c| {
            let (path, spooled_at) = (
                DeliveryPath::Retain,
                Some(SpoolStamp {
                    at: (AT, ClusterTime(0)),
                    site: None,
                }),
            );
            Command::Publish(LoggedPublish {
                path,
                spooled_at,
                ..c.message(&online(), &topic("own"), 9)
            })
        }),
        ("publish at QoS 0 to a held group", |c| {
            let (qos, spooled_at) = (
                QoS::AtMostOnce,
                Some(SpoolStamp {
                    at: (AT, ClusterTime(0)),
                    site: None,
                }),
            );
            Command::Publish(LoggedPublish {
                qos,
                spooled_at,
                ..c.message(&online(), &topic("own"), 9)
            })
        }),
        ("publish while a subscription changes", |c| {
            let path = DeliveryPath::Links(LogPosition::new(c.state.applied(), 0));
            c.subscribe(c.epoch(&online()), BROADCAST, QoS::AtLeastOnce);
            Command::Publish(LoggedPublish {
                path,
                ..c.message(&online(), BROADCAST, 9)
            })
        }),
        ("publish to subscribers that may not read the topic", |c| {
            c.run(access(create_user(space(), "denied", "common")));
            for number in 0..c.units {
                let epoch = c.connect(&user_key(space(), "denied", &number.to_string()));
                c.subscribe(epoch, "$devices/#", QoS::AtLeastOnce);
            }
            Command::Publish(c.message(&online(), &topic("own"), 9))
        }),
    ]
}

fn session_updates() -> Cases<SessionUpdate> {
    vec![
        ("subscribe", |_| {
            SessionUpdate::Subscribe(vec![subscription(&topic("own"), QoS::ExactlyOnce)])
        }),
        ("unsubscribe", |_| {
            SessionUpdate::Unsubscribe(vec![subscription(BROADCAST, QoS::AtMostOnce).asked])
        }),
        ("subscribe with a wildcard that matches nothing", |_| {
            SessionUpdate::Subscribe(vec![subscription("$devices/none/+", QoS::AtLeastOnce)])
        }),
        ("continue no search", |_| SessionUpdate::ScanRetained),
        ("widen the send window", |_| SessionUpdate::WidenWindow),
        ("consume", |_| SessionUpdate::Consume(1)),
        ("receive", |_| SessionUpdate::Receive(vec![0])),
        ("release a packet ID", |_| {
            SessionUpdate::ReleasePacketId(PacketId::MIN)
        }),
        ("forget", |_| SessionUpdate::Forget(vec![0])),
        ("renumber", |_| SessionUpdate::Renumber(1, PacketId::MIN)),
    ]
}

fn groups_and_spools() -> Cases<Command> {
    vec![
        ("join a new group", |c| {
            join(c.epoch(&online()), "new", UNUSED_TOPIC)
        }),
        ("join a large group", |c| {
            Command::JoinGroupWithMaxPacket(join_of(c.epoch(&device()), "crowd"), 99)
        }),
        ("leave a group", |c| Command::LeaveGroup {
            epoch: c.epoch(&online()),
            asked: shared("gown", &topic("own")),
        }),
        ("delete a group without members", |c| {
            let (key, spool) = (online(), c.group());
            c.run(c.release(&key));
            c.run(Command::Claim(Claim {
                session: None.into(),
                ..persistent_claim(&key)
            }));
            Command::DeleteGroup(spool)
        }),
        ("append", |c| append(c.backlog(), 100)),
        ("append at twice the limit", |c| append(c.group(), 5_000)),
        ("append at the limit of the space", |c| {
            c.append_within(SpoolLimits {
                space_bytes: 9_000,
                ..SPOOL_LIMITS
            })
        }),
        ("append at the limit of the cluster", |c| {
            c.append_within(SpoolLimits {
                cluster_bytes: 9_000,
                ..SPOOL_LIMITS
            })
        }),
        ("progress", |c| Command::Progress {
            partition: c.group().partition(),
            done: first_record(c.group().partition()),
        }),
        ("skip a chunk", |c| Command::SkipChunk(c.chunk())),
        ("repeat the limits of spools", |_| Command::LimitSpools {
            node: OTHER_NODE,
            limits: SPOOL_LIMITS,
        }),
        ("change the limits of spools", |_| Command::LimitSpools {
            node: NODE,
            limits: SpoolLimits::default(),
        }),
        ("report a disk", |_| Command::ReportDisk {
            node: NODE,
            share: 1 << 30,
        }),
        ("report forwarding", |c| Command::Forwarded(c.forwarded())),
        ("report forwarding of a partition", |c| {
            Command::ForwardedFrom(c.partition(c.backlog()), c.forwarded(), 1)
        }),
        ("report forwarding of a replay", |c| {
            let replay = (
                c.state.streams().replay(c.backlog()).unwrap().id,
                ReplayCounts::default(),
            );
            Command::ForwardedWithReplay(
                c.partition(c.backlog()),
                c.forwarded(),
                0,
                Box::new(replay),
            )
        }),
        ("store a position", |c| c.update_position(space(), "eown")),
    ]
}

fn cluster_duties() -> Cases<Command> {
    vec![
        ("end a node", |c| {
            c.load_other_node(1);
            end(OTHER_NODE.0, c.other_node)
        }),
        ("sweep", |c| c.sweep(1)),
        ("expire nothing", |_| Command::Expire { at: AT }),
        ("expire a session, a will and a retained message", |c| {
            let path = DeliveryPath::Retain;
            c.run(Command::Publish(LoggedPublish {
                path,
                ..c.message(&online(), &topic("own"), 1)
            }));
            let terms = ReleaseTerms {
                at: ClusterTime(0),
                expiry_secs: Some(1),
            };
            c.run(Command::release(
                online(),
                c.epoch(&online()),
                true,
                0,
                Some(terms),
                None,
            ));
            c.run(c.step(2_000));
            Command::Expire { at: AT }
        }),
        ("step the clock", |c| c.step(1_000)),
        ("step the clock beyond the age of a stream", |c| {
            c.run(stream_edit(c.update_stream(16)));
            c.step(20_000)
        }),
        (
            "step the clock into the next minute after a message has expired",
            |c| {
                c.run(Command::Publish(c.message(&online(), &topic("own"), 1)));
                c.step(61_000)
            },
        ),
        ("raise the level beyond the newest", |_| {
            Command::RaiseLevel {
                level: FeatureLevel::NEWEST.next(),
            }
        }),
        ("limit spaces", |_| {
            Command::LimitSpaces(SpaceLimits {
                device_sessions: 9,
                ..SpaceLimits::UNLIMITED
            })
        }),
        ("limit sessions", |_| {
            Command::LimitSessions(SessionLimits {
                messages: 9,
                ..SESSION_LIMITS
            })
        }),
        ("remove a member", |_| Command::RemoveMember {
            node: OTHER_NODE,
            may_return: false,
        }),
        ("evacuate", |_| Command::Evacuate {
            nodes: vec![OTHER_NODE],
            is_cancelled: false,
        }),
        ("forget a node", |c| {
            c.run(end(OTHER_NODE.0, c.other_node));
            Command::ForgetNode { node: OTHER_NODE }
        }),
        ("set the wall clock", |_| Command::SetWallClock(AT)),
        ("record a backup", |_| Command::RecordBackup(AT)),
        ("record a follower", |_| Command::RecordFollower(None)),
        ("check a token", |_| Command::WithToken {
            token: id("nown"),
            at: AT,
            command: Box::new(Command::RecordBackup(AT)),
        }),
    ]
}

/// Each of these has more to do than one step allows, or a large input of which it needs little.
fn long_work() -> Cases<Command> {
    vec![
        ("sweep many connections", |c| c.sweep(SWEEP_BATCH + c.units)),
        ("begin the expiry of many sessions", |c| {
            c.add_offline_sessions(BEGIN_BATCH);
            c.step(1)
        }),
        ("give limits to many sessions", |c| {
            let first = c.add_offline_sessions(LIMIT_BATCH);
            c.run(Command::LimitSessions(SessionLimits {
                messages: 9,
                ..SESSION_LIMITS
            }));
            c.state.session_limits.next = Some(first);
            Command::Expire { at: AT }
        }),
        ("expire many sessions", |c| {
            c.add_offline_sessions(EXPIRY_BATCH);
            c.run(c.step(1));
            c.run(c.step(2_000));
            Command::Expire { at: AT }
        }),
        ("purge many sessions", |c| {
            c.add_offline_sessions(EXPIRY_BATCH);
            c.run(catalog_edit(Edit::Delete { id: id("device") }));
            catalog_edit(Edit::Purge { id: id("device") })
        }),
        ("purge many users", |c| {
            let large = c.add_many_users();
            c.run(catalog_edit(Edit::Delete { id: large.id() }));
            catalog_edit(Edit::Purge { id: large.id() })
        }),
        ("add a rule to a role of many users", |c| {
            access(set_role(
                c.add_many_users(),
                "common",
                &[(RuleAction::Read, "#")],
            ))
        }),
        ("change the roles of an issuer of many users", |c| {
            access(set_issuer(
                c.add_many_users(),
                "issuer",
                UserRole::READ_ONLY,
            ))
        }),
        (
            "join a new group in a space that has most of its groups",
            |c| {
                for number in c.state.groups().len_of(&space())..SPACE_GROUPS - 50 {
                    let name = join_of(Epoch::default(), &number.to_string())
                        .subscription
                        .name;
                    c.state.groups.create(
                        LoginKind::Device,
                        SpoolId(LogPosition((1 << 60) + number as u64)),
                        space(),
                        &name,
                    );
                }
                join(
                    c.epoch(&user_key(space(), "fown", "own")),
                    "new",
                    UNUSED_TOPIC,
                )
            },
        ),
        (
            "subscribe among many retained topics that do not match",
            |c| c.search_retained(),
        ),
        ("create a bridge among many retained topics", |c| {
            c.search_retained();
            create_integration(bridge_settings("uplink", "#"))
        }),
        ("send many retained messages again", |c| {
            c.copy_retained("#");
            integration_edit(IntegrationEdit::SendRetained { id: id("uplink") })
        }),
        ("copy many retained messages to a bridge", |c| {
            c.copy_retained("#")
        }),
        ("copy retained messages that a bridge does not take", |c| {
            c.copy_retained("$devices/many/+/config")
        }),
        ("continue a search of retained topics", |c| {
            let subscribe = c.search_retained();
            c.run(subscribe);
            Command::UpdateSession {
                epoch: c.epoch(&online()),
                update: SessionUpdate::ScanRetained,
            }
        }),
        (
            "publish to a full queue whose first message has expired",
            |c| c.fill_queue(0),
        ),
        (
            "publish to a full queue whose messages expire out of order",
            |c| c.fill_queue(1),
        ),
    ]
}

fn edits() -> Cases<Edit> {
    vec![
        ("create a registry", |_| {
            Edit::Create(Box::new(Resource::registry(
                id("new"),
                "folder".parse().unwrap(),
                "new",
            )))
        }),
        ("create a device", |_| create_device(space(), "new")),
        ("update a device", |c| {
            let expected = c.state.catalog().get(&id("down")).unwrap().version;
            Edit::Update {
                id: id("down"),
                expected,
                settings: Box::default(),
            }
        }),
        ("change the labels of a registry", |c| {
            c.set_labels(space(), &[(FULL_QUEUE_LABEL, "drop")])
        }),
        ("disable a registry", |_| Edit::SetDisabled {
            registry: space().id(),
            disabled: true,
        }),
        ("delete a registry", |_| Edit::Delete { id: space().id() }),
        ("delete a device", |_| Edit::Delete { id: id("down") }),
        ("delete a user", |_| Edit::Delete { id: id("uown") }),
        ("purge a device", |_| Edit::Purge { id: id("zown") }),
        ("add a password", |_| Edit::AddPassword {
            owner: id("down"),
            password: Password::new(id("new"), "hash"),
        }),
        ("remove a password", |_| Edit::RemovePassword {
            owner: id("uown"),
            password: id("pw"),
        }),
        ("add a certificate", |_| Edit::AddCertificate {
            owner: id("down"),
            certificate: certificate("new"),
        }),
        ("add a certificate with its text", |_| {
            Edit::AddCertificateWithText {
                owner: id("down"),
                certificate: certificate("new"),
                text: "".into(),
            }
        }),
        ("remove a certificate", |_| Edit::RemoveCertificate {
            owner: id("down"),
            fingerprint: certificate("own").fingerprint,
        }),
        ("add an export", |_| Edit::AddExport {
            registry: space().id(),
            export: export("db", ""),
        }),
        ("remove an export", |_| Edit::RemoveExport {
            registry: id("xown"),
            export: id("yown"),
        }),
        ("add a token", |_| Edit::AddToken(token("new"))),
        ("remove a token", |_| Edit::RemoveToken {
            token: id("nown"),
        }),
        ("add a service account", |_| {
            Edit::AddServiceAccount(account("new"))
        }),
        ("remove a service account", |_| Edit::RemoveServiceAccount {
            account: id("sown"),
        }),
        ("report a file as below level 9", |_| {
            let digests = FileDigests {
                text: [1; 16],
                with_passwords: [1; 16],
            };
            Edit::ReportFile(Box::new(FileReport {
                node: "node-1".into(),
                digests,
                applies: false,
            }))
        }),
        ("create a role if unchanged", |c| {
            c.state
                .if_unchanged(Edit::Access(Box::new(set_role(space(), "new", &[]))))
        }),
        ("set a connection if unchanged", |c| {
            let edit = IntegrationEdit::SetConnection(stream_connection("folder", "db"));
            c.state.if_unchanged(Edit::Integration(Box::new(edit)))
        }),
    ]
}

fn access_edits() -> Cases<AccessEdit> {
    vec![
        ("create a user", |_| create_user(space(), "new", "common")),
        ("import users", |_| AccessEdit::ImportUsers {
            space: space(),
            users: vec![user("new", "common"), user("uown", "common")],
        }),
        ("disable a user", |c| {
            c.update_user("uown", |user| user.is_disabled = true)
        }),
        ("enroll", |_| enroll(space(), "new")),
        ("log in with other attributes", |_| AccessEdit::EnrollUser {
            space: space(),
            issuer: id("issuer"),
            id: id("new"),
            login: "uown".into(),
            attributes: [("site".into(), "south".into())].into(),
            grant: None,
            password: None,
        }),
        ("log in with attributes of the session", |_| {
            AccessEdit::EnrollSession {
                space: space(),
                issuer: id("issuer"),
                id: id("new"),
                login: "uown".into(),
                attributes: [("site".into(), "south".into())].into(),
            }
        }),
        ("create a role", |_| set_role(space(), "new", &[])),
        ("change a role", |_| {
            set_role(space(), "common", &[(RuleAction::Read, "#")])
        }),
        ("delete a role", |c| {
            c.run(access(set_role(space(), "unused", &[])));
            AccessEdit::DeleteRole {
                space: space(),
                name: "unused".into(),
            }
        }),
        ("create an issuer", |_| set_issuer(space(), "new", "common")),
        ("create an issuer with options", |_| {
            let options = IssuerOptions {
                has_strict_attributes: true,
                ..IssuerOptions::default()
            };
            AccessEdit::set_issuer(
                space(),
                (id("new"), "new".into()),
                None,
                issuer_settings("common"),
                options,
            )
        }),
        ("delete an issuer", |_| AccessEdit::DeleteIssuer {
            space: space(),
            id: id("issuer"),
        }),
        ("revoke a certificate", |_| revoke(space(), "new")),
        ("set fetched keys", |_| {
            let key = JwtKey {
                id: "".into(),
                kind: JwtKeyKind::Hmac,
                material: "key".into(),
            };
            AccessEdit::SetFetchedKeys {
                space: space(),
                issuer: id("issuer"),
                url: "url".into(),
                keys: vec![key],
            }
        }),
        ("set a route", |_| {
            set_route(space(), RouteKey::ServerName("new".into()))
        }),
        ("set a route for any login", |_| {
            AccessEdit::SetRouteForAnyLogin {
                key: RouteKey::Default,
                space: space(),
            }
        }),
        ("delete a route", |_| AccessEdit::DeleteRoute {
            key: RouteKey::ServerName("own".into()),
        }),
    ]
}

fn integration_edits() -> Cases<IntegrationEdit> {
    vec![
        ("create an integration", |_| IntegrationEdit::Create {
            id: id("new"),
            space: space(),
            settings: integration_settings("new", "#"),
        }),
        ("update an integration", |c| c.limit_backlog()),
        ("pause an integration", |_| IntegrationEdit::SetPaused {
            id: id("hown"),
            is_paused: true,
        }),
        ("delete an integration", |_| IntegrationEdit::Delete {
            id: id("hown"),
        }),
        ("purge dead letters", |c| {
            IntegrationEdit::PurgeDeadLetters {
                id: id("hown"),
                offsets: first_record(c.backlog().partition()),
            }
        }),
        ("replay dead letters", |c| {
            IntegrationEdit::ReplayDeadLetters {
                id: id("hown"),
                offsets: first_record(c.backlog().partition()),
                records: block(1, 100),
            }
        }),
        ("skip messages", |c| IntegrationEdit::SkipMessages {
            id: id("hown"),
            offsets: first_record(c.partition(c.backlog())),
            records: block(1, 100),
        }),
        ("set the protocol of a bridge", |_| {
            IntegrationEdit::SetProtocol {
                id: id("hown"),
                protocol: "5".into(),
            }
        }),
        ("count skipped rows", |_| {
            IntegrationEdit::CountSkippedRows {
                id: id("hown"),
                rows: 1,
            }
        }),
        ("count expired messages", |c| {
            IntegrationEdit::CountExpired {
                id: id("hown"),
                messages: 1,
                partition: c.partition(c.backlog()),
                unsent: first_record(c.partition(c.backlog())),
                replayed: None,
            }
        }),
        ("set the response to origins", |_| {
            IntegrationEdit::SetOrigins {
                id: id("hown"),
                origins: crate::state::integrations::RemoteOrigins::Unsupported,
            }
        }),
        ("set a connection", |_| {
            IntegrationEdit::SetConnection(stream_connection("folder", "db"))
        }),
        ("delete a connection", |_| {
            IntegrationEdit::DeleteConnection {
                folder: "folder-own".parse().unwrap(),
                database: "db".into(),
            }
        }),
    ]
}

fn stream_edits() -> Cases<StreamEdit> {
    vec![
        ("create a stream", |_| StreamEdit::Create {
            space: space(),
            name: "new".into(),
            settings: stream_settings(9),
        }),
        ("update a stream", |c| c.update_stream(9)),
        ("delete a stream", |_| StreamEdit::Delete {
            space: space(),
            name: "stream".into(),
        }),
        ("cancel a replay", |_| StreamEdit::CancelReplay {
            integration: id("hown"),
        }),
        ("start a replay", |c| {
            c.run(stream_edit(StreamEdit::CancelReplay {
                integration: id("hown"),
            }));
            c.start_replay(space(), id("hown"))
        }),
        ("start a replay at a time", |c| {
            c.run(stream_edit(StreamEdit::CancelReplay {
                integration: id("hown"),
            }));
            let (stream, range) = (
                c.stream(space()),
                StreamRange {
                    offsets: 0..1,
                    until: None,
                },
            );
            StreamEdit::StartReplaySince {
                integration: id("hown"),
                stream,
                filter: None,
                range,
                since: AT,
            }
        }),
        ("continue a replay", |c| {
            let (backlog, records) = (c.backlog(), block(1, 100));
            let replay = c.state.streams().replay(backlog).unwrap().id;
            StreamEdit::ContinueReplay(ReplayBatch {
                backlog,
                replay,
                offsets: 0..1,
                scanned: 1,
                missed: 0,
                records,
            })
        }),
        ("set a position", |c| StreamEdit::SetPosition {
            stream: c.stream(space()),
            login: id("uown"),
            name: "reader".into(),
            offset: Some(1),
        }),
        ("set a position by time", |c| StreamEdit::SetPositionSince {
            stream: c.stream(space()),
            login: id("uown"),
            name: "reader".into(),
            offset: 1,
            since: AT,
        }),
    ]
}

fn file_commands() -> Cases<FileCommand> {
    vec![
        ("report a file", |_| {
            FileCommand::Report(NodeReport {
                node: "node-1".into(),
                file: NodeFile::default(),
            })
        }),
        ("begin a file", |_| {
            FileCommand::Begin(FileCopy::default(), Start::Confirmed)
        }),
        ("list an object", |c| FileCommand::Manage {
            version: c.file_version(),
            listed: vec![(
                ObjectKey::User(space(), "eown".into()),
                OmittedKeys::default(),
            )],
            unlisted: vec![ObjectKey::User(space(), "uown".into())],
            pruned: vec![space()],
        }),
        ("finish a file", |c| FileCommand::Finish {
            version: c.file_version(),
        }),
        ("resolve a deferral", |c| {
            c.run(catalog_edit(Edit::Delete { id: id("uown") }));
            c.run(access(set_role(
                space(),
                "new",
                &[(RuleAction::Join, "gown")],
            )));
            FileCommand::Resolve {
                at: AT,
                object: ObjectKey::Role(space(), "rown".into()),
            }
        }),
        ("lock files", |_| FileCommand::Lock { run: id("run") }),
        ("unlock files", |_| FileCommand::Unlock { run: id("run") }),
    ]
}

fn file_changes() -> Cases<Command> {
    vec![
        ("prune a user that has messages", |_| {
            file_change(ObjectKey::User(space(), "uown".into()), ObjectChange::Prune)
        }),
        ("prune an integration that has messages", |_| {
            file_change(
                ObjectKey::Integration(space(), "hook".into()),
                ObjectChange::Prune,
            )
        }),
        ("prune a stream that has messages", |_| {
            file_change(
                ObjectKey::Stream(space(), "stream".into()),
                ObjectChange::Prune,
            )
        }),
        ("limit a backlog by a file", |c| {
            let edit = Edit::Integration(Box::new(c.limit_backlog()));
            file_change(
                ObjectKey::Integration(space(), "hook".into()),
                ObjectChange::Write(vec![edit]),
            )
        }),
        ("stop holding publishers by a file", |c| {
            c.run(Command::LimitSpools {
                node: NODE,
                limits: SpoolLimits::default(),
            });
            let object = ObjectKey::Resource(
                ResourceParent::Registry("folder".parse().unwrap()),
                "registry".into(),
            );
            file_change(
                object,
                ObjectChange::Write(vec![c.set_labels(space(), &[(FULL_QUEUE_LABEL, "drop")])]),
            )
        }),
    ]
}

fn data_group_edits() -> Cases<DataGroupEdit> {
    vec![
        ("add a data group", |_| {
            DataGroupEdit::SetGroups(vec![vec![NODE]; 2])
        }),
        ("remove the data groups", |_| {
            DataGroupEdit::SetGroups(Vec::new())
        }),
        ("add a replica", |_| DataGroupEdit::Replica {
            group: DATA_GROUP,
            node: OTHER_NODE,
            edit: ReplicaEdit::Add,
        }),
        ("report a partition", |c| {
            let mut report = c.report();
            report.partitions.retain(|(id, _)| id.spool == c.group());
            DataGroupEdit::Report(report)
        }),
        ("request reports", |_| DataGroupEdit::RequestReports),
        ("resign", |_| DataGroupEdit::Resign(DATA_GROUP)),
        ("begin a switch", |c| c.begin_switch()),
        ("cancel a switch", |c| {
            DataGroupEdit::CancelSwitch(c.switch_up_to_confirmation())
        }),
        ("confirm a switch", |c| {
            DataGroupEdit::ConfirmSwitch(c.switch_up_to_confirmation())
        }),
        ("report remaining keys", |c| {
            let (partition, began) = (c.partition(c.group()), c.switch_up_to_confirmation());
            c.run(data_groups(DataGroupEdit::ConfirmSwitch(began)));
            DataGroupEdit::RemainingKeys(RemainingKeys {
                partition,
                end: 0,
                keys: BTreeSet::new(),
            })
        }),
        ("recover a data group", |c| {
            c.run(data_groups(DataGroupEdit::SetGroups(vec![vec![NODE]; 2])));
            DataGroupEdit::Recover {
                group: DataGroupId(2),
                node: NODE,
                source: None,
            }
        }),
    ]
}

fn relayed() -> Cases<Relayed> {
    vec![
        ("relay other limits", |_| {
            Relayed::Limits(SpoolLimits::default())
        }),
        ("relay a node's start", |c| Relayed::NodeUp(c.other_node)),
        ("relay a node's end", |c| Relayed::NodeDown(c.other_node)),
        ("relay a fence", |c| Relayed::Fence(c.node)),
        ("relay a policy", |c| {
            let (id, known) = (
                c.partition(c.group()),
                c.state.data_groups().partitions().next(),
            );
            known.map_or(Relayed::Report, |(_, known)| {
                Relayed::SetPolicy(id, known.policy.clone())
            })
        }),
        ("relay a close", |c| Relayed::Close(c.partition(c.group()))),
        ("relay a removal", |c| {
            Relayed::Remove(c.partition(c.group()))
        }),
        ("relay an append", |c| {
            Relayed::Append(c.partition(c.group()), block(1, 100))
        }),
        ("relay progress", |c| {
            let partition = c.partition(c.backlog());
            Relayed::Complete {
                partition,
                done: first_record(partition),
                dead: 0,
                filtered: 0,
            }
        }),
        ("relay a skipped chunk", |c| Relayed::SkipChunk(c.chunk())),
        ("relay a marker", |_| Relayed::Marker(Index(1))),
    ]
}

fn entries() -> Cases<Entry> {
    vec![
        ("restart a node", |c| {
            c.load_other_node(1);
            Entry::NodeUp {
                node: OTHER_NODE,
                name: "other".into(),
                nonce: 2,
            }
        }),
        ("mark the log", |_| Entry::MARKER),
        ("append and progress in a data group", |c| {
            let partition = c.partition(c.group());
            let commands = vec![
                Command::Append {
                    partition,
                    block: block(1, 100),
                },
                Command::Progress {
                    partition,
                    done: first_record(partition),
                },
            ];
            Entry::Direct {
                incarnation: c.node,
                relay_end: 0,
                first: 1,
                commands,
            }
        }),
    ]
}

fn online() -> SessionKey {
    user_key(space(), "uown", "online")
}

fn device() -> SessionKey {
    device_key(space(), "down", "device")
}

fn join_of(epoch: Epoch, group: &str) -> Box<GroupJoin> {
    let Command::JoinGroup(join) = join(epoch, group, UNUSED_TOPIC) else {
        unreachable!()
    };
    join
}

fn first_record(partition: PartitionId) -> Vec<Range<u64>> {
    std::iter::once(partition.first_offset()..partition.first_offset() + 1).collect()
}

impl Cluster {
    fn group(&self) -> SpoolId {
        self.state
            .groups()
            .membership(&online(), &shared("gown", &topic("own")))
            .unwrap()
    }

    fn backlog(&self) -> SpoolId {
        self.state.integrations().get(&id("hown")).unwrap().spool
    }

    fn chunk(&self) -> ChunkInfo {
        let partition = self.partition(self.group());
        ChunkInfo {
            partition,
            first: partition.first_offset(),
            records: 1,
            bytes: 5_000,
            time: ClusterTime(0),
            checksum: 0,
        }
    }

    fn forwarded(&self) -> Box<ForwardingReport> {
        let done = first_record(self.partition(self.backlog())).remove(0);
        Box::new(report(self.backlog(), self.node, done))
    }

    fn limit_backlog(&self) -> IntegrationEdit {
        let hook = self.state.integrations().get(&id("hown")).unwrap();
        let settings = IntegrationSettings {
            backlog_bytes: Some(2_000),
            ..hook.settings.clone()
        };
        IntegrationEdit::Update {
            id: hook.id,
            expected: hook.version,
            settings,
        }
    }

    fn update_stream(&self, max_age_secs: u32) -> StreamEdit {
        let expected = self
            .state
            .streams()
            .named(&space(), "stream")
            .unwrap()
            .version;
        StreamEdit::Update {
            space: space(),
            name: "stream".into(),
            expected,
            settings: stream_settings(max_age_secs),
        }
    }

    fn append_within(&mut self, limits: SpoolLimits) -> Command {
        self.run(Command::LimitSpools { node: NODE, limits });
        self.run(append(self.backlog(), 1_000));
        append(self.backlog(), 1_000)
    }

    /// Gives the other node connections with wills, a group and an integration.
    fn load_other_node(&mut self, connections: usize) {
        for number in 0..connections {
            let key = user_key(space(), "fown", &format!("{number:09}"));
            let epoch = Epoch(self.run_on(self.other_node, Command::Claim(persistent_claim(&key))));
            if number == 0 {
                self.run_on(self.other_node, join(epoch, "new", UNUSED_TOPIC));
            }
        }
        self.run_on(self.other_node, add(UNUSED_TOPIC));
        self.run(create_integration(integration_settings(
            "new",
            UNUSED_TOPIC,
        )));
    }

    fn sweep(&mut self, connections: usize) -> Command {
        self.load_other_node(connections);
        self.run(end(OTHER_NODE.0, self.other_node));
        Command::Sweep {
            incarnation: self.other_node,
        }
    }

    /// Adds more than a `batch` of sessions that end after a second. Returns the first.
    fn add_offline_sessions(&mut self, batch: usize) -> SessionNumber {
        let sessions = &mut self.state.persistent_sessions;
        let limits = SessionLimits {
            expiry_secs: 1,
            ..SESSION_LIMITS
        };
        for number in 0..=batch + self.units {
            let number = sessions.begin(
                &Arc::new(key(&format!("{number:09}"))),
                limits,
                LogPosition((1 << 60) + number as u64),
            );
            sessions.disconnect(number, None);
        }
        SessionNumber(LogPosition(1 << 60))
    }

    /// Adds a registry whose issuer has created more users than one step changes.
    fn add_many_users(&mut self) -> SpaceId {
        let large = self.add_registry("large", "folder");
        self.run(access(set_role(large, "common", &[])));
        self.run(access(set_issuer(large, "issuer", "common")));
        for number in 0..SWEEP_BATCH + self.units {
            self.run(access(enroll(large, &format!("m{number}x"))));
        }
        large
    }

    /// Creates a bridge among many retained topics, and returns its first step.
    fn copy_retained(&mut self, filter: &str) -> Command {
        self.search_retained();
        self.run(create_integration(bridge_settings("uplink", filter)));
        let bridge = self.state.integrations().get(&id("uplink")).unwrap();
        integration_edit(IntegrationEdit::CopyRetained {
            id: bridge.id,
            expected: bridge.version,
            inbound: Vec::new(),
        })
    }

    /// Retains more topics than two steps of a search visit. Returns a SUBSCRIBE that can skip none of them.
    fn search_retained(&mut self) -> Command {
        let value = RetainedMessage {
            body: bytes::Bytes::from_static(b"x").into(),
            qos: QoS::AtLeastOnce,
        };
        for number in 0..3 * RETAINED_MISSES + self.units {
            let topic = TopicName::new(&format!("$devices/many/{number}/state")).unwrap();
            self.state.retained.set(space(), &topic, value.clone());
        }
        let update = SessionUpdate::Subscribe(vec![subscription(
            "$devices/many/+/config",
            QoS::AtLeastOnce,
        )]);
        Command::UpdateSession {
            epoch: self.epoch(&online()),
            update,
        }
    }

    /// Fills an offline queue with messages of which only the one at `expired` has expired. Returns one more.
    fn fill_queue(&mut self, expired: usize) -> Command {
        let (key, messages) = (user_key(space(), "fown", "full"), 4 * self.units);
        self.run(Command::LimitSessions(SessionLimits {
            messages: messages as u32,
            ..SESSION_LIMITS
        }));
        let epoch = self.connect(&key);
        self.subscribe(epoch, "$devices/full", QoS::AtLeastOnce);
        self.run(self.release(&key));
        for number in 0..messages {
            let seconds = if number == expired { 1 } else { 1_000 };
            self.run(Command::Publish(self.message(
                &online(),
                "$devices/full",
                seconds,
            )));
        }
        self.run(self.step(2_000));
        Command::Publish(self.message(&online(), "$devices/full", 1_000))
    }

    fn begin_switch(&mut self) -> DataGroupEdit {
        self.run(catalog_edit(
            self.set_labels(space(), &[(SPOOLS_LABEL, "single")]),
        ));
        DataGroupEdit::BeginSwitch([self.group()].into())
    }

    /// Begins a switch, which only the first node has yet to confirm.
    fn switch_up_to_confirmation(&mut self) -> LogPosition {
        let begin = self.begin_switch();
        let began = self.run(data_groups(begin));
        self.run_on(
            self.other_node,
            data_groups(DataGroupEdit::ConfirmSwitch(began)),
        );
        began
    }
}
