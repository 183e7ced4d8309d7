//! The state of a run, and its loop.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::RangeInclusive,
    rc::Rc,
    sync::Arc,
};

use mainstay_core::{
    ids::{
        Actor, ClientId, Incarnation, Index, LogPosition, NodeId, Principal, ResourceId,
        SessionKey, SpaceId,
    },
    state::{
        catalog::{
            Alias, Credential, FULL_QUEUE_LABEL, GROUP_ORDER_LABEL, HOLD_PUBLISHERS, PARTITIONED,
            Password, Resource, SPOOLS_LABEL,
        },
        data_groups::DataGroupId,
        replica::{Command, Entry, FeatureLevel, Lane, Replica},
        spools::SpoolId,
    },
};

use crate::{
    agenda::{Agenda, Ev},
    client::Client,
    conn::{Conn, ConnNo, Pub, PubNo},
    counts::Counts,
    data_groups::{GroupLog, GroupOperator},
    heal::Healing,
    invariant::{
        accounting::Ledger, clock_error::ClockError, data_groups::GroupHistory,
        integrations::History, last_packets::PromptReconnect, revocation_complete::Revocation,
        shared_groups::Group, streams::StreamHistory, time::Passed, wall_readings::WallReadings,
    },
    link::{Stream, StreamNo},
    net::Net,
    node::Node,
    operator::Operator,
    params::Params,
    plant::Plant,
    raft::Raft,
    rng::Rng,
    tenants::{Bridge, Tenants},
    trace::{Trace, note},
};

/// Between two looks at what holds at all times.
const LOOK: u64 = 100;

/// Everything of a run.
#[derive(Debug)]
pub(crate) struct Simulation {
    pub(crate) now: u64,
    pub(crate) rng: Rng,
    pub(crate) p: Params,
    pub(crate) plant: Option<Plant>,
    pub(crate) agenda: Agenda,
    pub(crate) net: Net,
    pub(crate) raft: Raft,
    pub(crate) group_logs: BTreeMap<DataGroupId, GroupLog>,
    pub(crate) group_operator: GroupOperator,
    pub(crate) group_history: GroupHistory,
    pub(crate) nodes: Vec<Node>,
    pub(crate) streams: BTreeMap<StreamNo, Stream>,
    pub(crate) next_stream: StreamNo,
    pub(crate) clients: Vec<Client>,
    pub(crate) conns: Vec<Conn>,
    pub(crate) pubs: Vec<Pub>,
    /// Empty in a run without shared subscriptions.
    pub(crate) groups: Vec<Group>,
    /// All that were ever created, oldest first.
    pub(crate) integrations: Vec<History>,
    pub(crate) stream_histories: BTreeMap<SpoolId, StreamHistory>,
    pub(crate) reading_user: Option<crate::streams::ReadingUser>,
    /// Messages that the log has dropped at the limits of the groups' spools.
    pub(crate) spool_drops: u64,
    pub(crate) tenants: Tenants,
    pub(crate) bridge: Option<Bridge>,
    /// One for each group and queue of the tenants.
    pub(crate) ledgers: Vec<Ledger>,
    /// How often each message of the tenants has entered a backlog.
    pub(crate) copies: BTreeMap<(SpoolId, PubNo), u32>,
    /// What ended processes have counted as dropped for a missing permission.
    pub(crate) denied_drops: u64,
    /// The newest acknowledged version of each stored topic.
    pub(crate) acked: BTreeMap<(SpaceId, Rc<str>), u64>,
    pub(crate) reconnects: Vec<PromptReconnect>,
    pub(crate) operator: Operator,
    /// An alias of the first device, and what it stands for.
    pub(crate) alias: (String, String),
    pub(crate) revocations: Vec<Revocation>,
    /// The incarnations that run, by the order of NodeUp and NodeDown alone.
    pub(crate) running: BTreeSet<Incarnation>,
    /// Until when each node is hurt by a fault.
    pub(crate) hurt_until: Vec<u64>,
    /// Since when each node has no lease though it could act.
    pub(crate) closed_since: Vec<Option<u64>>,
    pub(crate) passed: Passed,
    pub(crate) clock_error: ClockError,
    pub(crate) wall_readings: WallReadings,
    /// The connection with the last claim in the log, by session.
    pub(crate) claimants: BTreeMap<SessionKey, ConnNo>,
    /// How long all machines were suspended together.
    pub(crate) slept: u64,
    /// When each suspension began, by [`Self::awake`], and its length.
    pub(crate) suspensions: Vec<(u64, u64)>,
    /// When no node's lease was renewed.
    pub(crate) starvations: Vec<RangeInclusive<u64>>,
    order: u64,
    pub(crate) is_healing: bool,
    pub(crate) healing: Healing,
    pub(crate) is_done: bool,
    pub(crate) counts: Counts,
    pub(crate) trace: Trace,
    pub(crate) failed: Option<String>,
}

