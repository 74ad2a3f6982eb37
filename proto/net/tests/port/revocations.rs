//! Revoked keys in forwarded requests and on outgoing connections.

use dm_proto::metadata::{CALLER, CALLER_KEYS, CALLER_ROLE};

use super::*;

async fn connect(security: &Security, address: &str) -> Channel {
    security.connect(Endpoint::from_shared(format!("http://{address}")).unwrap()).await.unwrap()
}

/// Starts a server that forwards each request to `leader` as a master does, and returns its address.
async fn serve_follower(security: Security, leader: &str) -> String {
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = tcp.local_addr().unwrap().to_string();
    let leader = connect(&security, leader).await;
    let forward = |Extension(caller): Extension<Caller>| async move {
        fetch_with(leader, "/", &caller.headers()).await.unwrap()
    };
    let authentication =
        Authentication { security: security.clone(), names: Arc::default(), required_role: |_| Role::Viewer };
    let app = Router::new()
        .route("/", get(forward))
        .layer(from_fn_with_state(authentication, Authentication::check));
    tokio::spawn(dm_net::serve(Listener::new(tcp, security), app, Default::default()));
    address
}

#[tokio::test]
async fn the_leader_rejects_a_revoked_key_behind_a_follower_that_lacks_the_revocation() {
    let ca = Authority::new("ours").unwrap();
    let dir = certificate_dir(&ca);
    ca.write_client_certificate(dir.path(), "eve").unwrap();
    ca.write_node_certificate(dir.path(), "lost", "dm").unwrap();
    let eve = Security::for_client(Some(&config(dir.path(), "eve", &[]))).unwrap();
    let lost = node(dir.path(), "lost");
    let leader = node(dir.path(), "node");
    let leader_address = serve(leader.clone()).await;
    let follower = serve_follower(node(dir.path(), "node"), &leader_address).await;

    // The lost host claims to forward for a user whose key is not revoked.
    let claim =
        [(CALLER, "eve".to_owned()), (CALLER_ROLE, "viewer".to_owned()), (CALLER_KEYS, "0".repeat(64))];
    let as_lost_host = async || fetch_with(connect(&lost, &follower).await, "/", &claim).await.unwrap();
    assert_eq!(fetch(&eve, &follower, "/").await.unwrap(), "eve viewer");
    assert_eq!(as_lost_host().await, "eve viewer");

    leader.revoke_keys(&[eve.own_key().unwrap(), lost.own_key().unwrap()]);
    for response in [fetch(&eve, &follower, "/").await.unwrap(), as_lost_host().await] {
        assert!(response.contains("code=51200"), "{response}");
    }

    // Masters up to 0.4.0 forward no keys.
    let earlier = connect(&node(dir.path(), "node"), &leader_address).await;
    assert_eq!(fetch_with(earlier, "/", &claim[..2]).await.unwrap(), "eve viewer");
}

#[tokio::test]
async fn nothing_is_sent_to_a_server_with_a_revoked_key() {
    let ca = Authority::new("ours").unwrap();
    let dir = certificate_dir(&ca);
    ca.write_node_certificate(dir.path(), "lost", "dm").unwrap();
    let client = node(dir.path(), "node");
    let address = serve(node(dir.path(), "lost")).await;
    let open = connect(&client, &address).await;
    assert!(fetch_on(open.clone(), "/").await.is_ok());

    client.revoke_keys(&[client.server_key(&address).await.unwrap()]);
    assert!(fetch_on(open, "/").await.is_err());
    let rejected = fetch(&client, &address, "/").await.unwrap_err();
    assert!(rejected.contains("of its certificate is revoked"), "{rejected}");
}

#[tokio::test]
async fn removing_a_ca_closes_the_connections_that_it_has_authenticated() {
    let leaked = Authority::new("leaked").unwrap();
    let new = Authority::new("new").unwrap();
    let server_dir = certificate_dir(&new);
    let forged_dir = certificate_dir(&leaked);
    for dir in [&server_dir, &forged_dir] {
        replace_file(&dir.path().join("ca.pem"), &format!("{}{}", leaked.pem, new.pem)).unwrap();
    }
    let server = node(server_dir.path(), "node");
    let address = serve(server.clone()).await;
    let forged = connect(&node(forged_dir.path(), "node"), &address).await;
    assert_eq!(fetch_on(forged.clone(), "/secret").await.unwrap(), "dm@127.0.0.1 node");

    replace_file(&server_dir.path().join("ca.pem"), &new.pem).unwrap();
    let is_closed = async || Ok(fetch_on(forged.clone(), "/secret").await.is_err());
    tokio::select! {
        closed = wait_until(TEST_TIMEOUT, "the connection to be closed", is_closed) => closed.unwrap(),
        never = server.watch_certificates() => never,
    }
    assert_eq!(fetch(&server, &address, "/secret").await.unwrap(), "dm@127.0.0.1 node");
}

/// Neither file is valid with the previous version of the other.
#[tokio::test]
async fn a_new_common_name_and_its_grant_are_reloaded_together() {
    let ca = Authority::new("ours").unwrap();
    let dir = certificate_dir(&ca);
    let security = node(dir.path(), "node");
    let renamed = config(dir.path(), "node", &["renamed"]);
    security.reload_grants_from(Some(&dir.path().join("ca.pem")), move || Ok(Some(renamed.clone())));
    let has_stale_grants = || security.access_facts().unwrap().grants_stale;

    let steps = async {
        wait_until(TEST_TIMEOUT, "the grants to be refused", async || Ok(has_stale_grants())).await.unwrap();
        ca.write_node_certificate(dir.path(), "node", "renamed").unwrap();
        wait_until(TEST_TIMEOUT, "the grants to be used", async || Ok(!has_stale_grants())).await.unwrap();
    };
    tokio::select! {
        () = steps => {}
        never = security.watch_certificates() => never,
    }
    assert_eq!(security.config().unwrap().nodes, ["renamed"]);
    assert!(!security.certificate_status().unwrap().stale);
}
