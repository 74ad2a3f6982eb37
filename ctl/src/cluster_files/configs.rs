//! Edits the configuration files and profiles in place, so that the operator's own keys and comments remain.

use std::collections::BTreeSet;

use dm_proto::config::{MasterConfig, MasterFile, WorkerFile};
use dm_proto::error::{Code, Error};
use toml_edit::{Array, DocumentMut, value};

use super::authority::Holder;
use super::directory::Directory;

pub(super) const MASTER_FILE: &str = "dm-master.toml";
pub(super) const WORKER_FILE: &str = "dm-worker.toml";
pub(super) const PROFILE_FILE: &str = "profile.toml";

/// The keys of one address on which a program listens.
struct AddressKeys {
    listen_key: &'static str,
    advertise_key: &'static str,
    scheme: &'static str,
    default_port: &'static str,
}

const MASTER_ADDRESSES: &[AddressKeys] = &[
    AddressKeys {
        listen_key: "master-addr",
        advertise_key: "advertise-addr",
        scheme: "",
        default_port: "8261",
    },
    AddressKeys {
        listen_key: "peer-urls",
        advertise_key: "advertise-peer-urls",
        scheme: "http://",
        default_port: "8291",
    },
];
const WORKER_ADDRESSES: &[AddressKeys] = &[AddressKeys {
    listen_key: "worker-addr",
    advertise_key: "advertise-addr",
    scheme: "",
    default_port: "8262",
}];

/// Returns the path of the file `name` of each host that has it.
pub(super) fn host_files(directory: &Directory, hosts: &[String], name: &str) -> Vec<String> {
    hosts.iter().map(|host| Holder::Host(host).file(name)).filter(|file| directory.has(file)).collect()
}

/// Adds the file `name` of a new host, with the ports and all other settings of `template`.
pub(super) fn add_host_file(
    directory: &mut Directory,
    host: &str,
    name: &str,
    template: String,
) -> Result<(), Error> {
    let file = Holder::Host(host).file(name);
    let is_ipv6 = host.contains(':');
    let advertised = if is_ipv6 { format!("[{host}]") } else { host.to_owned() };
    let addresses = if name == MASTER_FILE { MASTER_ADDRESSES } else { WORKER_ADDRESSES };

    directory.write(&file, template);
    edit(directory, &file, |config| {
        config["name"] = value(host);
        for AddressKeys { listen_key, advertise_key, scheme, default_port } in addresses {
            let listen = config.get(listen_key).and_then(|address| address.as_str()?.rsplit_once(':'));
            let port = listen.map_or(*default_port, |(_, port)| port).to_owned();
            // Debian resolves a host's own name to a loopback address, so a member cannot listen on that name.
            // The name may have addresses of IPv4 or IPv6, and `[::]` covers both.
            config[listen_key] = value(format!("{scheme}[::]:{port}"));
            config[advertise_key] = value(format!("{scheme}{advertised}:{port}"));
        }
    })
}

/// Reads the configuration of every master.
pub(super) fn read_masters(directory: &Directory, hosts: &[String]) -> Result<Vec<MasterConfig>, Error> {
    let read = |file: String| {
        let config = MasterFile::parse(&directory.read(&file)?).and_then(MasterFile::validate);
        config.map_err(|error| error.annotate(directory.path(&file).display().to_string()))
    };
    host_files(directory, hosts, MASTER_FILE).into_iter().map(read).collect()
}

/// Returns the address at which the masters reach the worker of `host`, or `None` if the host has no worker.
pub(super) fn worker_address(directory: &Directory, host: &str) -> Result<Option<String>, Error> {
    let file = Holder::Host(host).file(WORKER_FILE);
    if !directory.has(&file) {
        return Ok(None);
    }
    let config = WorkerFile::parse(&directory.read(&file)?)
        .map_err(|error| error.annotate(directory.path(&file).display().to_string()))?;
    Ok(config.advertise_addr.or(config.worker_addr))
}

