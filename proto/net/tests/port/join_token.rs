//! Both ends of a connection, each with or without a join token.
use std::io::Write;

use dm_net::Security;
use dm_proto::config::JoinTokenConfig;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::{ask, serve};

/// With a token for each letter.
fn having(letters: &str, optional: bool) -> Security {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    for letter in letters.chars() {
        writeln!(file, "{}", letter.to_string().repeat(32)).unwrap();
    }
    let config = JoinTokenConfig { path: file.path().into(), optional };
    Security::default().with_join_token(Some(&config).filter(|_| !letters.is_empty())).unwrap()
}

#[tokio::test]
async fn members_need_a_token_in_common_and_are_told_why_not() {
    for (client, server, says) in [
        (("a", false), ("a", false), " node"),
        (("ab", false), ("b", false), " node"),
        (("a", false), ("ba", false), " node"),
        (("a", true), ("a", false), " node"),
        (("a", true), ("", false), " node"),
        (("", false), ("a", true), " node"),
        (("", false), ("a", false), "shows no join token, and /secret needs"),
        (("a", false), ("", false), "has no join token"),
        (("a", false), ("b", false), "has another join token"),
        (("a", true), ("b", true), "has another join token"),
    ] {
        let address = serve(having(server.0, server.1)).await;
        let told = ask(&having(client.0, client.1), &address, "/secret").await.unwrap_or_else(|why| why);
        assert!(told.contains(says), "{client:?} to {server:?}: {told}");
    }
}

/// Earlier versions serve their ports in these two ways.
#[tokio::test]
async fn a_server_without_the_handshake_is_called_while_the_token_is_optional() {
    let app = axum::Router::new().route("/", axum::routing::get(async || "earlier"));
    for of_peers in [false, true] {
        let (app, tcp) = (app.clone(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let address = tcp.local_addr().unwrap().to_string();
        if of_peers {
            let server = tonic::transport::Server::builder().add_routes(app.into());
            tokio::spawn(server.serve_with_incoming(tonic::transport::server::TcpIncoming::from(tcp)));
        } else {
            tokio::spawn(axum::serve(tcp, app).into_future());
        }
        assert_eq!(ask(&having("a", true), &address, "/").await.unwrap(), "earlier");
        let refused = ask(&having("a", false), &address, "/").await.unwrap_err();
        assert!(refused.contains("runs an earlier version"), "{refused}");
    }
}

/// The server does not rely on the client to give up.
#[tokio::test]
async fn a_wrong_proof_opens_nothing() {
    let mut stream = TcpStream::connect(serve(having("a", false)).await).await.unwrap();
    stream.write_all(b"\0dmjoin1 sixteen bytes. ").await.unwrap();
    let mut answer = [0; 8 + 16 + 1 + 32];
    stream.read_exact(&mut answer).await.unwrap();
    // The server's own proof.
    let request = b"GET /secret HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    stream.write_all(&[&answer[24..], request].concat()).await.unwrap();
    let mut told = Vec::new();
    // In order or by a reset.
    let _ = stream.read_to_end(&mut told).await;
    assert_eq!(String::from_utf8_lossy(&told), "");
}
