//! Compares the conversion of every character to UTF-8 with that of the servers.
use anyhow::Result;
use dm_schema::Transcoder;
use dm_tests::{Database, DatabaseOptions, Flavor};
use mysql_async::prelude::Queryable as _;

#[tokio::test]
async fn every_character_is_converted_as_the_servers_do() -> Result<()> {
    let mut wrong = Vec::new();
    for flavor in Flavor::ALL {
        let server = Database::start(flavor, DatabaseOptions::default()).await?;
        let mut conn = server.conn().await?;
        let list = "SELECT CHARACTER_SET_NAME, MAXLEN FROM information_schema.CHARACTER_SETS WHERE CHARACTER_SET_NAME <> 'binary'";
        for (charset, longest) in conn.query::<(String, u8), _>(list).await? {
            let transcoder = Transcoder::for_charset(&charset);
            let codes = match transcoder {
                Transcoder::Unknown | Transcoder::Utf8 => continue,
                Transcoder::AsciiOnly => "SELECT CHAR(n) c FROM bytes WHERE n < 128",
                Transcoder::Gb18030 => {
                    "SELECT CAST(CONVERT(CHAR(a.n, b.n USING ucs2) USING gb18030) AS BINARY) c FROM bytes a, bytes b \
                     WHERE a.n NOT BETWEEN 0xD8 AND 0xDF"
                }
                _ if longest == 1 => "SELECT CHAR(n) c FROM bytes",
                _ => "SELECT CHAR(a.n, b.n) c FROM bytes a, bytes b",
            };
            let sql = format!(
                "WITH RECURSIVE bytes (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM bytes WHERE n < 255) \
                 SELECT CAST(CONVERT(c USING {charset}) AS BINARY), CAST(CONVERT(CONVERT(c USING {charset}) USING utf8mb4) AS BINARY) FROM ({codes}) codes"
            );
            let pairs = conn.query::<(Option<Vec<u8>>, Option<Vec<u8>>), _>(sql).await?;
            // The server converts an invalid character to NULL, a question mark or half of a surrogate pair.
            let known = pairs
                .into_iter()
                .filter_map(|(stored, text)| Some((stored?, String::from_utf8(text?).ok()?)));
            let known: Vec<_> = known.filter(|(_, text)| !text.contains('?')).collect();
            let is_refused =
                |stored: &[u8]| transcoder == Transcoder::Gb18030 && transcoder.to_utf8(stored).is_none();
            let (refused, known): (Vec<_>, Vec<_>) =
                known.into_iter().partition(|(stored, _)| is_refused(stored));
            // The old and new codes of the 18 characters that have moved, and 0xA3A0.
            assert!(refused.len() <= 37, "{refused:x?}");
            assert!(known.len() > 100, "{charset}");
            let differs = |(stored, text): &(Vec<u8>, String)| {
                transcoder.to_utf8(stored).as_deref() != Some(text.as_bytes())
            };
            wrong.extend(
                known
                    .into_iter()
                    .filter(differs)
                    .take(3)
                    .map(|pair| format!("{flavor:?} {charset} {pair:x?}")),
            );
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    Ok(())
}
