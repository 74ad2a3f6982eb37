//! `cluster init`, `add-host`, `add-user`, `renew-certs` and `change-ca`. They write local files, and also work if no
//! member can be reached.
//!
//! The directory is the only record of the cluster: `hosts/NAME` has a host's `/etc/raft-dm`, and `users/NAME` has a
//! profile.

mod alternative_names;
mod authority;
mod bundle;
mod ca_change;
mod configs;
mod directory;
mod removals;
mod running_members;
mod worker_only;

pub(crate) use removals::{Removal, Removals};

use crate::args::{ClusterFilesArgs, ClusterFilesCommand, HostCertificate};
use authority::{Authority, Holder, NODE_COMMON_NAME, holders};
use configs::{MASTER_FILE, PROFILE_FILE, WORKER_FILE};
use directory::Directory;
use dm_proto::error::{Code, Error, shell_word};
use std::net::IpAddr;
use worker_only::{Choice, choose_certificate};

const FIRST_USER: &str = "admin";
const BOTH_SERVICES: &str = "dm-master dm-worker";
const SECRET_KEY_FILE: &str = "secret.key";
/// The limit of a common name in X.509.
const MAX_USER_CHARS: usize = 64;
const MAX_HOST_CHARS: usize = 253;

/// Runs a command, and returns the next steps for the operator.
pub(crate) async fn run(command: &ClusterFilesCommand) -> Result<String, Error> {
    match command {
        ClusterFilesCommand::Init { hosts, names, files } => init(files, hosts, &names.tls_san),
        ClusterFilesCommand::AddHost { host, worker_only, certificate, files } => {
            add_host(files, host, *worker_only, *certificate).await
        }
        ClusterFilesCommand::AddUser { user, role, files } => add_user(files, user, role),
        ClusterFilesCommand::RenewCerts { names, files } => renew_certificates(files, &names.tls_san),
        ClusterFilesCommand::ChangeCa { step, new_keys, files } => {
            ca_change::run(files, *step, *new_keys).await
        }
    }
}

fn init(args: &ClusterFilesArgs, hosts: &[String], further_names: &[String]) -> Result<String, Error> {
    let mut directory = Directory::create(&args.dir)?;
    alternative_names::add(&mut directory, further_names)?;
    let authority = Authority::create(&mut directory, args.days)?;

    let secret_key = hex::encode(rand::random::<[u8; 32]>()) + "\n";
    for (index, host) in hosts.iter().enumerate() {
        check_new_host(host, &hosts[..index])?;
        authority.enrol(&mut directory, Holder::Host(host))?;
        directory.write(&Holder::Host(host).file(SECRET_KEY_FILE), secret_key.clone());
        configs::add_host_file(&mut directory, host, MASTER_FILE, include_str!("dm-master.toml").into())?;
        configs::add_host_file(&mut directory, host, WORKER_FILE, include_str!("dm-worker.toml").into())?;
    }

    let profile = add_profile(&mut directory, &authority, FIRST_USER)?;
    let masters = configs::read_masters(&directory, hosts)?;
    configs::set_masters(&mut directory, &masters, hosts, &[FIRST_USER.to_owned()])?;
    directory.save()?;

    let warning =
        if hosts.len() < 3 { "The cluster needs three hosts to survive the loss of one.\n" } else { "" };
    Ok(format!(
        "Wrote {}, which holds the cluster's keys.\nKeep it private, and back it up.\n{warning}\
         Install the package on each host, then start the cluster:\n\n{}\n  export DM_PROFILE={profile}\n  \
         dmctl cluster status --wait",
        args.dir.display(),
        install_command(&directory, hosts, Some(BOTH_SERVICES)),
    ))
}

