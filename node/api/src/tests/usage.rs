//! What a token learns of the use of registries and brokers.

use mainstay_core::{
    ids::FolderId,
    state::catalog::{Edit, Resource, Role},
};
use mainstay_proto::mainstay::v1::{
    ListUsageRequest, UsageOrder, fleet_service_server::FleetService,
};
use tonic::Code;

use crate::{
    services::fleet::Fleet,
    tests::test_cluster::{TestNode, refused, with},
};

fn add(node: &TestNode, folder: &str, name: &str) {
    let folder: FolderId = folder.parse().unwrap();
    let id = format!("areb{name:0>16}").parse().unwrap();
    let broker = Resource::broker(id, folder, name);
    node.cluster.run(Edit::Create(Box::new(broker)));
}

#[tokio::test]
async fn a_token_sees_the_usage_of_its_own_folders() {
    let node = TestNode::new();
    for (folder, name) in [("one", "a"), ("one", "b"), ("two", "c")] {
        add(&node, folder, name);
    }
    let fleet = Fleet {
        context: node.context.clone(),
    };
    let names = async |token: &str, folder: &str, limit: i32| {
        let request = ListUsageRequest {
            folder_id: folder.to_owned(),
            limit,
            order: UsageOrder::Connections.into(),
        };
        let answer = fleet.list_usage(with(token, request)).await?;
        let usages = answer.into_inner().usages.into_iter();
        Ok::<Vec<String>, tonic::Status>(usages.map(|usage| usage.name).collect())
    };
    let viewer = node.token(Role::Viewer, Some("one"));
    assert_eq!(names(&viewer, "", 0).await.unwrap(), ["a", "b"]);
    assert_eq!(names(&viewer, "one", 1).await.unwrap(), ["a"]);
    let foreign = names(&viewer, "two", 0).await;
    refused(foreign, Code::NotFound, &["no folder has the ID two"]);
    let publisher = node.token(Role::Publisher, Some("one"));
    refused(
        names(&publisher, "", 0).await,
        Code::PermissionDenied,
        &["viewer"],
    );
    assert_eq!(names(&node.admin, "", 0).await.unwrap(), ["a", "b", "c"]);
    assert_eq!(names(&node.admin, "two", 0).await.unwrap(), ["c"]);
    refused(
        names(&node.admin, "", -1).await,
        Code::InvalidArgument,
        &["limit"],
    );
}
