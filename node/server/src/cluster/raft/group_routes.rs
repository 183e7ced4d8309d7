//! Where this node sends its proposals for each data group.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use mainstay_core::state::data_groups::DataGroupId;
use mainstay_proto::internal::v1::ProposeRequest;

use crate::cluster::transport::{CallStream, Endpoint};

#[derive(Debug, Default)]
pub(super) struct GroupRoutes(Mutex<BTreeMap<DataGroupId, Route>>);

#[derive(Debug)]
pub(super) struct Route {
    pub(super) calls: CallStream<ProposeRequest>,
    /// The presumed leader.
    pub(super) target: Option<Arc<Endpoint>>,
    /// The newest term whose leader this node's own replica has named.
    pub(super) term: u64,
    /// The last target that has failed. The next one in turn follows it.
    pub(super) failed: Option<Arc<Endpoint>>,
}

impl GroupRoutes {
    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<DataGroupId, Route>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
