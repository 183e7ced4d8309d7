//! The operator of tenants, who makes mistakes in roles, users and labels, and undoes them.
//!
//! Like the admin of integrations, it decides by the agreed state and waits for no response. While all heals it only undoes.

use std::{collections::BTreeMap, sync::Arc};

use mainstay_core::{
    ids::{Index, ResourceId, SpaceId},
    state::catalog::{
        AccessEdit, Catalog, Edit, FULL_QUEUE_LABEL, GROUP_ORDER_LABEL, HOLD_PUBLISHERS,
        IdentitySettings, IdentityUpdate, Password, Rule, RuleAction, RuleFilter, Settings,
        UserRole,
    },
};

use crate::{
    agenda::Ev, client::ClientNo, control::NO_REPLY, node::ControlIn, simulation::Simulation,
    tenants::TOPICS,
};

/// Plus the index of an edit, the reply number of the barrier after it.
const BARRIER_REPLY: u64 = NO_REPLY + 1;

pub(super) type AccountNo = usize;
type Labels = BTreeMap<Arc<str>, Arc<str>>;

/// A broker as it is meant to be.
#[derive(Debug)]
pub(super) struct Tenant {
    id: ResourceId,
    pub(super) labels: Labels,
}

/// A user and its role, as they are meant to be.
#[derive(Debug)]
pub(super) struct Account {
    pub(super) space: SpaceId,
    pub(super) id: ResourceId,
    name: &'static str,
    /// The filter that it may read. Without one it may publish.
    reads: Option<String>,
    /// Whether its role reserves the group of its name.
    pub(super) reserves: bool,
    rules: RuleHistory,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RuleHistory {
    /// No node has enforced rules that restrict the account since this order.
    IntendedSince(u64),
    /// The last edit. A node may enforce such rules.
    EditedAt(Index),
}

impl Tenant {
    pub(super) fn new(id: ResourceId, holds: bool, is_ordered: bool) -> Self {
        let hold = holds.then_some((FULL_QUEUE_LABEL, HOLD_PUBLISHERS));
        let order = is_ordered.then_some((GROUP_ORDER_LABEL, "device"));
        let labels = hold.into_iter().chain(order);
        Self {
            id,
            labels: labels
                .map(|(key, value)| (key.into(), value.into()))
                .collect(),
        }
    }

    fn set_labels(&self, catalog: &Catalog, labels: Labels) -> Option<Edit> {
        let broker = catalog.get(&self.id)?;
        (broker.settings.labels != labels).then(|| Edit::Update {
            id: self.id,
            expected: broker.version,
            settings: Box::new(Settings {
                labels,
                ..broker.settings.clone()
            }),
        })
    }

    fn undo(&self, catalog: &Catalog) -> Option<Edit> {
        self.set_labels(catalog, self.labels.clone())
    }
}

impl Account {
    pub(super) fn new(
        space: SpaceId,
        id: ResourceId,
        name: &'static str,
        reads: Option<String>,
    ) -> Self {
        Self {
            space,
            id,
            name,
            reads,
            reserves: false,
            rules: RuleHistory::IntendedSince(0),
        }
    }

    pub(super) fn password(&self) -> ResourceId {
        self.id
    }

    pub(super) fn role(&self) -> UserRole {
        let access = self.rule(true, self.reads.as_deref().unwrap_or("#"));
        let join = self.reserves.then(|| Rule {
            action: RuleAction::Join,
            ..self.rule(true, self.name)
        });
        UserRole {
            name: self.name.into(),
            description: "".into(),
            rules: join.into_iter().chain([access]).collect(),
        }
    }

    pub(super) fn identity(&self) -> IdentityUpdate {
        IdentityUpdate {
            id: self.id,
            settings: IdentitySettings {
                login: self.name.into(),
                roles: vec![self.name.into()],
                ..IdentitySettings::default()
            },
            description: None,
            passwords: Some(vec![Password::new(self.password(), "x")]),
        }
    }

    fn rule(&self, is_allowed: bool, filter: &str) -> Rule {
        Rule {
            is_allowed,
            action: match self.reads {
                Some(_) => RuleAction::Read,
                None => RuleAction::Publish,
            },
            filter: RuleFilter::new(filter).expect("the workload has valid filters"),
        }
    }

    fn undo(&self, catalog: &Catalog) -> Option<Edit> {
        let (space, role, update) = (self.space, self.role(), self.identity());
        let edit = if **catalog.role(&space, self.name)? != role {
            AccessEdit::SetRole { space, role }
        } else if catalog.identity(&self.id)?.settings != update.settings
            || catalog.get(&self.id)?.passwords.is_empty()
        {
            let expected = None;
            AccessEdit::UpdateIdentity { update, expected }
        } else {
            return None;
        };
        Some(Edit::Access(Box::new(edit)))
    }