/// What a run came to.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) failed: Option<String>,
    pub(crate) counts: Counts,
    pub(crate) lines: Vec<String>,
}

/// Runs a seed to its end.
pub(crate) fn run(seed: u64, plant: Option<Plant>, trace: Trace) -> Outcome {
    let mut simulation = Simulation::new(seed, plant, trace);
    simulation.begin();
    while simulation.failed.is_none() && !simulation.is_done {
        let Some((at, ev)) = simulation.agenda.pop() else {
            simulation.violate("sim", "nothing is left to happen");
            break;
        };
        simulation.now = at;
        simulation.happen(ev);
    }
    let awake = simulation.awake();
    simulation.counts.add_many("virtual seconds", awake / 1_000);
    let lines = simulation.trace.lines().map(str::to_owned).collect();
    Outcome {
        failed: simulation.failed,
        counts: simulation.counts,
        lines,
    }
}

impl Simulation {
    fn new(seed: u64, plant: Option<Plant>, trace: Trace) -> Self {
        let mut rng = Rng::new(seed);
        let p = Params::draw(&mut rng);
        let mut simulation = Self {
            now: 0,
            rng,
            plant,
            agenda: Agenda::default(),
            net: Net::new(p.nodes),
            raft: Raft::default(),
            group_logs: BTreeMap::new(),
            group_operator: GroupOperator::default(),
            group_history: GroupHistory::default(),
            nodes: Vec::new(),
            streams: BTreeMap::new(),
            next_stream: 1,
            clients: Vec::new(),
            conns: Vec::new(),
            pubs: Vec::new(),
            groups: Vec::new(),
            integrations: Vec::new(),
            stream_histories: BTreeMap::new(),
            reading_user: None,
            spool_drops: 0,
            tenants: Tenants::default(),
            bridge: None,
            ledgers: Vec::new(),
            copies: BTreeMap::new(),
            denied_drops: 0,
            acked: BTreeMap::new(),
            reconnects: Vec::new(),
            operator: Operator::default(),
            alias: ("one/".to_owned(), String::new()),
            revocations: Vec::new(),
            running: BTreeSet::new(),
            hurt_until: vec![0; p.nodes],
            closed_since: vec![None; p.nodes],
            passed: Passed::default(),
            clock_error: ClockError::default(),
            wall_readings: WallReadings::default(),
            claimants: BTreeMap::new(),
            slept: 0,
            suspensions: Vec::new(),
            starvations: Vec::new(),
            order: 0,
            is_healing: false,
            healing: Healing::default(),
            is_done: false,
            counts: Counts::default(),
            trace,
            failed: None,
            p,
        };
        note!(simulation, "{:?}", simulation.p);
        for n in 0..simulation.p.nodes {
            let node = Node::new(&simulation, n, Arc::from(format!("n{n}")));
            simulation.nodes.push(node);
        }
        let start = simulation.planted(Replica::default());
        simulation.raft.states.push(start);
        simulation
    }

    /// The catalog, the nodes, the clients, and the first appointments.
    fn begin(&mut self) {
        let mut resources = match self.p.tenants {
            Some(params) => self.add_tenants(params),
            None => self.add_registry_and_broker(),
        };
        if self.p.has_streams() {
            resources.extend(self.add_readers());
        }
        self.seed_catalog(resources);
        if self.p.has_streams() {
            self.start_stream_admin();
        }
        for n in 0..self.nodes.len() {
            let at = self.rng.within(0, 300);
            self.agenda.put(at, Ev::Boot(n));
        }
        for c in 0..self.clients.len() {
            let at = self.rng.within(500, 3_000);
            self.agenda.put(at, Ev::Client(c));
        }
        self.agenda.put(1, Ev::RaftTick);
        self.agenda.put(LOOK, Ev::Look);
        let first = self.rng.within(1_500, 4_000);
        self.agenda.put(first, Ev::Fault);
        let first = self.rng.within(2_000, 5_000);
        match self.p.tenants {
            Some(_) => self.agenda.put(first, Ev::Editor),
            None => self.agenda.put(first, Ev::Operator),
        }
        let first = self.rng.within(1_000, 4_000);
        self.agenda.put(first, Ev::MemberEvent);
        self.agenda.put(first, Ev::Members);
        if self.p.integrations.is_some() {
            self.counts.add("run with integrations");
            self.agenda.put(500, Ev::Admin);
        }
        if self.p.data_groups.is_some() {
            self.start_group_operator();
        }
        if self.p.has_outages {
            self.counts.add("run with outages");
            let first = self.rng.within(4_000, 8_000);
            self.agenda.put(first, Ev::Outage);
        }
        if self.p.nodes == 5 {
            self.counts.add("run with five nodes");
        }
        self.counts.add("run");
    }

