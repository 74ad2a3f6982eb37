//! Reads the accounts of a server, and recognises those that `--admin` exempts from locking.
use dm_schema::TableName;
use dm_worker_db::failure::Failure;
use dm_worker_objects::accounts::{Account, Login, read_logins};
use mysql_async::Error;

use crate::{
    gate::{ACCESS_DENIED, Link},
    topology::Topology,
};

/// Returns `None` if a grant table is not readable. The checks of the privileges report that, with all else that is missing.
pub(crate) async fn read_logins_if_allowed(
    link: &Link,
    objects: Vec<TableName>,
    staying: Vec<TableName>,
) -> Result<Option<Vec<Login>>, Failure> {
    link.call("read the accounts", |conn| {
        Box::pin(async move {
            match read_logins(conn, &objects, &staying).await {
                Err(Error::Server(error)) if ACCESS_DENIED.contains(&error.code) => Ok(None),
                result => result.map(Some),
            }
        })
    })
    .await
}

/// Returns whether an entry of `--admin`, `user` or `user@host` with optional quotes, names `account`.
pub(crate) fn names_account(admin: &str, account: &Account) -> bool {
    let unquote = |part: &str| part.trim_matches(['\'', '"', '`']).to_owned();
    let with_host = admin.rsplit_once('@').is_some_and(|(user, host)| {
        unquote(user) == account.user && unquote(host).eq_ignore_ascii_case(&account.host)
    });
    with_host || unquote(admin) == account.user
}

pub(crate) fn is_admin(topology: &Topology, account: &Account) -> bool {
    topology.options.admins.iter().any(|admin| names_account(admin, account))
}
