//! Master selection and retries.
use crate::{
    EMPTY_MEMBER_LIST, dmctl,
    fake::{FakeMaster, NO_LEADER},
};
use tokio::net::{TcpListener, TcpStream};

/// Returns a local address on which nothing listens.
async fn unused_address() -> String {
    TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_and_unresponsive_masters_are_skipped() {
    let master = FakeMaster::default();
    // These listeners behave like a frozen process: the kernel accepts connections, but nothing reads from
    // them.
    let (silent, two) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), unused_address().await);
    let (three, four) = (TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.1:0").await);
    let address = |listener: &TcpListener| listener.local_addr().unwrap().to_string();
    let (one, three, four) = (address(&silent), three.unwrap(), four.unwrap());
    let list = [one, two, address(&three), address(&four), master.serve().await.to_string()].join(",");
    let run = dmctl(&["-master-addr", &list, "list-member"]).await;
    assert_eq!((run.code, run.out.as_str(), run.err.as_str()), (0, EMPTY_MEMBER_LIST, ""));
    let only = silent.local_addr().unwrap().to_string();
    let run = dmctl(&["--master-addr", &only, "list-member"]).await;
    let head = format!(
        "Error: [code=48001:class=dmctl:scope=internal:level=high], Message: can't connect to {only}, "
    );
    assert!(run.code == 1 && run.err.starts_with(&head) && run.out.is_empty(), "{}", run.err);
    assert!(run.err.ends_with(", Workaround: Please check your network connection.\n"), "{}", run.err);
}

#[tokio::test(flavor = "multi_thread")]
async fn request_fails_over_when_the_master_freezes() {
    let (frozen, good) = (FakeMaster::default(), FakeMaster::default());
    let (freeze, mut is_frozen) = tokio::sync::watch::channel(false);
    *frozen.hang.lock() = Some(freeze);
    let (behind, proxy) = (frozen.serve().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    let front = proxy.local_addr().unwrap();
    tokio::spawn(async move {
        let mut held = Vec::new();
        loop {
            let (mut near, _) = proxy.accept().await.unwrap();
            let mut far = TcpStream::connect(behind).await.unwrap();
            if !*is_frozen.borrow() {
                tokio::select! {
                    _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
                    _ = is_frozen.wait_for(|frozen| *frozen) => {}
                }
            }
            held.push((near, far)); // Keep the connections open without forwarding.
        }
    });
    let list = format!("{front},{}", good.serve().await);
    let run = dmctl(&["--master-addr", &list, "list-member"]).await;
    assert_eq!((run.code, run.out.as_str()), (0, EMPTY_MEMBER_LIST), "{}", run.err);
    assert_eq!((frozen.calls().len(), good.calls().len()), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_unavailable_is_retried_and_only_once() {
    let master = FakeMaster::default();
    let address = master.serve().await.to_string();
    *master.unavailable.lock() = 1;
    let run = dmctl(&["--master-addr", &address, "list-member"]).await;
    assert_eq!((run.code, run.out.as_str(), master.calls().len()), (0, EMPTY_MEMBER_LIST, 2));
    *master.unavailable.lock() = 2;
    let run = dmctl(&["--master-addr", &address, "list-member"]).await;
    assert_eq!((run.code, master.calls().len()), (1, 4));
    assert_eq!(run.err, "Error: rpc error: code = Unavailable desc = going away\n");
    let run = dmctl(&["--master-addr", &address, "pause-task", "boom"]).await;
    assert_eq!((run.code, run.out.as_str(), master.calls().len()), (1, "can not pause task boom\n", 5));
    assert_eq!(run.err, format!("Error: rpc error: code = Unknown desc = {NO_LEADER}\n"));
}

/// Two masters may be partitioned from each other while a third reaches both.
#[tokio::test(flavor = "multi_thread")]
async fn other_masters_are_tried_when_one_has_no_leader() {
    let first = FakeMaster::default();
    // The masters share the last request ID, to verify that all attempts carry the same one.
    let other = || FakeMaster { request: first.request.clone(), ..FakeMaster::default() };
    let masters = [first.clone(), other(), other()];
    let mut list = Vec::new();
    for master in &masters {
        list.push(master.serve().await.to_string());
    }
    let list = list.join(",");
    *masters[0].leaderless.lock() = true;
    *masters[1].leaderless.lock() = true;
    let run = dmctl(&["--master-addr", &list, "stop-task", "task1"]).await;
    assert_eq!(run.code, 0, "{}", run.err);
    // The first attempt may have been executed, so the later ones must be marked as retries.
    let calls = masters.each_ref().map(|m| m.calls().join(";"));
    assert_eq!(calls, ["Delete task1 []", "Delete task1 [] again", "Delete task1 [] again"]);
    *masters[2].leaderless.lock() = true;
    let run = dmctl(&["--master-addr", &list, "list-member"]).await;
    assert_eq!((run.code, run.out.as_str()), (1, ""));
    assert_eq!(run.err, format!("Error: rpc error: code = Unknown desc = {NO_LEADER}\n"));
    assert_eq!(masters.each_ref().map(|m| m.calls().len()), [2, 2, 2]);
}

/// The mark tells the masters that a missing task may have been stopped by the first attempt.
#[tokio::test(flavor = "multi_thread")]
async fn a_retry_is_marked_as_repeated() {
    let master = FakeMaster::default();
    let address = master.serve().await.to_string();
    *master.unavailable.lock() = 1;
    let run = dmctl(&["--master-addr", &address, "stop-task", "task1"]).await;
    assert_eq!(run.code, 0, "{}", run.err);
    assert_eq!(master.calls(), ["Delete task1 []", "Delete task1 [] again"]);
}

/// dmctl validates the certificate files before it connects.
#[tokio::test(flavor = "multi_thread")]
async fn invalid_certificate_files_are_named_in_the_error() {
    let dir = tempfile::tempdir().unwrap();
    let empty = crate::write_file(&dir, "ca.pem", "");
    for (words, expected) in [
        (vec!["--ssl-ca", &empty], "`ssl-cert`, `ssl-key` is missing"),
        (
            vec!["--ssl-ca", &empty, "--ssl-cert", "/no/cert", "--ssl-key", "/no/key"],
            "`ssl-cert` /no/cert: cannot be read",
        ),
        (vec!["--ssl-ca", &empty, "--ssl-cert", &empty, "--ssl-key", &empty], "ca.pem: has no certificate"),
    ] {
        let run =
            crate::dmctl(&[&["--master-addr", "127.0.0.1:1"], words.as_slice(), &["list-member"]].concat())
                .await;
        assert!(run.code == 1 && run.err.contains("code=48002") && run.err.contains(expected), "{}", run.err);
    }
}
