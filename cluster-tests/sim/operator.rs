//! Somebody who takes credentials away and gives them back, through any node.
//!
//! One change at a time: asked, applied, in force everywhere, then taken back. What became of one without an answer is
//! not known, so taking back is tried until the agreed state has every credential again.

use mainstay_core::{
    ids::{Actor, Index, Principal, ResourceId},
    state::{
        catalog::{Change, Credential, Edit, Password},
        replica::{Command, Outcome},
    },
};

use crate::{
    agenda::Ev,
    node::{ControlIn, NodeNo},
    simulation::Simulation,
    trace::note,
};

/// How long an answer is waited for: a stuck node has ended by then.
const IDLE_READER_DELAY: u64 = 12_000;

/// What is taken away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum What {
    /// A password of a resource.
    Password(ResourceId, ResourceId),
    /// A registry accepts no connection.
    Registry(ResourceId),
}

/// How far it has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    /// The command was given to a node.
    Asked,
    /// It is applied there; the barrier of this index is waited for.
    Applied(Index),
    /// It is in force everywhere, and stays so until the moment.
    Revoked(u64),
    /// It is to be taken back; a command for that is under way.
    Restoring,
}

/// The operator of a run.
#[derive(Debug, Default)]
pub(crate) struct Operator {
    stage: Stage,
    what: Option<What>,
    /// Names the newest command or barrier; answers to older ones are ignored.
    reply: u64,
    since: u64,
}

impl Simulation {
    pub(crate) fn operator_turn(&mut self) {
        let wait = self
            .rng
            .within(50, if self.is_healing { 200 } else { 2_000 });
        self.agenda.put(self.now + wait, Ev::Operator);
        let is_late = self.now > self.operator.since + IDLE_READER_DELAY;
        match self.operator.stage {
            Stage::Idle if self.is_healing => {
                if let Some(what) = self.missing() {
                    self.operator.what = Some(what);
                    self.restore();
                }
            }
            Stage::Idle => {
                if self.rng.chance(1, 2) {
                    self.take_away();
                }
            }
            Stage::Asked | Stage::Applied(_) if is_late => self.restore(),
            Stage::Asked | Stage::Applied(_) => {}
            Stage::Revoked(until) if self.now >= until || self.is_healing => self.restore(),
            Stage::Revoked(_) => {}
            Stage::Restoring if self.now > self.operator.since + 1_500 => self.restore(),
            Stage::Restoring => {}
        }
    }

    /// Whether the agreed state has every credential.
    pub(crate) fn has_all_credentials(&self) -> bool {
        self.missing().is_none()
    }

    fn missing(&self) -> Option<What> {
        let catalog = self.truth().catalog();
        self.clients.iter().find_map(|client| {
            let principal = client.key.principal;
            if catalog.is_disabled(&principal) {
                return Some(What::Registry(resource(&principal, true)));
            }
            let Credential::Password(password) = client.credential else {
                return None;
            };
            let has = catalog.has_credential(&principal, client.credential);
            (!has).then(|| What::Password(resource(&principal, false), password))
        })
    }

    fn take_away(&mut self) {
        let c = self.rng.place(self.clients.len());
        let client = &self.clients[c];
        let principal = client.key.principal;
        let Credential::Password(password) = client.credential else {
            return;
        };
        let what = if self.rng.chance(1, 4)
            && matches!(principal.actor, Actor::Registry | Actor::Device(_))
        {
            What::Registry(resource(&principal, true))
        } else {
            What::Password(resource(&principal, false), password)
        };
        self.operator.what = Some(what);
        self.counts.add(match what {
            What::Password(..) => "operator removes a credential",
            What::Registry(_) => "operator disables a registry",
        });
        let edit = match what {
            What::Password(owner, password) => Edit::RemovePassword { owner, password },
            What::Registry(registry) => Edit::SetDisabled {
                registry,
                disabled: true,
            },
        };
        self.operator.stage = Stage::Asked;
        self.ask_some_node(edit);
    }

    fn restore(&mut self) {
        let Some(what) = self.operator.what else {
            return;
        };
        let edit = match what {
            What::Password(owner, password) => Edit::AddPassword {
                owner,
                password: Password::new(password, "x"),
            },
            What::Registry(registry) => Edit::SetDisabled {
                registry,
                disabled: false,
            },
        };
        self.operator.stage = Stage::Restoring;
        self.ask_some_node(edit);
    }

    fn ask_some_node(&mut self, edit: Edit) {
        self.operator.since = self.now;
        self.operator.reply += 1;
        let n = self.some_expected();
        note!(self, "the operator asks n{n}: {edit:?}");
        let change = Change {
            at: self.time_of_day(n),
            edit,
            operation: None,
        };
        let command = Box::new(Command::Change(Box::new(change)));
        self.tell_control(n, ControlIn::Command(self.operator.reply, command));
    }

    /// A node answers a command.
    pub(crate) fn operator_answered(&mut self, n: NodeNo, reply: u64, outcome: Outcome) {
        if reply != self.operator.reply {
            return;
        }
        match (self.operator.stage, outcome) {
            (Stage::Asked, Outcome::Done(position)) => {
                self.operator.stage = Stage::Applied(position.index());
                self.operator.reply += 1;
                let barrier = ControlIn::Barrier(self.operator.reply, position.index());
                self.tell_control(n, barrier);
            }
            (Stage::Restoring, Outcome::Done(_) | Outcome::Unchanged) => {
                self.counts.add("operator gave a credential back");
                self.operator.stage = Stage::Idle;
            }
            _ => {}
        }
    }

    /// Every node that is up has reported the index.
    pub(crate) fn operator_reached(&mut self, reply: u64) {
        if reply != self.operator.reply {
            return;
        }
        if let Stage::Applied(index) = self.operator.stage {
            self.counts.add("revocation in force everywhere");
            self.counts.add_many(
                "milliseconds of revocations",
                self.now - self.operator.since,
            );
            let span = self.rng.within(0, 2_500);
            self.operator.stage = Stage::Revoked(self.now + span);
            self.revocation_in_force(index);
        }
    }
}

/// The resource of a principal, or its space's.
fn resource(principal: &Principal, is_space: bool) -> ResourceId {
    use mainstay_core::ids::SpaceId;
    match (principal.actor, principal.space) {
        (Actor::Device(id) | Actor::User(id), _) if !is_space => id,
        (_, SpaceId::Registry(id) | SpaceId::Broker(id)) => id,
    }
}
