//! All names of one canonical topic, for finding its subscribers outside the message path.

use crate::{
    ids::{Actor, Principal, SpaceId},
    state::catalog::{
        alias_names::{DeviceTopic, is_plain_name_taken},
        catalog::Catalog,
        topic_form::TopicForm,
    },
};

#[derive(Debug)]
pub struct TopicNames<'t> {
    topic: &'t str,
    is_plain_taken: bool,
    aliases: Vec<String>,
    /// Who may read the topic through its aliases.
    alias_reader: Option<Actor>,
}

impl<'t> TopicNames<'t> {
    pub fn new(space: &SpaceId, topic: &'t str, catalog: &Catalog) -> Self {
        let device = DeviceTopic::read(topic).filter(|_| matches!(space, SpaceId::Registry(_)));
        let aliases = device.iter().flat_map(|device| device.names(catalog));
        Self {
            topic,
            is_plain_taken: is_plain_name_taken(space, topic, catalog),
            aliases: aliases.map(|parts| parts.concat()).collect(),
            alias_reader: device.map(|device| device.reader()),
        }
    }

    pub fn canonical(&self) -> &'t str {
        self.topic
    }

    pub(crate) fn aliases(&self) -> &[String] {
        &self.aliases
    }

    /// What a subscription of this principal has to match. The rules of a user apply in addition.
    pub fn of(&self, principal: &Principal) -> impl Iterator<Item = (TopicForm, &str)> {
        let own = TopicForm::OWN.into_iter();
        let own = own.filter(|form| !(self.is_plain_taken && *form == TopicForm::Plain));
        let reads_aliases = self.alias_reader == Some(principal.topic_actor());
        let aliases = self.aliases.iter().filter(move |_| reads_aliases);
        own.map(|form| (form, self.topic))
            .chain(aliases.map(|name| (TopicForm::Alias, name.as_str())))
    }
}
