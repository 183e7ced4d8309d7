//! What a seed decides before the run begins: sizes, bounds, how bad the simulation is.

use std::time::Duration;

use mainstay_core::{limits::Limits, state::spools::SpoolLimits, time::Timing};

use crate::rng::Rng;

/// Shards of each node.
pub(crate) const SHARDS: u8 = 2;
/// A send window above the default one of persistent sessions.
pub(crate) const LARGE_WINDOW: u16 = 400;

/// The parameters of one run. Times are virtual milliseconds.
#[derive(Clone, Debug)]
pub(crate) struct Params {
    pub(crate) nodes: usize,
    pub(crate) timing: Timing,
    pub(crate) limits: Limits,
    /// How long faults and workload last, before all is healed.
    pub(crate) active: u64,
    /// Between two operations of one client, at most.
    pub(crate) think: u64,
    /// Between two faults, at most; 0: a run without faults.
    pub(crate) fault_every: u64,
    /// Whether a crash can be seen by a refused connection.
    pub(crate) hint: bool,
    /// Whether faults may take a majority at once.
    pub(crate) is_wild: bool,
    /// Longest delay of a message between nodes.
    pub(crate) delay: u64,
    /// One in so many steps of a part is followed by a long pause of it.
    pub(crate) stall_one_in: u64,
    /// Of 1,000 proposals and answers of the consensus, so many are lost.
    pub(crate) loss: u64,
    /// Of 1,000 proposals, so many come out of order.
    pub(crate) disorder: u64,
    /// Bytes that wait for a link above which the driver calls it full.
    pub(crate) link_bytes: usize,
    /// Bytes on their way to a client that its socket takes.
    pub(crate) socket_bytes: usize,
    /// Of 100 queued messages whose contents are in memory, so many are put away each time that entries are applied.
    pub(crate) away: u64,
    /// Whether the broker holds its publishers while a queue is full; queues are then short.
    pub(crate) holds: bool,
    /// When nodes learn the members of their group.
    pub(crate) members_after: u64,
    /// Whether all machines may be suspended together.
    pub(crate) sleeps: bool,
    /// Whether wall clocks jump. Otherwise they are exact, and excuse neither a late message nor a lost one.
    pub(crate) has_clock_jumps: bool,
    /// Whether all nodes crash or pause together, while messages with an expiry wait.
    pub(crate) has_outages: bool,
    /// Between two events that change the members, at most; 0: there are none.
    pub(crate) members_every: u64,
    /// Whether the cluster may still be restored from a backup.
    pub(crate) restores: bool,
    pub(crate) max_voters: usize,
    /// Whether the cluster is at the newest feature level from the beginning.
    pub(crate) is_finalized: bool,
    /// Whether clients use MQTT 5 too, once the feature level allows it.
    pub(crate) mqtt5: bool,
    /// `None`: a run without shared subscriptions.
    pub(crate) groups: Option<GroupParams>,
    /// `None`: a run without integrations.
    pub(crate) integrations: Option<IntegrationParams>,
    /// `None`: a run with one registry and one broker, and without users.
    pub(crate) tenants: Option<TenantParams>,
    /// `None`: a run without data groups.
    pub(crate) data_groups: Option<DataGroupParams>,
    /// Microseconds in which each node applies a command, in a run without faults whose clients overload the cluster. Otherwise
    /// empty: apply then takes no time.
    pub(crate) apply_costs: Vec<u64>,
    /// In such a run, no lease is renewed for some seconds.
    pub(crate) starves: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct DataGroupParams {
    /// Between two changes of their number or of a label, at most.
    pub(crate) change_every: u64,
    /// One in so many turns of the operator disturbs a group.
    pub(crate) fault_one_in: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TenantParams {
    /// Whether each tenant holds publishers, unless its label was edited.
    pub(crate) holds: [bool; 2],
    pub(crate) spool_bytes: u64,
    /// Between two edits, at most.
    pub(crate) edit_every: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct IntegrationParams {
    /// The most bytes that a forwarder reads ahead. A node's own share is never reached here.
    pub(crate) share: usize,
    /// Whether each has a transform. Some of those of tenants then republish.
    pub(crate) transforms: bool,
    /// Whether there are streams, with readers and replays.
    pub(crate) streams: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupParams {
    /// Otherwise they are in the broker.
    pub(crate) is_in_registry: bool,
    pub(crate) is_ordered: bool,
    /// Whether a full spool holds its publishers; otherwise it drops.
    pub(crate) holds: bool,
    pub(crate) spool_bytes: u64,
    /// Whether a member may stop acknowledging until its node closes it.
    pub(crate) stalls: bool,
}

impl Params {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let calm = rng.chance(1, 20);
        let holds = rng.chance(1, 4);
        let mut params = Self {
            nodes: *rng.pick(&[1, 2, 3, 3, 3, 3, 3, 4, 5, 5]),
            timing: Timing::default(),
            limits: limits(rng),
            active: rng.within(8_000, 20_000),
            think: *rng.pick(&[80, 150, 300, 600]),
            fault_every: if calm {
                0
            } else {
                *rng.pick(&[700, 1_500, 3_000, 6_000])
            },
            hint: rng.chance(2, 3),
            is_wild: rng.chance(1, 8),
            delay: *rng.pick(&[2, 5, 20, 60]),
            stall_one_in: if calm {
                u64::MAX
            } else {
                *rng.pick(&[2_000, 5_000, 20_000])
            },
            loss: if calm { 0 } else { *rng.pick(&[0, 5, 30, 100]) },
            disorder: if calm { 0 } else { *rng.pick(&[0, 20, 100]) },
            link_bytes: *rng.pick(&[1_024, 16 * 1_024, 1_024 * 1_024]),
            socket_bytes: *rng.pick(&[512, 4_096, 65_536]),
            away: *rng.pick(&[0, 10, 50, 100]),
            holds,
            members_after: *rng.pick(&[0, 0, 0, 4_000, 12_000, u64::MAX]),
            sleeps: rng.chance(1, 4),
            has_clock_jumps: false,
            has_outages: false,
            members_every: *rng.pick(&[0, 1_500, 3_000, 6_000]),
            restores: rng.chance(1, 3),
            max_voters: *rng.pick(&[3, 3, 5]),
            is_finalized: rng.chance(3, 4),
            mqtt5: rng.chance(3, 4),
            groups: None,
            integrations: None,
            tenants: None,
            data_groups: None,
            apply_costs: Vec::new(),
            starves: false,
        };
        if calm && rng.chance(1, 2) {
            params.members_every = 0;
        }
        if holds {
            params.limits.queue_messages = 24;
        }
        if params.is_finalized && rng.chance(3, 5) {
            params.groups = Some(groups(rng, holds));
        }
        // A generator of its own, so that the runs without integrations do not depend on these draws.
        let mut own = Rng::new(rng.clone().next());
        let has_integrations = params.is_finalized && own.chance(2, 5);
        if params.is_finalized && own.chance(1, 4) {
            params.tenants = Some(TenantParams {
                holds: [own.chance(1, 2), own.chance(1, 4)],
                spool_bytes: own.pick(&[4, 8, 16]) * 1024,
                edit_every: *own.pick(&[300, 1_000, 4_000]),
            });
            (params.groups, params.holds) = (None, false);
            params.limits.queue_messages = 24;
        }
        if has_integrations || params.tenants.is_some() {
            let share = *own.pick(&[1_024, 16 * 1_024, usize::MAX]);
            params.integrations = Some(IntegrationParams {
                share,
                transforms: false,
                streams: false,
            });
        }
        if (params.groups.is_some() || params.integrations.is_some()) && (calm || own.chance(1, 2))
        {
            params.data_groups = Some(DataGroupParams {
                change_every: *own.pick(&[2_000, 6_000, 60_000]),
                fault_one_in: *own.pick(&[30, 100, 400]),
            });
        }
        if let Some(integrations) = &mut params.integrations {
            integrations.transforms = own.chance(1, 3);
        }
        if params.is_finalized
            && params.tenants.is_none()
            && params.data_groups.is_none()
            && own.chance(1, 8)
        {
            params.overload(&mut own);
        } else if let Some(integrations) = &mut params.integrations {
            integrations.streams = own.chance(1, 3);
            if params.data_groups.is_some() && own.chance(1, 6) {
                params.stall_only_data_groups();
            }
        }
        if params.fault_every > 0 {
            params.has_clock_jumps = own.chance(1, 2);
            params.has_outages = params.is_finalized && params.mqtt5 && own.chance(1, 2);
        }
        params
    }

    fn remove_faults(&mut self) {
        (self.fault_every, self.members_every, self.stall_one_in) = (0, 0, u64::MAX);
        (self.loss, self.disorder, self.delay) = (0, 0, self.delay.min(5));
    }

    /// Any other fault would excuse a late record or a will, and so hide what a stalled group causes.
    fn stall_only_data_groups(&mut self) {
        self.remove_faults();
        self.data_groups = Some(DataGroupParams {
            change_every: 60_000,
            fault_one_in: 100,
        });
    }

    fn overload(&mut self, rng: &mut Rng) {
        self.remove_faults();
        (self.active, self.think) = (12_000, 15);
        if !self.holds {
            // The model expects no drops, and a few seconds of this load would fill the small queue of an offline session.
            self.limits.queue_messages = Limits::default().queue_messages;
        }
        let costs = (0..self.nodes).map(|_| *rng.pick(&[100, 2_000, 6_000]));
        self.apply_costs = costs.collect();
        self.starves = rng.chance(1, 2);
        if self.starves {
            // A node cannot pause before it knows the voters.
            self.members_after = 0;
        }
    }

    pub(crate) fn is_overloaded(&self) -> bool {
        !self.apply_costs.is_empty()
    }

    pub(crate) fn has_transforms(&self) -> bool {
        self.integrations.is_some_and(|params| params.transforms)
    }

    pub(crate) fn has_streams(&self) -> bool {
        self.integrations.is_some_and(|params| params.streams)
    }

    /// `life`: some starts of a node are with changed settings.
    pub(crate) fn spool_limits(&self, life: u64) -> SpoolLimits {
        self.spool_bytes()
            .map_or_else(SpoolLimits::default, |bytes| {
                let spool_bytes = bytes * (1 + life / 2 % 2);
                SpoolLimits {
                    spool_bytes,
                    space_bytes: spool_bytes * 3 / 2,
                    cluster_bytes: spool_bytes * 2,
                }
            })
    }

    /// `None`: no limit that spools share is reached.
    pub(crate) fn spool_bytes(&self) -> Option<u64> {
        let of_tenants = self.tenants.map(|tenants| tenants.spool_bytes);
        of_tenants.or(self.groups.map(|groups| groups.spool_bytes))
    }

    /// Of a payload. Those of tenants are small, so that the size of a backlog says which one should lose messages.
    pub(crate) fn max_padding(&self) -> usize {
        if self.tenants.is_some() { 200 } else { 5_000 }
    }

    /// Whether nothing disturbs the cluster clock: no fault, no change of members, and quick commits.
    pub(crate) fn is_steady(&self) -> bool {
        self.fault_every == 0 && self.members_every == 0 && self.delay <= 5 && !self.is_overloaded()
    }
}

/// `holds_queues`: one label decides for queues and spools.
fn groups(rng: &mut Rng, holds_queues: bool) -> GroupParams {
    let holds = holds_queues || rng.chance(1, 2);
    // A chunk is a sixteenth. Most spools that drop are too large to fill, so that every loss is found.
    let kib: &[u64] = match holds {
        true => &[2, 16, 64],
        false => &[4, 256, 256, 1 << 20],
    };
    GroupParams {
        is_in_registry: rng.chance(1, 3),
        is_ordered: rng.chance(1, 2),
        holds,
        spool_bytes: rng.pick(kib) * 1024,
        stalls: rng.chance(1, 6),
    }
}

/// Small, so that every bound is met.
fn limits(rng: &mut Rng) -> Limits {
    Limits {
        max_payload: 8 * 1024,
        max_inbound_inflight: *rng.pick(&[2, 4, 16]),
        send_window: *rng.pick(&[2, 4, 16]),
        backend_send_window: *rng.pick(&[None, None, Some(8), Some(LARGE_WINDOW)]),
        soft_messages: *rng.pick(&[4, 16]),
        soft_bytes: *rng.pick(&[2 * 1024, 16 * 1024]),
        hard_messages: 400,
        hard_bytes: 128 * 1024,
        unread_bytes: *rng.pick(&[192 * 1024, 1024 * 1024]),
        no_progress_timeout: Duration::from_secs(*rng.pick(&[3, 10])),
        max_subscriptions: 24,
        read_budget: 1024,
        // Slow from 62 on.
        queue_messages: 1_000,
        ..Limits::default()
    }
}
