//! Three hosts as network namespaces on one bridge. Clients run in the namespace of the bridge.

use crate::tour::network::Network;
use millstream_e2e::run_program;
use std::io::Read;
use std::process::{Command, Stdio};

/// Number of the clients' host, after those of the nodes.
pub const CLIENTS: usize = 3;

pub struct Hosts(Vec<Network>);

pub fn address(host: usize) -> String {
    format!("10.0.0.{}", host + 1)
}

fn hardware_address(host: usize) -> String {
    format!("02:00:00:00:00:{:02x}", host + 1)
}

impl Hosts {
    pub fn create() -> Self {
        let bridge = Network::with_free(&[]);
        let Network::Own { user, .. } = bridge else {
            panic!("this test needs network namespaces: see unshare(1)")
        };
        let mut links = "link add name lan type bridge\n".to_owned();
        let mut hosts = Self(Vec::new());
        for host in 0..CLIENTS {
            let mut command = bridge.command("unshare");
            command
                .args(["--net", "sh", "-c", "echo; read line"])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped());
            let mut holder = command.spawn().unwrap();
            holder.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
            links += &format!(
                "link add name port{host} type veth peer name lan netns {}\n",
                holder.id()
            );
            links += &format!("link set dev port{host} master lan up\n");
            hosts.0.push(Network::Own { holder, user });
        }
        hosts.0.push(bridge);
        hosts.ip(CLIENTS, &links);
        for host in 0..=CLIENTS {
            let up = format!(
                "link set dev lo up\nlink set dev lan address {} up",
                hardware_address(host)
            );
            hosts.ip(
                host,
                &format!("{up}\naddress add {}/24 dev lan\n", address(host)),
            );
        }
        hosts
    }

    pub fn command(&self, host: usize, program: &str) -> Command {
        self.0[host].command(program)
    }

    /// Drops all packets in one direction without telling the sender: they go to a hardware address
    /// that no host has.
    pub fn cut(&self, from: usize, to: usize) {
        self.route(from, to, &hardware_address(99));
    }

    pub fn heal(&self, from: usize, to: usize) {
        self.route(from, to, &hardware_address(to));
    }

    /// Drops, or passes again, the packets of the other nodes to one port of a host. They go to a
    /// gateway that does not exist.
    pub fn block_port(&self, host: usize, port: u16, is_blocked: bool) {
        let verb = if is_blocked { "add" } else { "delete" };
        let lines = format!(
            "route {verb} default via {} table 7\nrule {verb} to {} ipproto tcp dport {port} table 7\n",
            address(99),
            address(host)
        );
        for from in (0..CLIENTS).filter(|from| *from != host) {
            self.cut(from, 99);
            self.ip(from, &lines);
        }
    }

    fn route(&self, from: usize, to: usize, hardware: &str) {
        self.ip(
            from,
            &format!(
                "neighbour replace {} lladdr {hardware} dev lan nud permanent\n",
                address(to)
            ),
        );
    }

    fn ip(&self, host: usize, lines: &str) {
        run_program(self.command(host, "ip").args(["-batch", "-"]), lines);
    }
}
