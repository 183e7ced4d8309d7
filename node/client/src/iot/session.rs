//! One command's connection to the API, and how its answers are printed.

use std::{
    io::{self, IsTerminal},
    sync::OnceLock,
};

use prost::Message;
use prost_reflect::{DynamicMessage, Kind, Value as Field};
use tonic::Code;

use super::{Error, fields, limit::Limit, single_broker};
use crate::{
    api::{self, ApiClient, Dynamic, Settings},
    output::{Names, Printer, Table, Value, note, of_message, warn_of_missing_nodes},
};

/// As many as the API gives at once.
pub(super) const PAGE: usize = 1_000;

/// What every command needs.
#[derive(Debug)]
pub(crate) struct Session<'a> {
    api: ApiClient,
    settings: &'a Settings,
    printer: &'a Printer,
    /// Unset until [`Self::check_single_broker`] has decided.
    omits_ids: OnceLock<bool>,
}

/// A column: its header, and the field that it shows.
pub(super) type Column = (&'static str, &'static str);

impl<'a> Session<'a> {
    pub(crate) fn open(settings: &'a Settings, printer: &'a Printer) -> Result<Self, Error> {
        Ok(Self {
            api: ApiClient::connect(settings)?,
            settings,
            printer,
            omits_ids: OnceLock::from(false),
        })
    }

    /// As [`Self::open`], but tables and messages omit IDs once [`Self::check_single_broker`] has found a single broker.
    pub(crate) fn open_concise(
        settings: &'a Settings,
        printer: &'a Printer,
    ) -> Result<Self, Error> {
        let mut session = Self::open(settings, printer)?;
        if printer.is_text() {
            session.omits_ids = OnceLock::new();
        }
        Ok(session)
    }

    pub(crate) async fn check_single_broker(&self) -> Result<(), Error> {
        if self.omits_ids.get().is_none() {
            let is_single = single_broker::find(&self.api).await?.is_some();
            self.omits_ids.get_or_init(|| is_single);
        }
        Ok(())
    }

    pub(crate) fn omits_ids(&self) -> bool {
        self.omits_ids.get() == Some(&true)
    }

    pub(crate) fn api(&self) -> &ApiClient {
        &self.api
    }

    pub(crate) fn settings(&self) -> &Settings {
        self.settings
    }

    pub(crate) fn printer(&self) -> &Printer {
        self.printer
    }

    /// The folder for lookups and lists: the selected one, or else the only one that the token may read.
    pub(super) async fn folder(&self) -> Result<String, Error> {
        let missing = match self.settings.folder() {
            Ok(folder) => return Ok(folder.to_owned()),
            Err(missing) => missing,
        };
        let folders = match Box::pin(self.api.folders()).await {
            // A server without this method.
            Err(error) if error.code() == Some(Code::Unimplemented) => Vec::new(),
            other => other?,
        };
        match folders.as_slice() {
            [] => Err(missing.into()),
            [only] => Ok(only.clone()),
            several => Err(api::Error::several_folders(several).into()),
        }
    }

    /// Calls a list's pages until they end or `take` has enough.
    pub(super) async fn pages(
        &self,
        service: &str,
        method: &str,
        place: Dynamic<'_>,
        list: &str,
        mut take: impl FnMut(DynamicMessage) -> bool,
    ) -> Result<(), Error> {
        let mut token = String::new();
        loop {
            let (items, next, _) = self
                .page(service, method, &place, list, PAGE, &token)
                .await?;
            if !items.into_iter().all(&mut take) || next.is_empty() {
                return Ok(());
            }
            token = next;
        }
    }

    /// As many items of a list as `limit` wants. A page may be empty; nodes that did not respond get one warning.
    pub(crate) async fn list(
        &self,
        service: &str,
        method: &str,
        place: Dynamic<'_>,
        list: &str,
        limit: Limit,
    ) -> Result<Vec<DynamicMessage>, Error> {
        let (mut items, mut missing_nodes) = (Vec::new(), Vec::new());
        let mut token = String::new();
        while items.len() < limit.wanted() {
            let size = (limit.wanted() - items.len()).min(PAGE);
            let (more, next, missing) = self
                .page(service, method, &place, list, size, &token)
                .await?;
            items.extend(more);
            missing_nodes.extend(missing);
            if next.is_empty() {
                break;
            }
            token = next;
        }
        missing_nodes.sort();
        missing_nodes.dedup();
        warn_of_missing_nodes(&missing_nodes);
        Ok(items)
    }

    /// One page, the token of the next (empty after the last), and the nodes that did not respond.
    async fn page(
        &self,
        service: &str,
        method: &str,
        place: &Dynamic<'_>,
        list: &str,
        size: usize,
        token: &str,
    ) -> Result<(Vec<DynamicMessage>, String, Vec<String>), Error> {
        let size = i32::try_from(size).unwrap_or(i32::MAX);
        let input = api::descriptor(service, method)?.input();
        let size = match input
            .get_field_by_name("page_size")
            .map(|field| field.kind())
        {
            Some(Kind::Int32) => Field::I32(size),
            _ => Field::I64(size.into()),
        };
        let mut request = place.clone();
        request.push(("page_size", size));
        request.push(("page_token", fields::text(token)));
        let mut page = self.api.call(service, method, request).await?;
        let items = fields::list_of(&mut page, list);
        let missing = page.get_field_by_name("missing_nodes");
        let missing = missing
            .as_deref()
            .and_then(Field::as_list)
            .unwrap_or_default();
        let missing = missing
            .iter()
            .filter_map(Field::as_str)
            .map(str::to_owned)
            .collect();
        Ok((items, fields::text_of(&page, "next_page_token"), missing))
    }

