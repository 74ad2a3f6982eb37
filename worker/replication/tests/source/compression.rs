//! Tests the binlog stream with the compressed protocol.

use dm_binlog::BinlogPosition;
use dm_replication::{ReplicationConfig, StartAt};
use dm_tests::{DatabaseOptions, Proxy, Server};

use crate::support::{Change, Stream, config, start_source};

/// Returns the changes in the stream, and the number of bytes that have crossed the link for them.
async fn read_through_link(mut config: ReplicationConfig) -> (Vec<Change>, u64) {
    let link = Proxy::start(config.port).await.unwrap();
    config.port = link.port();
    let changes = Stream::with(config).await.unwrap().read_until_table("done").await.unwrap();
    (changes, link.forwarded_bytes().iter().sum())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stream_is_the_same_in_fewer_bytes() {
    for server in [Server::MySql57, Server::MySql80, Server::MariaDb] {
        let db = start_source(server, DatabaseOptions::default()).await;
        let mut sql =
            vec!["CREATE DATABASE d".to_owned(), "CREATE TABLE d.t (id INT, v LONGBLOB)".to_owned()];
        // The sequence ids wrap, and one event is larger than a packet.
        sql.extend((0..300).map(|id| format!("INSERT INTO d.t VALUES ({id}, REPEAT('note', {id}))")));
        sql.push("INSERT INTO d.t VALUES (-1, REPEAT('x', 17000000))".to_owned());
        sql.push("CREATE TABLE d.done (id INT)".to_owned());
        db.run(&Vec::from_iter(sql.iter().map(String::as_str))).await.unwrap();

        let plain = config(&db, StartAt::Position(BinlogPosition::new("", 4)));
        let compressed = ReplicationConfig { compress: true, ..plain.clone() };
        let (changes, compressed_bytes) = read_through_link(compressed).await;
        let (expected, plain_bytes) = read_through_link(plain).await;

        assert!(changes.len() == 301 && changes == expected, "{server}");
        assert!(compressed_bytes * 10 < plain_bytes, "{server}: {compressed_bytes} of {plain_bytes} bytes");
    }
}
