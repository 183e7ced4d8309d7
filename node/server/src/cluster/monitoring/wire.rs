//! Between our own types and those of the service `Observe`.

use mainstay_core::{
    ids::{ResourceId, SpaceId},
    time::WallTime,
};
use mainstay_proto::internal::v1::{
    CountClientsResponse, DeviceActivity, LineSpot, ReadLogRequest, ReadLogResponse,
    SpaceTraffic as WireTraffic, StoredLine,
};
use tonic::Status;

use super::{activity::Activity, clients::ClientCount, list::MAX_LIMIT, traffic::SpaceTraffic};
use crate::storage::connection_log::{Level, Levels, LineId, LogLine, LogPage, Order, Query};

pub(super) fn request(query: &Query) -> ReadLogRequest {
    ReadLogRequest {
        resource_id: query.resource.to_string(),
        since: query.since.map(|wall| wall.0),
        until: query.until.map(|wall| wall.0),
        beyond: query.beyond.map(spot),
        newest_first: query.order == Order::NewestFirst,
        limit: u32::try_from(query.limit).unwrap_or(MAX_LIMIT),
        levels: query.levels.bits().into(),
        contains: query.contains.clone(),
    }
}

pub(super) fn query(request: ReadLogRequest) -> Result<Query, Status> {
    let bad = |_| Status::invalid_argument("the resource id is malformed");
    let order = if request.newest_first {
        Order::NewestFirst
    } else {
        Order::OldestFirst
    };
    let levels = u8::try_from(request.levels).map_err(|_| Status::invalid_argument("levels"))?;
    Ok(Query {
        resource: request.resource_id.parse().map_err(bad)?,
        since: request.since.map(WallTime),
        until: request.until.map(WallTime),
        beyond: request.beyond.map(|spot| LineId {
            wall: WallTime(spot.time),
            seq: spot.seq,
        }),
        order,
        limit: usize::try_from(request.limit.min(MAX_LIMIT)).unwrap_or(usize::MAX),
        levels: Levels::of_bits(levels),
        contains: request.contains,
    })
}

pub(super) fn response(found: LogPage) -> ReadLogResponse {
    let lines = found.lines.into_iter().map(|line| StoredLine {
        spot: Some(spot(line.spot)),
        level: line.level.number().into(),
        message: line.message,
    });
    ReadLogResponse {
        lines: lines.collect(),
        more: found.more,
    }
}

/// What a node answered, if it makes sense.
pub(super) fn found(response: ReadLogResponse) -> Option<LogPage> {
    let line = |line: StoredLine| {
        let spot = line.spot?;
        Some(LogLine {
            spot: LineId {
                wall: WallTime(spot.time),
                seq: spot.seq,
            },
            level: Level::of_number(u8::try_from(line.level).ok()?)?,
            message: line.message,
        })
    };
    let lines: Option<Vec<LogLine>> = response.lines.into_iter().map(line).collect();
    Some(LogPage {
        lines: lines?,
        more: response.more,
        damaged: 0,
    })
}

fn spot(spot: LineId) -> LineSpot {
    LineSpot {
        time: spot.wall.0,
        seq: spot.seq,
    }
}

pub(super) fn device(id: ResourceId, activity: Activity) -> DeviceActivity {
    let wall = |wall: Option<WallTime>| wall.map(|wall| wall.0);
    DeviceActivity {
        device_id: id.to_string(),
        last_auth: activity.last_auth.map(|(wall, _)| wall.0),
        last_auth_ip: activity
            .last_auth
            .map(|(_, ip)| ip.to_string())
            .unwrap_or_default(),
        last_pub: wall(activity.last_pub),
        last_sub: wall(activity.last_sub),
        last_online: wall(activity.last_online),
        last_disconnect: wall(activity.last_disconnect),
    }
}

/// What a node knows of a device, if it makes sense.
pub(super) fn activity(device: &DeviceActivity) -> Option<(ResourceId, Activity)> {
    let ip = device.last_auth_ip.parse().ok();
    let activity = Activity {
        last_auth: device.last_auth.map(WallTime).zip(ip),
        last_pub: device.last_pub.map(WallTime),
        last_sub: device.last_sub.map(WallTime),
        last_online: device.last_online.map(WallTime),
        last_disconnect: device.last_disconnect.map(WallTime),
    };
    Some((device.device_id.parse().ok()?, activity))
}

pub(super) fn space_traffic(space: SpaceId, traffic: &SpaceTraffic) -> WireTraffic {
    let (id, is_broker) = match space {
        SpaceId::Registry(id) => (id, false),
        SpaceId::Broker(id) => (id, true),
    };
    WireTraffic {
        id: id.to_string(),
        is_broker,
        connections: traffic.connections,
        messages_per_second: traffic.messages_per_second,
        received_bytes_per_second: traffic.received_bytes_per_second,
        sent_bytes_per_second: traffic.sent_bytes_per_second,
        limits_reached: traffic.limits_reached,
    }
}

/// What a node knows of a registry or broker, if it makes sense.
pub(super) fn traffic(space: &WireTraffic) -> Option<(SpaceId, SpaceTraffic)> {
    let id = space.id.parse().ok()?;
    let traffic = SpaceTraffic {
        connections: space.connections,
        messages_per_second: space.messages_per_second,
        received_bytes_per_second: space.received_bytes_per_second,
        sent_bytes_per_second: space.sent_bytes_per_second,
        limits_reached: space.limits_reached,
    };
    let space = if space.is_broker {
        SpaceId::Broker(id)
    } else {
        SpaceId::Registry(id)
    };
    Some((space, traffic))
}

pub(super) fn clients(count: ClientCount) -> CountClientsResponse {
    CountClientsResponse {
        connections: count.connections,
        is_ready: count.is_ready,
    }
}

/// What a node says of its clients.
pub(super) fn client_count(count: CountClientsResponse) -> ClientCount {
    ClientCount {
        connections: count.connections,
        is_ready: count.is_ready,
    }
}