async fn add_host(
    args: &ClusterFilesArgs,
    host: &str,
    worker_only: bool,
    certificate: Option<HostCertificate>,
) -> Result<String, Error> {
    let mut directory = Directory::open(&args.dir);
    let authority = Authority::open(&directory, args.days)?;
    let mut hosts = directory.list("hosts")?;
    check_new_host(host, &hosts)?;
    removals::check_not_pending(&directory, Holder::Host(host))?;
    configs::check_hosts(&directory, &hosts)?;

    let worker = read_template(&directory, &hosts, WORKER_FILE)?;
    configs::add_host_file(&mut directory, host, WORKER_FILE, worker)?;
    if worker_only {
        let Choice { kind, remark } = choose_certificate(&directory, &hosts, certificate).await?;
        authority.enrol_as(&mut directory, Holder::Host(host), kind)?;
        directory.save()?;

        let start = install_command(&directory, &[host.to_owned()], Some("dm-worker"));
        return Ok(format!(
            "Added {host}. {remark}\nInstall the package on {host}, then start it:\n\n{start}"
        ));
    }

    authority.enrol(&mut directory, Holder::Host(host))?;
    let master = read_template(&directory, &hosts, MASTER_FILE)?;
    configs::add_host_file(&mut directory, host, MASTER_FILE, master)?;
    let secret_key = read_template(&directory, &hosts, SECRET_KEY_FILE)?;
    directory.write(&Holder::Host(host).file(SECRET_KEY_FILE), secret_key);

    let previous_hosts = hosts.clone();
    hosts.push(host.to_owned());
    let masters = configs::read_masters(&directory, &hosts)?;
    let users = directory.list("users")?;
    configs::set_masters(&mut directory, &masters, &hosts, &users)?;
    directory.save()?;

    Ok(format!(
        "Install the package on {host}, then start it:\n\n{}\n\n\
         Then install the other hosts' changed files, which needs no restart.\n\
         With its old file, a master that loses its disk may found a second cluster.\n\n{}",
        install_command(&directory, &[host.to_owned()], Some(BOTH_SERVICES)),
        install_command(&directory, &previous_hosts, None)
    ))
}

fn add_user(args: &ClusterFilesArgs, user: &str, role: &str) -> Result<String, Error> {
    let mut directory = Directory::open(&args.dir);
    let authority = Authority::open(&directory, args.days)?;
    check_new_user(user, &directory.list("users")?)?;
    removals::check_not_pending(&directory, Holder::User(user))?;
    let hosts = directory.list("hosts")?;
    configs::check_hosts(&directory, &hosts)?;

    let warning = check_existing_role(&directory, &hosts, user, role)?;
    let was_removed = removals::was_removed(&directory, Holder::User(user))?;
    configs::grant_role(&mut directory, &hosts, user, role)?;
    add_profile(&mut directory, &authority, user)?;
    let masters = configs::read_masters(&directory, &hosts)?;
    configs::set_masters(&mut directory, &masters, &[], &[user.to_owned()])?;
    directory.save()?;

    let path = directory.path(&Holder::User(user).file(""));
    let hand_over = format!("{user} a copy of the directory {}.", path.display());
    let install = install_command(&directory, &hosts, None);
    if was_removed {
        return Ok(format!(
            "{warning}A user {user} was removed earlier. A host with outdated files gives that user's role to the new key.\n\
             So install the hosts' files first. Members later than 0.4.0 need no restart:\n\n{install}\n\n\
             Only then give {hand_over}"
        ));
    }
    Ok(format!(
        "{warning}Give {hand_over}\nInstall the hosts' files. Members later than 0.4.0 need no restart:\n\n{install}"
    ))
}

/// Returns a warning if the name of a new user already has `role`, and fails if it has another one. The user's directory
/// may have been moved away, or the certificate may have been issued by hand.
fn check_existing_role(
    directory: &Directory,
    hosts: &[String],
    user: &str,
    role: &str,
) -> Result<String, Error> {
    let granted = configs::granted_roles(directory, hosts, user)?;
    if let Some(other) = granted.iter().find(|other| other.as_str() != role) {
        let message = format!("`{user}` already has the role {other} in the hosts' files");
        return Err(Code::ClusterFiles.error(message).with_workaround(format!(
            "Choose another name. To replace that user, restore {} from the user's copy or your backup, and run \
             `{}` first. If the name has no certificate, delete it from `[roles]` in the hosts' files.",
            directory.path("users").join(user).display(),
            directory.command(&format!("remove-user {user}"))
        )));
    }

    if granted.is_empty() {
        return Ok(String::new());
    }
    Ok(format!(
        "Warning: `{user}` already has the role {role} in the hosts' files. An earlier key with that name keeps\n\
         its access. To end it, run `dmctl cluster revoke FILE` with the earlier certificate.\n"
    ))
}