    fn happen(&mut self, ev: Ev) {
        match ev {
            Ev::Step(n, life, part) => self.step(n, life, part),
            Ev::Feed(n, life) => self.feed(n, life),
            Ev::Mail(mail) => self.handle_mail(*mail),
            Ev::Commit => self.commit_pending(),
            Ev::RaftTick => self.raft_tick(),
            Ev::Dial(n, life, of) => self.dial(n, life, of),
            Ev::Frame(stream, way) => self.frame_arrives(stream, way),
            Ev::StreamLost(n, life, stream) => self.stream_lost(n, life, stream),
            Ev::ToNode(conn) => self.arrives_at_node(conn),
            Ev::ToClient(conn) => self.arrives_at_client(conn),
            Ev::Client(c) => self.client_turn(c),
            Ev::Reconnect(conn) => self.reconnect(conn),
            Ev::Editor => self.editor_turn(),
            Ev::Bridge => self.bridge_turn(),
            Ev::Operator => self.operator_turn(),
            Ev::Admin => self.admin_turn(),
            Ev::StreamAdmin => self.stream_admin_turn(),
            Ev::Fault => self.fault(),
            Ev::Outage => self.outage(),
            Ev::Members => self.step_membership(),
            Ev::MemberEvent => self.member_event(),
            Ev::EndDrain(n, life) => {
                if self.nodes[n].life == life && self.nodes[n].is_alive {
                    self.crash(n, Some(self.now + 100));
                }
            }
            Ev::Boot(n) => self.boot(n),
            Ev::Fetched(n, life, shard, fetch) => self.fetched(n, life, shard, *fetch),
            Ev::ChunkRead(n, life, shard, chunk) => self.chunk_read(n, life, shard, &chunk),
            Ev::ToForwarders(n, life, input) => self.tell_forwarders(n, life, *input),
            Ev::ToTarget(request) => self.arrives_at_target(request),
            Ev::Group(event) => self.handle_group_event(*event),
            Ev::Look => self.look(),
        }
    }

    fn look(&mut self) {
        self.agenda.put(self.now + LOOK, Ev::Look);
        self.watch_streams();
        self.look_at_leases();
        self.look_at_overload();
        self.look_at_bounds();
        self.look_at_deadlines();
        self.look_at_ledgers();
        self.tell_members();
        if self.is_healing {
            self.look_at_healing();
        } else if self.now >= self.p.active {
            self.begin_healing();
        }
    }

    /// Numbers what happens, for questions of before and after.
    pub(crate) fn order(&mut self) -> u64 {
        self.order += 1;
        self.order
    }

    /// A promise was broken; the run ends.
    pub(crate) fn violate(&mut self, promise: impl fmt::Display, what: &str) {
        note!(self, "VIOLATED {promise}: {what}");
        self.failed
            .get_or_insert_with(|| format!("{promise} at {} ms: {what}", self.now));
    }

    /// The resources are made by a node that ends itself.
    fn seed_catalog(&mut self, resources: Vec<Command>) {
        let seeder = NodeId(1);
        // The first entry says who the members are.
        let incarnation = Incarnation(LogPosition::new(Index(2), 0));
        let levels = (2..=FeatureLevel::NEWEST.0).filter(|_| self.p.is_finalized);
        let levels = levels.map(|level| Command::RaiseLevel {
            level: FeatureLevel(level),
        });
        let end = Command::EndNode {
            node: seeder,
            incarnation,
        };
        let commands = levels.chain(resources).chain([end]).collect();
        let up = Entry::NodeUp {
            node: seeder,
            name: "seeder".into(),
            nonce: 1,
        };
        let batch = Entry::Batch {
            incarnation,
            lane: Lane::Work,
            first: 1,
            commands,
        };
        self.bootstrap(vec![up, batch]);
    }

