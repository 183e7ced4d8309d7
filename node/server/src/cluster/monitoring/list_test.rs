//! Pages over several nodes: every line once, in order, however the nodes answer.

use mainstay_core::{
    ids::{NodeId, ResourceId},
    time::WallTime,
};
use proptest::prelude::*;

use super::list::{CheckedRequest, ListError, LogListing, Request};
use crate::storage::connection_log::{Level, Levels, LineId, LogLine, LogPage, Order, Query};

fn resource() -> ResourceId {
    "aredevice00000000001".parse().unwrap()
}

fn request(order: Order, limit: u32, page_token: String) -> Request {
    Request {
        resource: resource(),
        since: None,
        until: None,
        levels: Levels::ALL,
        contains: String::new(),
        order,
        limit,
        page_token,
    }
}

/// A node's lines, answered as its log would; `max` is what fits one answer.
fn answer(lines: &[LineId], query: &Query, max: usize) -> LogPage {
    let mut lines = lines.to_vec();
    lines.sort();
    if query.order == Order::NewestFirst {
        lines.reverse();
    }
    lines.retain(|spot| match (query.beyond, query.order) {
        (None, _) => true,
        (Some(beyond), Order::OldestFirst) => *spot > beyond,
        (Some(beyond), Order::NewestFirst) => *spot < beyond,
    });
    let more = lines.len() > query.limit.min(max);
    lines.truncate(query.limit.min(max));
    let lines = lines.into_iter().map(|spot| LogLine {
        spot,
        level: Level::Info,
        message: format!("{}", spot.seq),
    });
    LogPage {
        lines: lines.collect(),
        more,
        damaged: 0,
    }
}

fn ask(nodes: &[Vec<LineId>], request: Request, max: usize) -> LogListing {
    let checked = CheckedRequest::new(request).unwrap();
    let given = (1..).zip(nodes).map(|(number, lines)| {
        let node = NodeId(number);
        (
            node,
            format!("n{number}"),
            answer(lines, &checked.query(node), max),
        )
    });
    checked.page(given.collect(), Vec::new())
}

fn spots() -> impl Strategy<Value = Vec<LineId>> {
    // Few times, so that many lines share one, also across nodes.
    let spot = (0_i64..12, 1_u64..1_000_000).prop_map(|(wall, seq)| LineId {
        wall: WallTime(wall),
        seq,
    });
    proptest::collection::btree_set(spot, 0..40).prop_map(Vec::from_iter)
}

proptest! {
    #[test]
    fn pages_of_three_nodes_give_every_line_once_and_in_order(
        nodes in proptest::collection::vec(spots(), 3),
        limit in 1_u32..20,
        max in 1_usize..30,
        newest_first in any::<bool>(),
    ) {
        let order = if newest_first { Order::NewestFirst } else { Order::OldestFirst };
        let mut all: Vec<(i64, String, u64)> = (1..)
            .zip(&nodes)
            .flat_map(|(number, lines)| {
                lines.iter().map(move |spot| (spot.wall.0, format!("n{number}"), spot.seq))
            })
            .collect();
        all.sort();
        if newest_first {
            all.reverse();
        }
        let (mut listed, mut token) = (Vec::new(), String::new());
        loop {
            let page = ask(&nodes, request(order, limit, token), max);
            prop_assert!(page.lines.len() <= limit as usize);
            listed.extend(page.lines.into_iter().map(|line| {
                (line.time.0, line.node, line.message.parse::<u64>().unwrap())
            }));
            token = page.next_page_token;
            if token.is_empty() {
                break;
            }
            prop_assert!(listed.len() <= all.len());
        }
        prop_assert_eq!(listed, all);
    }
}

#[test]
fn a_token_is_of_its_request_alone_and_bounds_are_named() {
    let nodes = [vec![1, 2, 3]
        .into_iter()
        .map(|seq| LineId {
            wall: WallTime(1),
            seq,
        })
        .collect()];
    let page = ask(&nodes, request(Order::OldestFirst, 1, String::new()), 9);
    let token = page.next_page_token;
    // A page may have another size than the one before.
    let rest = ask(&nodes, request(Order::OldestFirst, 1_000, token.clone()), 9);
    assert_eq!(rest.lines.len(), 2);
    assert_eq!(rest.next_page_token, "");
    let refused = |request| CheckedRequest::new(request).unwrap_err();
    let turned = request(Order::NewestFirst, 1, token.clone());
    assert_eq!(refused(turned), ListError::PageToken);
    for broken in ["x", &token[1..], &token.replace('0', "é"), "+1"] {
        let request = request(Order::OldestFirst, 1, broken.to_owned());
        assert_eq!(refused(request), ListError::PageToken, "{broken}");
    }
    let large = request(Order::OldestFirst, 1_001, String::new());
    assert_eq!(refused(large), ListError::Limit { found: 1_001 });
    let mut long = request(Order::OldestFirst, 0, String::new());
    long.contains = "x".repeat(1_001);
    assert_eq!(refused(long), ListError::Filter { found: 1_001 });
}