/// Fails if a program would reject the keys of a host's file.
pub(super) fn check_hosts(directory: &Directory, hosts: &[String]) -> Result<(), Error> {
    for file in host_files(directory, hosts, WORKER_FILE) {
        WorkerFile::parse(&directory.read(&file)?)
            .map_err(|error| error.annotate(directory.path(&file).display().to_string()))?;
    }
    read_masters(directory, hosts).map(drop)
}

/// Writes the addresses of `masters` into the files of these hosts and users.
pub(super) fn set_masters(
    directory: &mut Directory,
    masters: &[MasterConfig],
    hosts: &[String],
    users: &[String],
) -> Result<(), Error> {
    let peers: Vec<_> = masters
        .iter()
        .map(|master| format!("{}=http://{}", master.name, master.advertise_peer_addr))
        .collect();
    let clients: Vec<_> = masters.iter().map(|master| master.advertise_addr.clone()).collect();
    let profiles = users.iter().map(|user| Holder::User(user).file(PROFILE_FILE)).collect();

    for (files, key, addresses) in [
        (host_files(directory, hosts, MASTER_FILE), "initial-cluster", &peers),
        (host_files(directory, hosts, WORKER_FILE), "join", &clients),
        (profiles, "master-addr", &clients),
    ] {
        for file in files {
            edit(directory, &file, |config| config[key] = value(addresses.join(",")))?;
        }
    }
    Ok(())
}

/// Returns the roles that the hosts' files give the name `user`.
pub(super) fn granted_roles(
    directory: &Directory,
    hosts: &[String],
    user: &str,
) -> Result<BTreeSet<String>, Error> {
    let mut granted = BTreeSet::new();
    for file in [MASTER_FILE, WORKER_FILE].map(|name| host_files(directory, hosts, name)).concat() {
        let config = parse(directory, &file)?;
        let Some(roles) = config.get("roles").and_then(|roles| roles.as_table_like()) else { continue };
        for (role, names) in roles.iter() {
            let Some(names) = names.as_array() else { continue };
            if names.iter().any(|name| name.as_str().map(str::trim) == Some(user)) {
                granted.insert(role.to_owned());
            }
        }
    }
    Ok(granted)
}

/// Gives `user` the role on all hosts, whose files must have passed [`check_hosts`].
pub(super) fn grant_role(
    directory: &mut Directory,
    hosts: &[String],
    user: &str,
    role: &str,
) -> Result<(), Error> {
    for file in [MASTER_FILE, WORKER_FILE].map(|name| host_files(directory, hosts, name)).concat() {
        edit(directory, &file, |config| {
            if let Some(names) = config["roles"][role].or_insert(value(Array::new())).as_array_mut()
                && !names.iter().any(|name| name.as_str() == Some(user))
            {
                names.push(user);
            }
        })?;
    }
    Ok(())
}

/// Takes every role of `user` away on all hosts, whose files must have passed [`check_hosts`].
pub(super) fn withdraw_role(directory: &mut Directory, hosts: &[String], user: &str) -> Result<(), Error> {
    for file in [MASTER_FILE, WORKER_FILE].map(|name| host_files(directory, hosts, name)).concat() {
        edit(directory, &file, |config| {
            let Some(roles) = config.get_mut("roles").and_then(|roles| roles.as_table_like_mut()) else {
                return;
            };
            for (_, names) in roles.iter_mut() {
                if let Some(names) = names.as_array_mut() {
                    names.retain(|name| name.as_str().map(str::trim) != Some(user));
                }
            }
        })?;
    }
    Ok(())
}

fn edit(directory: &mut Directory, file: &str, change: impl FnOnce(&mut DocumentMut)) -> Result<(), Error> {
    let mut document = parse(directory, file)?;
    change(&mut document);
    directory.write(file, document.to_string());
    Ok(())
}

fn parse(directory: &Directory, file: &str) -> Result<DocumentMut, Error> {
    directory.read(file)?.parse::<DocumentMut>().map_err(|error| {
        let error =
            Code::ClusterFiles.error(format!("{}: {}", directory.path(file).display(), error.message()));
        error.with_workaround("Correct the file, which must be valid TOML.")
    })
}
