//! Connection logs and monitoring data as the API shows them, gathered by `cluster::monitoring`.

use std::collections::HashMap;

use mainstay_core::{
    ids::{NodeId, ResourceId},
    time::WallTime,
};
use mainstay_proto::{
    internal::v1::{
        BusiestConnectionsRequest, ConnectionDetails, ConnectionsRequest, DisconnectRecord,
        DisconnectsRequest, RefusalRecord, RefusalsRequest,
    },
    mainstay::v1::{ListLogRequest, ListLogResponse, LogLine},
    yandex::cloud::iot::devices::v1::DeviceMonitoringData,
};
use prost_types::Timestamp;
use tonic::Status;

use crate::{
    cluster::monitoring::{
        Activity, ClusterTraffic, ConnectedSubscribers, ListError, LogListing, NodeRecords,
        Observer, Request, SubscriberQuery, TailBatch, TailSpec, TooManyTails,
    },
    context::{
        node_services::{ConnectionLogReader, Monitoring},
        to_proto,
    },
    storage::connection_log::{Levels, Order},
};

#[tonic::async_trait]
impl ConnectionLogReader for Observer {
    async fn list(
        &self,
        resource: ResourceId,
        request: &ListLogRequest,
    ) -> Result<ListLogResponse, Status> {
        let asked = asked(resource, request)?;
        let invalid = |error: ListError| Status::invalid_argument(error.to_string());
        let listed = Self::list(self, asked).await.map_err(invalid)?;
        Ok(answer(resource, listed))
    }
}

fn asked(resource: ResourceId, request: &ListLogRequest) -> Result<Request, Status> {
    let bound = |field: &str, time: &Option<Timestamp>| -> Result<Option<WallTime>, Status> {
        let bad = || Status::invalid_argument(format!("{field} must be a time from 1678 to 2261"));
        let wall = |time| to_proto::wall(time).ok_or_else(bad);
        time.as_ref().map(wall).transpose()
    };
    let order = if request.newest_first {
        Order::NewestFirst
    } else {
        Order::OldestFirst
    };
    let limit = u32::try_from(request.limit)
        .map_err(|_| Status::invalid_argument("limit must not be negative"))?;
    Ok(Request {
        resource,
        since: bound("since", &request.since)?,
        until: bound("until", &request.until)?,
        levels: Levels::of_numbers(request.levels.iter().copied()),
        contains: request.filter.clone(),
        order,
        limit,
        page_token: request.page_token.clone(),
    })
}

fn answer(resource: ResourceId, listed: LogListing) -> ListLogResponse {
    let resource_id = resource.to_string();
    let lines = listed.lines.into_iter().map(|line| LogLine {
        time: Some(to_proto::time(line.time)),
        level: line.level.to_string(),
        node: line.node,
        message: line.message,
        resource_id: resource_id.clone(),
    });
    ListLogResponse {
        lines: lines.collect(),
        next_page_token: listed.next_page_token,
        missing_nodes: listed.missing,
    }
}

#[tonic::async_trait]
impl Monitoring for Observer {
    async fn of(&self, devices: &[ResourceId]) -> Vec<Option<DeviceMonitoringData>> {
        let activities = self.activity(devices).await;
        let of = |id| activities.devices.get(id).map(data);
        devices.iter().map(of).collect()
    }

    async fn traffic(&self) -> ClusterTraffic {
        Self::traffic(self).await
    }

    async fn connections(
        &self,
        requests: HashMap<NodeId, ConnectionsRequest>,
    ) -> NodeRecords<ConnectionDetails> {
        Self::connections(self, requests).await
    }

    async fn busiest_connections(
        &self,
        request: BusiestConnectionsRequest,
    ) -> NodeRecords<ConnectionDetails> {
        Self::busiest_connections(self, request).await
    }

    async fn disconnects(&self, request: DisconnectsRequest) -> NodeRecords<DisconnectRecord> {
        Self::disconnects(self, request).await
    }

    async fn refusals(&self, request: RefusalsRequest) -> NodeRecords<RefusalRecord> {
        Self::refusals(self, request).await
    }

    async fn subscribers(&self, query: SubscriberQuery) -> ConnectedSubscribers {
        Self::subscribers(self, query).await
    }

    fn open_tail(&self, spec: &TailSpec) -> Result<bool, TooManyTails> {
        Self::open_tail(self, spec)
    }

    async fn poll_tail(&self, spec: &TailSpec) -> TailBatch {
        Self::poll_tail(self, spec).await
    }

    async fn token_uses(&self) -> (HashMap<ResourceId, WallTime>, Vec<String>) {
        Self::token_uses(self).await
    }
}

fn data(activity: &Activity) -> DeviceMonitoringData {
    // Scripts of the service's customers read six digits after the second.
    let short = |WallTime(at)| to_proto::time(WallTime(at - at.rem_euclid(1_000)));
    let time = |wall: Option<WallTime>| wall.map(short);
    let auth = activity.last_auth;
    DeviceMonitoringData {
        last_auth_ip: auth.map(|(_, ip)| ip.to_string()).unwrap_or_default(),
        last_auth_time: time(auth.map(|(wall, _)| wall)),
        last_pub_activity_time: time(activity.last_pub),
        last_sub_activity_time: time(activity.last_sub),
        last_online_time: time(activity.last_online),
        last_disconnect_time: time(activity.last_disconnect),
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;
    use crate::{cluster::monitoring::ListedLine, storage::connection_log::Level};

    fn id() -> ResourceId {
        "aredevice00000000001".parse().unwrap()
    }

    #[test]
    fn a_request_and_its_answer_keep_what_they_say() {
        let time = |seconds| Some(Timestamp { seconds, nanos: 5 });
        let request = ListLogRequest {
            since: time(1),
            until: time(2),
            limit: 7,
            levels: vec![4],
            filter: "x".into(),
            newest_first: true,
            ..ListLogRequest::default()
        };
        let asked = asked(id(), &request).unwrap();
        assert_eq!(asked.since, Some(WallTime(1_000_000_005)));
        assert_eq!(asked.until, Some(WallTime(2_000_000_005)));
        assert!(asked.levels.contains(Level::Warn) && !asked.levels.contains(Level::Info));
        assert_eq!((asked.limit, asked.order), (7, Order::NewestFirst));
        let listed = LogListing {
            lines: vec![ListedLine {
                time: WallTime(1_000_000_005),
                level: Level::Warn,
                node: "n1".into(),
                message: "disconnected".into(),
            }],
            next_page_token: "t".into(),
            missing: vec!["n2".into()],
        };
        let answer = answer(id(), listed);
        assert_eq!(answer.lines[0].time, time(1));
        assert_eq!(answer.lines[0].level, "WARN");
        assert_eq!(answer.lines[0].resource_id, id().to_string());
        assert_eq!(answer.missing_nodes, ["n2"]);
    }

    #[test]
    fn what_cannot_be_asked_is_refused_with_its_field() {
        let far = ListLogRequest {
            until: Some(Timestamp {
                seconds: i64::MAX,
                nanos: 0,
            }),
            ..ListLogRequest::default()
        };
        let refused = asked(id(), &far).unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().contains("until"), "{refused}");
    }

    #[test]
    fn times_that_are_not_known_are_left_out() {
        let shown = data(&Activity {
            last_auth: Some((WallTime(1_000_000_000), [192, 0, 2, 1].into())),
            ..Activity::default()
        });
        assert_eq!(shown.last_auth_ip, "192.0.2.1");
        assert_eq!(shown.last_auth_time.unwrap().seconds, 1);
        assert_eq!(shown.last_pub_activity_time, None);
    }
}
