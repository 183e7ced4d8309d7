//! Lists the messages that the rest of a backlog waits for, and moves them to the dead letters.
//!
//! A message's number is its offset in the backlog plus one.

use std::{collections::HashSet, sync::Arc};

use mainstay_core::state::{
    integrations::{Integration, IntegrationRecord},
    replica::{FeatureLevel, Replica},
};
use mainstay_proto::{
    mainstay::v1::{
        ListBlockingMessagesRequest, ListBlockingMessagesResponse, SkipMessagesRequest,
    },
    yandex::cloud::operation::Operation,
};
use tonic::Status;

use crate::{
    context::{
        api_context::ApiContext, authenticated_request::AuthenticatedRequest, paging::PageRequest,
    },
    services::integrations::{
        dead_letters::{self, Direction},
        settings,
    },
};

/// How much of the backlog a list reads.
const SEARCHED_BYTES: usize = 32 << 20;

pub(super) async fn list(
    state: Arc<Replica>,
    integration: Arc<Integration>,
    asked: ListBlockingMessagesRequest,
) -> Result<ListBlockingMessagesResponse, Status> {
    dead_letters::run_blocking(move || {
        let backlog = Direction::Skip.source(&state, &integration)?;
        let page = PageRequest {
            list: "blocking messages",
            of: &asked.integration_id,
            size: asked.page_size,
            token: &asked.page_token,
        };
        let first_of_each_key = |from: u64| {
            let (mut keys, mut bytes) = (HashSet::new(), 0);
            let searched = dead_letters::records(backlog, 0).take_while(move |read| {
                let is_within = bytes < SEARCHED_BYTES;
                bytes += read.as_ref().map_or(0, |(_, record)| record.len());
                is_within
            });
            searched.filter(move |read| match read {
                Ok((offset, record)) => {
                    keys.insert(IntegrationRecord::key_hash(record)) && *offset >= from
                }
                Err(_) => true,
            })
        };
        let (messages, next_page_token) =
            dead_letters::read_page(&integration, page, first_of_each_key)?;
        Ok(ListBlockingMessagesResponse {
            messages,
            next_page_token,
        })
    })
    .await
}

pub(super) async fn skip(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: &SkipMessagesRequest,
) -> Result<Operation, Status> {
    let (id, numbers) = (&asked.integration_id, &asked.numbers);
    let check = |state: &Replica| {
        if numbers.is_empty() {
            return Err(Status::invalid_argument(
                "numbers: required, but not given; ListBlockingMessages shows them",
            ));
        }
        let (level, needed) = (state.level(), FeatureLevel::RELEASE_0_4);
        settings::require_level(level, needed, "skipping a message needs")
    };
    dead_letters::transfer(context, caller, Direction::Skip, id, numbers, check).await
}