fn renew_certificates(args: &ClusterFilesArgs, further_names: &[String]) -> Result<String, Error> {
    let mut directory = Directory::open(&args.dir);
    alternative_names::add(&mut directory, further_names)?;
    let authority = Authority::open(&directory, args.days)?;

    let hosts = directory.list("hosts")?;
    let users = directory.list("users")?;
    for holder in holders(&hosts, &users) {
        authority.issue(&mut directory, holder)?;
    }
    directory.save()?;

    Ok(format!(
        "Renewed all certificates for {} days.\nEach user needs the new user.pem: {}.\n\
         Install the hosts' files, which needs no restart:\n\n{}",
        args.days,
        users.join(", "),
        install_command(&directory, &hosts, None)
    ))
}

/// Adds a user's files, and returns the absolute path of the profile as a shell word.
fn add_profile(directory: &mut Directory, authority: &Authority, user: &str) -> Result<String, Error> {
    authority.enrol(directory, Holder::User(user))?;
    let file = Holder::User(user).file(PROFILE_FILE);
    directory.write(&file, include_str!("profile.toml").into());
    let path = directory.path(&file);
    let base = if path.is_relative() { "\"$PWD\"/" } else { "" };
    Ok(format!("{base}{}", shell_word(&path.to_string_lossy())))
}

/// Reads the file `name` of the first host that has it.
fn read_template(directory: &Directory, hosts: &[String], name: &str) -> Result<String, Error> {
    match configs::host_files(directory, hosts, name).first() {
        Some(file) => directory.read(file),
        None => Err(Code::ClusterFiles
            .error(format!("no host in {} has the file {name}", directory.path("hosts").display()))),
    }
}

/// Returns a shell loop that copies each host's files, and starts `services`.
fn install_command(directory: &Directory, hosts: &[String], services: Option<&str>) -> String {
    let start = services
        .map(|services| format!(" &&\n        sudo systemctl enable --now {services}"))
        .unwrap_or_default();
    let hosts: Vec<_> = hosts.iter().map(|host| shell_word(host)).collect();
    format!(
        "  for host in {}; do\n    tar -cC {}/$host --owner root --group raft-dm --mode g+rX . |\n      \
         ssh $host 'sudo tar -xC /etc/raft-dm{start}'\n  done",
        hosts.join(" "),
        shell_word(&directory.path("hosts").to_string_lossy()),
    )
}

/// Returns whether `host` is a host name, or the IP address of one host.
fn is_host(host: &str) -> bool {
    match host.parse::<IpAddr>() {
        Ok(address) => !address.is_unspecified(),
        Err(_) => host.len() <= MAX_HOST_CHARS && host.split('.').all(|label| is_plain_name(label, "-_")),
    }
}

fn check_new_host(host: &str, existing: &[String]) -> Result<(), Error> {
    if !is_host(host) {
        return Err(Code::ClusterFiles
            .error(format!("`{host}` is not a host name or an IP address, without a user or a port")));
    }
    check_unused(host, existing)
}

fn check_new_user(user: &str, existing: &[String]) -> Result<(), Error> {
    if user == NODE_COMMON_NAME || user.len() > MAX_USER_CHARS || !is_plain_name(user, "-_.@") {
        return Err(Code::ClusterFiles.error(format!(
            "`{user}` cannot name a user: use up to {MAX_USER_CHARS} ASCII letters, digits and `-_.@`, start with a \
             letter or digit, and leave `{NODE_COMMON_NAME}` to the masters and workers"
        )));
    }
    check_unused(user, existing)
}

/// Returns whether `name` is safe as a directory, as an argument of ssh and in a list of addresses.
fn is_plain_name(name: &str, punctuation: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

fn check_unused(name: &str, existing: &[String]) -> Result<(), Error> {
    if existing.iter().any(|other| other.eq_ignore_ascii_case(name)) {
        return Err(Code::ClusterFiles.error(format!("the cluster already has `{name}`")));
    }
    Ok(())
}