    /// Adds the clients of one registry with two devices and of one broker, and returns the commands that create these.
    fn add_registry_and_broker(&mut self) -> Vec<Command> {
        let id = |n: u8| ResourceId::from_random([n; 17]);
        let (folder, registry, broker) = (id(1), id(2), id(3));
        let (first, second) = (id(4), id(5));
        let password = |n: u8| Password::new(id(n), "x");
        self.alias.1 = format!("$devices/{first}/");
        let mut one = Resource::device(first, registry, "one");
        one.settings.aliases.push(Alias {
            alias: self.alias.0.as_str().into(),
            prefix: self.alias.1.as_str().into(),
        });
        let holds = self.p.holds || self.p.groups.is_some_and(|groups| groups.holds);
        // The label is set only where the default is not wanted.
        let order = self
            .p
            .groups
            .filter(|groups| groups.is_ordered != groups.is_in_registry);
        let order = order.map(|groups| if groups.is_ordered { "device" } else { "none" });
        let is_partitioned = self.p.data_groups.is_some();
        let create = |mut resource: Resource, n| {
            if is_partitioned && resource.space().is_some() {
                resource
                    .settings
                    .labels
                    .insert(SPOOLS_LABEL.into(), PARTITIONED.into());
            }
            if holds && resource.space().is_some() {
                let labels = &mut resource.settings.labels;
                labels.insert(FULL_QUEUE_LABEL.into(), HOLD_PUBLISHERS.into());
            }
            if let Some(order) = order.filter(|_| resource.space().is_some()) {
                let labels = &mut resource.settings.labels;
                labels.insert(GROUP_ORDER_LABEL.into(), order.into());
            }
            Command::create(resource.with_password(password(n)))
        };
        let resources = vec![
            create(Resource::registry(registry, folder.into(), "r"), 10),
            create(one, 11),
            create(Resource::device(second, registry, "two"), 12),
            create(Resource::broker(broker, folder.into(), "b"), 13),
        ];
        let space = SpaceId::Registry(registry);
        let back_end = Principal {
            space,
            actor: Actor::Registry,
        };
        let one = Principal {
            space,
            actor: Actor::Device(first),
        };
        let two = Principal {
            space,
            actor: Actor::Device(second),
        };
        let all = Principal {
            space: SpaceId::Broker(broker),
            actor: Actor::Broker,
        };
        let of = |text: &str| {
            text.replace("{1}", first.as_str())
                .replace("{2}", second.as_str())
        };
        let credential = |n: u8| Credential::Password(id(n));
        let mut add = |principal, n, client: &str, topics: &[&str], filters: &[&str]| {
            let key = SessionKey {
                principal,
                client_id: ClientId(Arc::from(client)),
            };
            let list = |texts: &[&str]| texts.iter().map(|text| of(text)).collect();
            self.clients
                .push(Client::new(key, credential(n), list(topics), list(filters)));
        };
        let down = [
            "$devices/{1}/commands",
            "$devices/{1}/config",
            "$devices/{2}/config/a",
        ];
        let up = [
            "$devices/+/state",
            "$devices/+/events/#",
            "$devices/#",
            "$devices/{1}/state",
        ];
        add(back_end, 10, "back-1", &down, &up);
        add(back_end, 10, "back-2", &down, &up);
        let mine = [
            "$me/device/events",
            "$devices/{1}/state",
            "$me/device/state/x",
        ];
        let to_me = ["$me/device/config", "$me/device/commands/#", "$me/device/+"];
        add(one, 11, "one", &mine, &to_me);
        add(one, 11, "one", &mine, &to_me);
        // Those that know the device by its alias alone.
        let (by_name, to_name) = (
            ["one/commands/x", "one/config"],
            ["one/#", "one/state", "one/+"],
        );
        add(back_end, 10, "back-3", &by_name, &to_name);
        let (by_name, to_name) = (["one/events", "one/state"], ["one/config/#", "one/+"]);
        add(one, 11, "uno", &by_name, &to_name);
        let own = [
            "$devices/{2}/events/y",
            "$devices/{2}/state",
            "$devices/{2}/events",
        ];
        let to_own = ["$devices/{2}/config/#", "$devices/{2}/commands"];
        add(two, 12, "two", &own, &to_own);
        let kept = |principal, n, client: &str, topics: &[&str], filters: &[&str]| {
            let key = SessionKey {
                principal,
                client_id: ClientId(Arc::from(client)),
            };
            let list = |texts: &[&str]| texts.iter().map(|text| of(text)).collect();
            Client::new(key, credential(n), list(topics), list(filters)).persistent()
        };
        let keepers = [
            kept(back_end, 10, "keeper", &down, &up),
            kept(all, 13, "keeper", &["a", "b/1"], &["b/+", "#", "a"]),
            kept(all, 13, "keeper-2", &["b/2", "k"], &["b/1", "k", "+"]),
            kept(all, 13, "brief", &["a", "c/x/y"], &["+", "c/#", "b/+"]).brief(),
        ];
        let topics = ["a", "b/1", "b/2", "c/x/y"];
        let filters = ["b/+", "#", "a", "b/1", "c/#", "+/x/y"];
        for client in ["p", "q", "r", "s", "p", "q"] {
            add(all, 13, client, &topics, &filters);
        }
        self.clients.extend(keepers);
        match self.p.groups {
            Some(groups) if groups.is_in_registry => self.add_workers(back_end, credential(10)),
            Some(_) => self.add_workers(all, credential(13)),
            None => {}
        }
        resources
    }
}
