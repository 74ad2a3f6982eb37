//! Tests of clients and servers with and without a join token.
use std::io::Write;

use dm_net::Security;
use dm_proto::config::JoinTokenConfig;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::{fetch, serve};

/// Returns credentials with one token for each letter.
fn with_tokens(letters: &str, optional: bool) -> Security {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    for letter in letters.chars() {
        writeln!(file, "{}", letter.to_string().repeat(32)).unwrap();
    }
    let config = JoinTokenConfig { path: file.path().into(), optional };
    Security::default().with_join_token((!letters.is_empty()).then_some(&config)).unwrap()
}

#[tokio::test]
async fn members_must_share_a_token() {
    for (client, server, expected) in [
        (("a", false), ("a", false), " node"),
        (("ab", false), ("b", false), " node"),
        (("a", false), ("ba", false), " node"),
        (("a", true), ("a", false), " node"),
        (("a", true), ("", false), " node"),
        (("", false), ("a", true), " node"),
        (("", false), ("a", false), "presented no join token, but /secret requires"),
        (("a", false), ("", false), "has no join token"),
        (("a", false), ("b", false), "has a different join token"),
        (("a", true), ("b", true), "has a different join token"),
    ] {
        let address = serve(with_tokens(server.0, server.1)).await;
        let response = fetch(&with_tokens(client.0, client.1), &address, "/secret")
            .await
            .unwrap_or_else(|reason| reason);
        assert!(response.contains(expected), "{client:?} to {server:?}: {response}");
    }
}

/// Earlier versions serve their ports in these two ways.
#[tokio::test]
async fn optional_token_allows_a_server_without_the_handshake() {
    let app = axum::Router::new().route("/", axum::routing::get(async || "earlier"));
    for peer_port in [false, true] {
        let (app, tcp) = (app.clone(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let address = tcp.local_addr().unwrap().to_string();
        if peer_port {
            let server = tonic::transport::Server::builder().add_routes(app.into());
            tokio::spawn(server.serve_with_incoming(tonic::transport::server::TcpIncoming::from(tcp)));
        } else {
            tokio::spawn(axum::serve(tcp, app).into_future());
        }
        assert_eq!(fetch(&with_tokens("a", true), &address, "/").await.unwrap(), "earlier");
        let rejected = fetch(&with_tokens("a", false), &address, "/").await.unwrap_err();
        assert!(rejected.contains("runs an earlier version"), "{rejected}");
    }
}

/// The server must not rely on the client to abort the handshake.
#[tokio::test]
async fn replayed_mac_is_rejected() {
    let mut stream = TcpStream::connect(serve(with_tokens("a", false)).await).await.unwrap();
    stream.write_all(b"\0dmjoin1 sixteen bytes. ").await.unwrap();
    let mut answer = [0; 8 + 16 + 1 + 32];
    stream.read_exact(&mut answer).await.unwrap();
    // Replay the server's own MAC.
    let request = b"GET /secret HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    stream.write_all(&[&answer[24..], request].concat()).await.unwrap();
    let mut response = Vec::new();
    // The server may close the connection normally or reset it.
    let _ = stream.read_to_end(&mut response).await;
    assert_eq!(String::from_utf8_lossy(&response), "");
}
