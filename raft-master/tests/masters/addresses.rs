//! Tests the addresses that a master advertises.
use dm_proto::pb::{ListMemberRequest, members};

use crate::{
    cluster::{Cluster, free_port},
    wait::until,
};

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_master_logs_the_reason_and_does_not_join() {
    let mut cluster = Cluster::start(1).await;
    let here = format!("http://127.0.0.1:{}", free_port());
    let nowhere = "http://127.0.0.1:1";
    cluster.start_joining(&["--peer-urls", &here, "--advertise-peer-urls", nowhere]);
    until("the reason", || async {
        let text = cluster.masters[1].log_text();
        text.contains("`m1` cannot reach `m2` at 127.0.0.1:1").then_some(())
    })
    .await;
    let request = ListMemberRequest { master: true, ..Default::default() };
    let answer = cluster.masters[0].rpc().await.unwrap().list_member(request).await.unwrap().into_inner();
    let members::Member::Master(list) = answer.members[0].member.clone().unwrap() else {
        panic!("{answer:?}")
    };
    assert_eq!(list.masters.len(), 1, "{list:?}");

    cluster.masters[1].kill9();
    cluster.masters[1].replace_arg(nowhere, &here);
    cluster.masters[1].restart();
    cluster.masters[1].wait_healthy().await;
}
