//! Sends batches, several at once, and reads their answers as they come.

use std::collections::HashSet;

use mainstay_core::ids::ResourceId;
use mainstay_proto::mainstay::v1::{
    ImportRequest, ImportResponse, fleet_service_client::FleetServiceClient,
};
use tokio::task::JoinSet;

use super::{
    Error,
    batch::{Batch, Outcomes, Purpose},
    progress::Progress,
    report::{Report, Summary},
    source::{Folder, Group, Passwords, Walk},
};
use crate::api::{self, ApiClient};

/// Batches under way: enough to keep the server's log busy while this side reads, and 4 MiB at most.
const IN_FLIGHT: usize = 4;

/// One pass over the fleet.
#[derive(Debug)]
pub(super) struct SendPass<'a> {
    pub(super) api: &'a ApiClient,
    pub(super) folder: &'a Folder,
    pub(super) passwords: &'a Passwords,
    pub(super) purpose: Purpose,
    pub(super) total: u64,
    /// Resources that are left out with all that hangs on them.
    pub(super) left_out: HashSet<ResourceId>,
}

/// What a pass came to.
#[derive(Debug, Default)]
pub(super) struct PassResult {
    pub(super) summary: Summary,
    pub(super) conflicts: u64,
    pub(super) left_out: HashSet<ResourceId>,
}

type Answer = (Batch, Result<ImportResponse, api::Error>);

impl SendPass<'_> {
    /// Goes through the folder and sends all of it.
    pub(super) async fn run(mut self, report: &mut Report) -> Result<PassResult, Error> {
        let mut passed = PassResult {
            left_out: std::mem::take(&mut self.left_out),
            ..PassResult::default()
        };
        let mut progress = Progress::begin(
            match self.purpose {
                Purpose::DryRun => "validation",
                Purpose::Write => "import",
            },
            self.total,
        );
        let mut under_way = JoinSet::new();
        let mut walk = Walk::new(self.folder, self.passwords);
        let mut batch = Batch::default();
        let mut devices = false;
        while let Some(group) = walk.next() {
            if let Some(new) = walk.take_collected().problems.into_iter().next() {
                let what = new.to_string();
                return Err(Error::Changed { what });
            }
            // Registries are there before their devices go, whichever batch is answered first.
            if group.registry.is_some() && !devices {
                devices = true;
                self.send(&mut under_way, &mut batch);
                while self
                    .one(&mut under_way, &mut passed, report, &mut progress)
                    .await?
                {}
            }
            if self.leave_out(&group, &mut passed) {
                continue;
            }
            batch.push(&group, self.purpose);
            if batch.is_full() {
                if under_way.len() >= IN_FLIGHT {
                    self.one(&mut under_way, &mut passed, report, &mut progress)
                        .await?;
                }
                self.send(&mut under_way, &mut batch);
            }
        }
        self.send(&mut under_way, &mut batch);
        while self
            .one(&mut under_way, &mut passed, report, &mut progress)
            .await?
        {}
        progress.end(passed.summary.total());
        Ok(passed)
    }

    fn leave_out(&self, group: &Group, passed: &mut PassResult) -> bool {
        let registry = group.registry.as_ref().map(|parent| parent.id);
        let out = passed.left_out.contains(&group.id)
            || registry.is_some_and(|registry| passed.left_out.contains(&registry));
        if out {
            for entry in &group.entries {
                passed.summary.of(entry.kind).skipped += 1;
            }
        }
        out
    }

    fn send(&self, under_way: &mut JoinSet<Answer>, batch: &mut Batch) {
        if batch.is_empty() {
            return;
        }
        let batch = std::mem::take(batch);
        let api = self.api.clone();
        let request = ImportRequest {
            dry_run: self.purpose == Purpose::DryRun,
            items: batch.items(),
        };
        under_way.spawn(async move {
            let call = || {
                let mut client = FleetServiceClient::new(api.channel());
                let request = api.request(request.clone());
                async move { Ok(client.import(request).await?.into_inner()) }
            };
            let answer = api.retrying("mainstay.v1.FleetService/Import", call).await;
            (batch, answer)
        });
    }

    /// Waits for one answer; false if none is under way.
    async fn one(
        &self,
        under_way: &mut JoinSet<Answer>,
        passed: &mut PassResult,
        report: &mut Report,
        progress: &mut Progress,
    ) -> Result<bool, Error> {
        let Some(answer) = under_way.join_next().await else {
            return Ok(false);
        };
        // A batch's task does not panic and is not aborted while this waits for it.
        let Ok((batch, answer)) = answer else {
            return Err(Error::Results { asked: 1, got: 0 });
        };
        let answer = answer.map_err(|source| Error::Interrupted {
            done: passed.summary.total(),
            total: self.total,
            source,
        })?;
        let Outcomes {
            summary,
            conflicting,
            conflicts,
        } = batch.read(&answer, self.purpose, report)?;
        passed.summary.add(&summary);
        passed.conflicts += conflicts;
        passed.left_out.extend(conflicting);
        progress.at(passed.summary.total());
        Ok(true)
    }
}
