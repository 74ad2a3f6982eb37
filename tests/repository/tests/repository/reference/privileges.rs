//! Generates `privileges.md` by filling `privileges.template` from the table that the checks use.

use dm_worker_db::server::{Capability, ServerInfo};
use regex::{Captures, Regex};

use super::page::assert_page_up_to_date;

const TEMPLATE: &str = include_str!("privileges.template");
/// The title and the `version` of each server that the page distinguishes.
const SERVERS: [(&str, &str); 4] =
    [("5.7", "5.7.44"), ("8.0", "8.0.33"), ("8.4", "8.4.2"), ("MariaDB", "10.11.6-MariaDB")];

/// Lists every capability with its name in the template. The `match` does not compile until a new capability is listed.
macro_rules! capabilities {
    ($($name:ident)+) => {
        [$(Capability::$name),+].map(|capability| match capability {
            $(Capability::$name => (stringify!($name), capability)),+
        })
    };
}

fn all_capabilities() -> Vec<(&'static str, Capability)> {
    Vec::from(capabilities! {
        ReadBinlog ReadBinlogPosition ReadReplicaStatus ReadRoutineBodies ListSessions KillSessions ListXaTransactions
        LockAccounts ManageSystemUsers SetDefiner CreateProgramsWithBinlog
        SetReadOnly SetDurability SkipBinlog ReadRows WriteRows ChangeTables
        DropTables LockTables ListPrograms ReadViews CreateViews CreateRoutines ManageTriggers ManageEvents
    })
}

#[test]
fn privileges_page_is_up_to_date() {
    let mut undocumented = all_capabilities();
    let placeholder = Regex::new(r"\{([\w ]+)\}").unwrap();
    let text = placeholder.replace_all(TEMPLATE, |found: &Captures| {
        let capabilities = Vec::from_iter(found[1].split(' ').map(find_capability));
        undocumented.retain(|(_, capability)| !capabilities.contains(capability));
        format_privileges(&capabilities)
    });
    assert!(undocumented.is_empty(), "privileges.template lacks {undocumented:?}");
    assert_page_up_to_date("privileges.md", &text);
}

fn find_capability(name: &str) -> Capability {
    let found = all_capabilities().into_iter().find(|(known, _)| *known == name);
    found.unwrap_or_else(|| panic!("{name} is not a capability")).1
}

/// Returns the privileges once if all servers agree, and otherwise one line for each group of servers that needs any.
fn format_privileges(capabilities: &[Capability]) -> String {
    let by_server = SERVERS.map(|(title, version)| {
        let server = ServerInfo::example(&format!("version={version} log_bin=ON"), &[]);
        (title, server.privileges_for_all(capabilities).join(", "))
    });
    let mut lines = Vec::new();
    for group in by_server.chunk_by(|a, b| a.1 == b.1) {
        let privileges = &group[0].1;
        if group.len() == SERVERS.len() {
            return privileges.clone();
        }
        if !privileges.is_empty() {
            let titles = Vec::from_iter(group.iter().map(|(title, _)| *title));
            lines.push(format!("{}: {privileges}", titles.join(", ")));
        }
    }
    lines.join("<br>")
}