    /// Whether an edit may cost the account messages; `None` if it is of another account. A subscriber loses none by a mistake that
    /// refuses its whole subscription, but only by a rule that denies single topics.
    fn is_restricted_by(&self, edit: &AccessEdit) -> Option<bool> {
        let (rules, is_intended) = match edit {
            AccessEdit::SetRole { space, role }
                if (*space, &*role.name) == (self.space, self.name) =>
            {
                (&role.rules, *role == self.role())
            }
            AccessEdit::UpdateIdentity { update, .. } if update.id == self.id => {
                (&update.settings.rules, !update.settings.roles.is_empty())
            }
            _ => return None,
        };
        Some(rules.iter().any(|rule| !rule.is_allowed) || self.reads.is_none() && !is_intended)
    }
}

impl Simulation {
    pub(crate) fn editor_turn(&mut self) {
        let longest = self.p.tenants.map_or(0, |params| params.edit_every);
        let longest = if self.is_healing { 200 } else { longest };
        let next = self.now + self.rng.within(10, longest);
        self.agenda.put(next, Ev::Editor);
        self.await_undone_rules();
        let mut undos = self.undos();
        if self.is_healing {
            undos.into_iter().for_each(|edit| self.submit_edit(edit));
        } else if self.rng.chance(undos.len() as u64, 3) {
            self.counts.add("operator undoes an edit");
            let at = self.rng.place(undos.len());
            self.submit_edit(undos.swap_remove(at));
        } else if self.rng.chance(1, 5) {
            self.edit_labels();
        } else {
            self.edit_account();
        }
    }

    pub(crate) fn are_edits_undone(&self) -> bool {
        self.undos().is_empty()
    }

    fn undos(&self) -> Vec<Edit> {
        let (tenants, catalog) = (&self.tenants, self.truth().catalog());
        let labels = tenants.all.iter().filter_map(|one| one.undo(catalog));
        let accounts = tenants.accounts.iter().filter_map(|one| one.undo(catalog));
        labels.chain(accounts).collect()
    }

    fn edit_labels(&mut self) {
        let tenant = self.rng.pick(&self.tenants.all);
        let other = Tenant::new(tenant.id, self.rng.chance(1, 2), self.rng.chance(1, 2));
        if let Some(edit) = tenant.set_labels(self.truth().catalog(), other.labels) {
            self.counts.add("operator changes labels");
            self.submit_edit(edit);
        }
    }

    fn edit_account(&mut self) {
        let account = self.rng.pick(&self.tenants.accounts);
        let (mut role, mut update) = (account.role(), account.identity());
        let topic = *self.rng.pick(&TOPICS);
        let denial = account.rule(false, topic);
        let name = match self.rng.below(6) {
            0 => {
                role.rules = vec![account.rule(true, "typo/only/#")];
                "operator mistypes a role"
            }
            1 => {
                role.rules.insert(0, denial);
                "operator narrows a role"
            }
            2 => {
                update.settings.rules.push(denial);
                "operator narrows a user"
            }
            3 => {
                update.settings.roles.clear();
                "operator takes a role from a user"
            }
            4 => {
                update.settings.is_disabled = true;
                "operator disables a user"
            }
            _ => {
                update.passwords = Some(Vec::new());
                "operator removes the password of a user"
            }
        };
        let (space, expected) = (account.space, None);
        let edit = match role == account.role() {
            true => AccessEdit::UpdateIdentity { update, expected },
            false => AccessEdit::SetRole { space, role },
        };
        self.counts.add(name);
        self.submit_edit(Edit::Access(Box::new(edit)));
    }

    /// The log has applied an edit.
    pub(crate) fn follow_access_edit(&mut self, index: Index, edit: &AccessEdit) {
        for no in 0..self.tenants.accounts.len() {
            let account = &mut self.tenants.accounts[no];
            let Some(restricts) = account.is_restricted_by(edit) else {
                continue;
            };
            if restricts || matches!(account.rules, RuleHistory::EditedAt(_)) {
                account.rules = RuleHistory::EditedAt(index);
            }
            let mut users = self.clients.iter().filter_map(|client| client.user);
            let Some(ledger) = users
                .find(|user| user.account == no)
                .and_then(|user| user.ledger)
            else {
                continue;
            };
            if restricts {
                self.note_restriction(ledger);
            }
        }
    }

    /// As the API does before it responds to an edit.
    fn await_undone_rules(&mut self) {
        for no in 0..self.tenants.accounts.len() {
            let account = &self.tenants.accounts[no];
            if let RuleHistory::EditedAt(index) = account.rules
                && account.undo(self.truth().catalog()).is_none()
            {
                let n = self.some_expected();
                self.tell_control(n, ControlIn::Barrier(BARRIER_REPLY + index.0, index));
            }
        }
    }

    /// Every node that is up has reported the index of a barrier.
    pub(crate) fn editor_reached(&mut self, reply: u64) {
        let edit = RuleHistory::EditedAt(Index(reply.wrapping_sub(BARRIER_REPLY)));
        for no in 0..self.tenants.accounts.len() {
            let account = &self.tenants.accounts[no];
            if account.rules == edit && account.undo(self.truth().catalog()).is_none() {
                self.tenants.accounts[no].rules = RuleHistory::IntendedSince(self.order());
            }
        }
    }

    /// Whether some node may have enforced rules that restrict a client, at this order or later.
    pub(crate) fn was_restricted(&self, c: ClientNo, since: u64) -> bool {
        self.clients[c]
            .user
            .is_some_and(|user| match self.tenants.accounts[user.account].rules {
                RuleHistory::IntendedSince(order) => order > since,
                RuleHistory::EditedAt(_) => true,
            })
    }
}