    /// What an operation brought. `None`: it brings nothing.
    pub(super) async fn response(
        &self,
        operation: DynamicMessage,
    ) -> Result<Option<DynamicMessage>, Error> {
        let operation = self.api.finished(operation).await?;
        if let Some(Field::Message(status)) = operation
            .has_field_by_name("error")
            .then(|| operation.get_field_by_name("error"))
            .flatten()
            .as_deref()
        {
            let code = status.get_field_by_name("code");
            let code = code.and_then(|code| code.as_i32()).unwrap_or_default();
            return Err(Error::Remote(api::Error::Operation {
                code: Code::from_i32(code),
                message: fields::text_of(status, "message"),
            }));
        }
        let Some(Field::Message(any)) = operation.get_field_by_name("response").as_deref().cloned()
        else {
            return Ok(None);
        };
        let unreadable = api::Error::Answer {
            what: "the response of an operation",
        };
        let any: prost_types::Any = match any.transcode_to() {
            Ok(any) => any,
            Err(_) => return Err(unreadable.into()),
        };
        let name = any.type_url.rsplit('/').next().unwrap_or_default();
        if name.is_empty() || name == "google.protobuf.Empty" {
            return Ok(None);
        }
        let message = api::pool()
            .get_message_by_name(name)
            .and_then(|descriptor| DynamicMessage::decode(descriptor, &*any.value).ok());
        message.map(Some).ok_or_else(|| unreadable.into())
    }

    /// Calls a method that changes something, and prints the resource, or the operation if `no_wait`.
    pub(super) async fn change(
        &self,
        service: &str,
        method: &str,
        request: Dynamic<'_>,
        no_wait: bool,
    ) -> Result<(), Error> {
        self.change_and_tell(service, method, request, no_wait, None)
            .await
    }

    /// As [`Session::change`], with a password that was made here.
    pub(super) async fn change_and_tell(
        &self,
        service: &str,
        method: &str,
        request: Dynamic<'_>,
        no_wait: bool,
        made: Option<&str>,
    ) -> Result<(), Error> {
        let operation = self.api.call(service, method, request).await?;
        self.finish(operation, no_wait, made).await
    }

    /// Calls `Create`. People get a sentence from `describe`, which on a terminal replaces the record that scripts read.
    pub(super) async fn create<T: Message + Default>(
        &self,
        service: &str,
        request: Dynamic<'_>,
        no_wait: bool,
        describe: fn(&T) -> String,
    ) -> Result<(), Error> {
        let operation = self.api.call(service, "Create", request).await?;
        if no_wait || !self.printer.is_text() {
            return self.finish(operation, no_wait, None).await;
        }
        let Some(created) = self.response(operation).await? else {
            return Ok(());
        };
        note(&format!("created {}", describe(&fields::typed(&created)?)));
        if io::stdout().is_terminal() {
            return Ok(());
        }
        self.print(&created)
    }

    /// Waits for an operation unless told otherwise, and prints what it returned.
    pub(super) async fn finish(
        &self,
        operation: DynamicMessage,
        no_wait: bool,
        made: Option<&str>,
    ) -> Result<(), Error> {
        let answer = if no_wait {
            Some(operation)
        } else {
            self.response(operation).await?
        };
        let mut value = match &answer {
            Some(message) => of_message(message, self.printer.names()),
            None => Value::Map(Vec::new()),
        };
        if let (Value::Map(entries), Some(made)) = (&mut value, made) {
            entries.push(("password".to_owned(), made.into()));
        }
        Ok(self.printer.one(&value)?)
    }

    pub(super) fn print(&self, message: &DynamicMessage) -> Result<(), Error> {
        let value = of_message(message, self.printer.names());
        Ok(self.printer.one(&value)?)
    }

    /// Prints what `limit` lets through.
    pub(super) fn print_list(
        &self,
        messages: Vec<DynamicMessage>,
        limit: Limit,
        columns: &[Column],
    ) -> Result<(), Error> {
        let headers: Vec<&'static str> = columns.iter().map(|(header, _)| *header).collect();
        self.print_rows(messages, limit, &headers, |message| {
            let value = of_message(message, Names::Fields);
            Ok(columns
                .iter()
                .map(|(_, field)| cell(&value, field))
                .collect())
        })
    }

    /// As [`Session::print_list`], for cells that are not plain fields.
    pub(crate) fn print_rows(
        &self,
        mut messages: Vec<DynamicMessage>,
        limit: Limit,
        headers: &[&'static str],
        row: impl Fn(&DynamicMessage) -> Result<Vec<String>, Error>,
    ) -> Result<(), Error> {
        let is_cut = limit.hides(messages.len());
        messages.truncate(limit.most());
        let mut table = Table::new(headers);
        if self.printer.is_text() {
            for message in &messages {
                table.push(row(message)?);
            }
        }
        if self.omits_ids() {
            table.remove_columns(single_broker::OMITTED_COLUMNS);
        }
        let names = self.printer.names();
        let values = messages.iter().map(|message| of_message(message, names));
        let list = Value::List(values.collect());
        self.printer.list(&list, &table)?;
        if is_cut {
            Limit::note("first");
        }
        Ok(())
    }
}

/// A field as a cell: times without fractions. A dot in `field` leads into a nested message.
pub(super) fn cell(value: &Value, field: &str) -> String {
    let found = field.split('.').try_fold(value, Value::field);
    let text = found.map(Value::text).unwrap_or_default();
    if (field == "created_at" || field.ends_with("_time")) && text.len() >= 19 {
        return text.chars().take(19).collect::<String>().replace('T', " ");
    }
    text.to_owned()
}
