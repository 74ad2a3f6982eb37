//! Incidents with names, addresses and firewalls.

use std::net::SocketAddrV4;

use anyhow::{Result, ensure};
use dm_tests::{HOST, Link, Proxy, free_port, wait_until};

use super::Site;

impl Site<'_> {
    /// Each master advertises a proxy, which acts as its DNS name: only new connections follow a change.
    pub(super) async fn swap_addresses(&mut self) -> Result<()> {
        let masters = self.cluster.names(true);
        let host = *self.cluster.member(&self.worker)?.peer_addr().ip();
        let mut addresses = Vec::new();
        let mut dns_names = Vec::new();
        for master in &masters {
            let address = self.cluster.member(master)?.peer_addr();
            let dns_name = Proxy::start_on(host, 0).await?;
            dns_name.redirect_to(address.into());
            self.advertise_peer(master, SocketAddrV4::new(host, dns_name.port())).await?;
            addresses.push(address);
            dns_names.push(dns_name);
        }
        self.commit_command().await?;

        let rejections = self.count_misdirected_requests()?;
        for master in &masters {
            self.cluster.kill9(master)?;
        }
        // Each name now leads to the next master.
        for (dns_name, other) in dns_names.iter().zip(addresses.iter().cycle().skip(1)) {
            dns_name.redirect_to((*other).into());
        }
        for master in &masters {
            self.cluster.restart(master)?;
        }

        wait_until(self.timeout, "every master to connect to a wrong peer", async || {
            Ok(self.count_misdirected_requests()?.iter().zip(&rejections).all(|(now, before)| now > before))
        })
        .await?;

        for (dns_name, own) in dns_names.iter().zip(&addresses) {
            dns_name.redirect_to((*own).into());
        }
        self.wait_ready("a leader after DNS has followed").await?;

        for (master, address) in masters.iter().zip(addresses) {
            self.advertise_peer(master, address).await?;
        }
        Ok(())
    }

    /// Counts the log lines in which each master reports that a Raft request has reached another member.
    fn count_misdirected_requests(&self) -> Result<Vec<usize>> {
        let count =
            |name: &String| Ok(self.cluster.member(name)?.log_text()?.matches("this is node").count());
        self.cluster.names(true).iter().map(count).collect()
    }

    /// Restarts a master with another peer address, and waits until the membership has it.
    async fn advertise_peer(&mut self, master: &str, address: SocketAddrV4) -> Result<()> {
        self.cluster.stop(master).await?;
        self.cluster.member_mut(master)?.set_flag("--advertise-peer-urls", format!("http://{address}"));
        self.cluster.restart(master)?;
        wait_until(self.timeout, &format!("{master} to be listed at {address}"), async || {
            Ok(self.cluster.list_member().await?.to_string().contains(&address.to_string()))
        })
        .await?;
        self.wait_ready("the moved master to return").await
    }

    pub(super) async fn firewall_workers(&mut self) -> Result<()> {
        let mut link = Link::default();
        for (port, worker) in link.blocked_ports.iter_mut().zip(self.cluster.names(false)) {
            *port = self.cluster.member(&worker)?.peer_addr().port();
        }
        self.cluster.network()?.set(&self.leader, HOST, link)?;
        self.expect_one_handover().await
    }

    pub(super) async fn firewall_client_port(&mut self) -> Result<()> {
        let address: SocketAddrV4 = self.cluster.member(&self.leader)?.addr().parse()?;
        let link = Link { blocked_ports: [address.port(), 0, 0, 0], ..Link::default() };
        for follower in &self.followers {
            self.cluster.network()?.set(follower, &self.leader, link)?;
        }
        self.expect_one_handover().await
    }

    /// Checks that a follower takes over and keeps the leadership, and then removes the firewall.
    async fn expect_one_handover(&mut self) -> Result<()> {
        let handovers = self.count_handovers_by_followers()?;
        wait_until(self.timeout, "the leader to hand over", async || {
            let status = self.cluster.member(&self.followers[0])?.status().await?;
            Ok(status["leader"]["name"].as_str().is_some_and(|name| name != self.leader))
        })
        .await?;

        self.wait_ready("the workers to follow the successor").await?;
        self.commit_command().await?;
        ensure!(self.count_handovers_by_followers()? == handovers, "the successor has handed over again");
        self.cluster.network()?.heal();
        Ok(())
    }

    fn count_handovers_by_followers(&self) -> Result<usize> {
        let count = |name: &String| {
            Ok(self.cluster.member(name)?.log_text()?.matches("handing over leadership").count())
        };
        self.followers.iter().map(count).sum()
    }

    pub(super) async fn restart_with_outdated_join(&mut self) -> Result<()> {
        // The ping that reports the command comes no earlier than the one with the addresses.
        self.commit_command().await?;
        let masters = self.cluster.master_addrs();
        let worker = self.cluster.member_mut(&self.worker)?;
        worker.stop().await?;
        worker.set_flag("--join", format!("127.0.0.1:{}", free_port()));
        worker.start()?;
        worker.set_flag("--join", masters);

        let worker = &*worker;
        wait_until(self.timeout, "the worker to find the masters", async || {
            Ok(worker.http_status("/ready").await? == 200)
        })
        .await
    }
}
