//! Runs with two tenants: brokers with users and roles, which share small spool limits while an operator edits them.
//!
//! Their clients replace those of other runs, whose invariants assume fixed permissions and queues that never drop.
//! [`crate::invariant::accounting`] follows their messages instead.

mod bridge;
mod editor;
mod user;

use std::sync::Arc;

use mainstay_core::{
    ids::{Actor, ClientId, Principal, ResourceId, SessionKey, SpaceId},
    state::{
        catalog::{AccessEdit, Change, Credential, Edit, Resource},
        replica::Command,
    },
    time::WallTime,
};

pub(crate) use bridge::Bridge;
use editor::{Account, Tenant};
pub(crate) use user::User;

use mainstay_core::state::catalog::{PARTITIONED, SPOOLS_LABEL};

use crate::{
    client::Client,
    invariant::accounting::{Ledger, LedgerNo},
    params::TenantParams,
    simulation::Simulation,
};

/// Most match several receivers.
pub(crate) const TOPICS: [&str; 5] = [
    "jobs/a",
    "jobs/audit",
    "jobs/news",
    "site/audit",
    "site/news",
];
const PUBLISHERS: usize = 4;
/// The first tenant reserves this group, whose only member has a clean session.
const RESERVED: &str = "spare";

/// The subscribers of each tenant: name, subscription and habit. Each has a user and a role of its own.
const SUBSCRIBERS: [(&str, &str, Habit); 5] = [
    ("worker", "$share/work/jobs/#", Habit::Persistent),
    ("helper", "$share/work/jobs/#", Habit::Clean),
    ("spare", "$share/spare/+/news", Habit::Clean),
    ("auditor", "$share/audit/+/audit", Habit::MostlyOffline),
    ("reader", "+/news", Habit::Persistent),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Habit {
    Clean,
    Persistent,
    /// Persistent, and it abandons its backlog for long periods.
    MostlyOffline,
}

/// Empty in a run without tenants.
#[derive(Debug, Default)]
pub(crate) struct Tenants {
    all: Vec<Tenant>,
    accounts: Vec<Account>,
}

impl Simulation {
    /// Adds the clients, and returns the commands that create their brokers, roles and users.
    pub(crate) fn add_tenants(&mut self, params: TenantParams) -> Vec<Command> {
        self.counts.add("run with tenants");
        let folder = ResourceId::from_random([1; 17]);
        let mut commands = Vec::new();
        for (no, holds) in (0..).zip(params.holds) {
            let id = ResourceId::from_random([2 + no; 17]);
            let mut tenant = Tenant::new(id, holds, self.rng.chance(1, 2));
            // An edit of the labels removes it until that is undone.
            if self.p.data_groups.is_some() {
                tenant
                    .labels
                    .insert(SPOOLS_LABEL.into(), PARTITIONED.into());
            }
            let mut broker = Resource::broker(id, folder.into(), &format!("tenant-{no}"));
            broker.settings.labels = tenant.labels.clone();
            commands.push(Command::create(broker));
            self.tenants.all.push(tenant);
            self.add_users(SpaceId::Broker(id));
        }
        for account in &self.tenants.accounts {
            let (space, role, user) = (account.space, account.role(), account.identity());
            let edits = [
                AccessEdit::SetRole { space, role },
                AccessEdit::CreateUser { space, user },
            ];
            commands.extend(edits.map(|edit| {
                Command::Change(Box::new(Change {
                    at: WallTime(0),
                    edit: Edit::Access(Box::new(edit)),
                    operation: None,
                }))
            }));
        }
        commands
    }

    fn add_users(&mut self, space: SpaceId) {
        self.add_account(space, "writer", None);
        for no in 0..PUBLISHERS {
            let mut client = self.user_client(&format!("writer-{no}"), None, Habit::Clean);
            client.topics = TOPICS.map(str::to_owned).into();
            self.clients.push(client);
        }
        for (name, subscription, habit) in SUBSCRIBERS {
            let is_same = |ledger: &Ledger| ledger.space == space && ledger.text == subscription;
            let ledger = self.ledgers.iter().position(is_same).unwrap_or_else(|| {
                self.ledgers.push(Ledger::new(space, subscription));
                self.ledgers.len() - 1
            });
            let filter = self.ledgers[ledger].filter.to_string();
            self.add_account(space, name, Some(filter));
            let client = self.user_client(name, Some(ledger), habit);
            self.clients.push(client);
        }
    }

    fn add_account(&mut self, space: SpaceId, name: &'static str, reads: Option<String>) {
        let id = ResourceId::from_random([10 + self.tenants.accounts.len() as u8; 17]);
        let mut account = Account::new(space, id, name, reads);
        account.reserves = name == RESERVED && self.tenants.all.len() == 1;
        self.tenants.accounts.push(account);
    }

    /// A client of the newest account.
    fn user_client(&self, client_id: &str, ledger: Option<LedgerNo>, habit: Habit) -> Client {
        let no = self.tenants.accounts.len() - 1;
        let account = &self.tenants.accounts[no];
        let key = SessionKey {
            principal: Principal {
                space: account.space,
                actor: Actor::User(account.id),
            },
            client_id: ClientId(Arc::from(client_id)),
        };
        let credential = Credential::Password(account.password());
        let mut client = Client::new(key, credential, Vec::new(), Vec::new());
        client.user = Some(User::new(no, ledger, habit));
        match habit {
            Habit::Clean => client,
            Habit::Persistent | Habit::MostlyOffline => client.persistent(),
        }
    }
}
