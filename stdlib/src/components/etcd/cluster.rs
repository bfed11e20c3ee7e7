//! Runs the tools of the etcd member of a host, and reads the state of the
//! whole cluster. kup does not change a cluster that has an alarm, a learner or an unhealthy member.

use engine::problem::{Failure, RootCause};
use runtime::action::Context;
use runtime::port::{Command, Output};
use runtime::step_warnings::warn_in_step;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::components::etcd::member::{EtcdMember, MemberSearch, find};
use crate::host::rancher::embedded_etcd;
use crate::host::{Host, containers, failure};
use crate::release::numbers;
use crate::verb::Result;

/// The etcd member of a host.
pub(crate) struct EtcdClient {
    pub(crate) host: Host,
    pub(crate) member: EtcdMember,
}

/// The hint if no member runs on a host.
const NO_MEMBER: &str =
    "check `crictl ps -a --name etcd` on that host, or `systemctl status etcd` if etcd runs as a service";

/// The hint if a backup cannot use a member.
/// The state of a healthy cluster.
#[derive(Debug)]
pub(crate) struct ClusterStatus {
    /// The lowest revision of all members.
    pub(crate) revision: u64,
    /// The version of the oldest member, such as `3.5.24`.
    pub(crate) version: String,
    /// How many log entries the slowest member still has to apply.
    pub(crate) lag: u64,
    /// The member list.
    pub(crate) members: Vec<ListedMember>,
}

/// An entry of the member list.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ListedMember {
    /// The member ID.
    #[serde(rename = "ID")]
    pub(crate) id: u64,
    /// The name; empty until the member was started.
    pub(crate) name: String,
    #[serde(rename = "isLearner")]
    pub(crate) is_learner: bool,
    /// The client URLs; empty until the member was started.
    #[serde(rename = "clientURLs")]
    pub(crate) urls: Vec<String>,
}

/// The status that a member reports.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberStatus {
    header: Header,
    #[serde(default)]
    pub(crate) version: String,
    /// The ID of the leader: the member's own ID if it leads, 0 if there is no leader.
    #[serde(default)]
    pub(crate) leader: u64,
    /// The size of the database on disk, in bytes.
    #[serde(default)]
    pub(crate) db_size: u64,
    /// The part of the database that is in use, in bytes.
    #[serde(default)]
    pub(crate) db_size_in_use: u64,
    #[serde(default)]
    pub(crate) raft_applied_index: u64,
}

impl MemberStatus {
    /// Returns the ID of the member.
    pub(crate) fn id(&self) -> u64 {
        self.header.member_id
    }

    pub(crate) fn revision(&self) -> u64 {
        self.header.revision
    }

    /// Returns the free part of the database, in hundredths of a percent.
    pub(crate) fn free(&self) -> u32 {
        let free = self.db_size.saturating_sub(self.db_size_in_use);
        u32::try_from(free * 10_000 / self.db_size.max(1)).unwrap_or(10_000)
    }

    /// Returns whether the member is the leader.
    pub(crate) fn leads(&self) -> bool {
        self.leader != 0 && self.leader == self.header.member_id
    }
}

impl EtcdClient {
    /// Finds the etcd member of the host of a step.
    pub(crate) async fn of(cx: &Context) -> Result<EtcdClient> {
        EtcdClient::on(&Host::of(cx)?).await
    }

    /// Finds the etcd member of a host. Fails for a node of k3s or RKE2.
    pub(crate) async fn on(host: &Host) -> Result<EtcdClient> {
        embedded_etcd::refuse(host)?;
        let found = find(&*host.shell, host.node.as_deref()).await.map_err(|error| failure::shell(&error))?;
        match found {
            MemberSearch::Member(member) => Ok(EtcdClient { host: host.clone(), member }),
            MemberSearch::Nothing => {
                Err(Failure::transient(format!("etcd is not running on {}", host.name)).with_hint(NO_MEMBER))
            }
            MemberSearch::NoClient => Err(containers::no_client(host)),
            MemberSearch::Failed(output) => Err(failure::classify("crictl ps", &output)),
        }
    }

    /// Runs a tool that changes something and returns its output. Fails if the tool fails.
    pub(crate) async fn change(&self, tool: &str, args: &[&str]) -> Result<String> {
        let output = self.host.run(Command::change(self.member.tool(tool, args))).await?;
        Ok(failure::expect(&words(tool, args), output)?.stdout)
    }

    /// Runs a read-only tool and returns its result.
    pub(crate) async fn run(&self, tool: &str, args: &[&str]) -> Result<Output> {
        self.host.run(Command::read(self.member.tool(tool, args)).as_root()).await
    }

    /// Runs a read-only tool and parses its output. Fails if the tool fails.
    pub(crate) async fn json<T: DeserializeOwned>(&self, tool: &str, args: &[&str]) -> Result<T> {
        let what = words(tool, args);
        parse(&what, &failure::expect(&what, self.run(tool, args).await?)?.stdout)
    }

    /// Returns all members, including those that do not answer.
    pub(crate) async fn members(&self) -> Result<Vec<ListedMember>> {
        let list: Members = self.json("etcdctl", &["member", "list", "-w", "json"]).await?;
        Ok(list.members)
    }

    /// Returns the status of every member. Fails if a member does not answer.
    pub(crate) async fn statuses(&self) -> Result<Vec<MemberStatus>> {
        let all: Vec<Endpoint> =
            self.json("etcdctl", &["endpoint", "status", "--cluster", "-w", "json"]).await?;
        Ok(all.into_iter().map(|endpoint| endpoint.status).collect())
    }

    /// Returns the status of this member.
    pub(crate) async fn status(&self) -> Result<MemberStatus> {
        let own: Vec<Endpoint> = self.json("etcdctl", &["endpoint", "status", "-w", "json"]).await?;
        let silent = || Failure::transient(format!("etcd on {} did not report its status", self.host.name));
        own.into_iter().next().map(|endpoint| endpoint.status).ok_or_else(silent)
    }

    /// Checks that this member is healthy, and returns its status. Then it has the newest data, because the health check needs the
    /// consent of most members. The others may be down.
    pub(crate) async fn healthy_member(&self) -> Result<MemberStatus> {
        self.must_have_no_alarm().await?;
        let members = self.members().await?;
        let own = self.status().await?;
        let member = members.iter().find(|member| member.id == own.id());
        if let Some(ListedMember { name, is_learner: true, .. }) = member {
            let text = format!("etcd member {name} is still a learner");
            return Err(Failure::last(text));
        }
        for sick in self.unhealthy_members(&members).await? {
            let failure = sick.failure();
            if member.is_some_and(|member| member.name == sick.name) {
                return Err(failure);
            }
            warn_in_step(failure.message);
        }
        Ok(own)
    }

    async fn must_have_no_alarm(&self) -> Result<()> {
        const NO_SPACE: &str =
            "compact etcd, defragment one member at a time, then run `etcdctl alarm disarm`";
        const CORRUPT: &str =
            "rebuild the corrupt member from a healthy one; do not disarm the alarm until then";
        let alarms: Alarms = self.json("etcdctl", &["alarm", "list", "-w", "json"]).await?;
        let (name, hint) = match alarms.alarms.first().map(|alarm| alarm.alarm) {
            None => return Ok(()),
            Some(1) => ("NOSPACE", NO_SPACE),
            Some(2) => ("CORRUPT", CORRUPT),
            Some(_) => ("unknown", "see `etcdctl alarm list`"),
        };
        Err(Failure::last(format!("etcd has an active alarm: {name}")).with_hint(hint))
    }

    /// Checks that the whole cluster is healthy.
    pub(crate) async fn healthy(&self) -> Result<ClusterStatus> {
        self.must_have_no_alarm().await?;
        let members = self.members().await?;
        for member in &members {
            if member.is_learner {
                return Err(Failure::last(format!("etcd member {} is still a learner", member.name))
                    .with_hint("promote or remove it first: `etcdctl member promote`"));
            }
            if member.name.is_empty() {
                return Err(Failure::last("etcd has a member that was added but never started")
                    .with_hint("start it, or remove it: `etcdctl member remove`"));
            }
        }
        if let Some(sick) = self.unhealthy_members(&members).await?.first() {
            return Err(sick.failure());
        }
        let statuses = self.statuses().await?;
        let oldest = statuses.iter().map(|status| &status.version).min_by_key(|version| numbers(version));
        let applied = || statuses.iter().map(|status| status.raft_applied_index);
        Ok(ClusterStatus {
            lag: applied().max().unwrap_or(0) - applied().min().unwrap_or(0),
            revision: statuses.iter().map(|status| status.header.revision).min().unwrap_or(0),
            version: oldest.cloned().unwrap_or_default(),
            members,
        })
    }

    /// Returns the endpoints of the healthy members.
    pub(crate) async fn healthy_endpoints(&self) -> Result<Vec<String>> {
        let all = self.health().await?;
        Ok(all.into_iter().filter(|endpoint| endpoint.health).map(|endpoint| endpoint.endpoint).collect())
    }

    /// Returns the health of this member.
    pub(crate) async fn own_health(&self) -> Result<MemberHealth> {
        let args = ["endpoint", "health", "-w", "json"];
        let output = self.run("etcdctl", &args).await?;
        let what = words("etcdctl", &args);
        let own = parse::<[MemberHealth; 1]>(&what, &output.stdout).map(|[own]| own);
        own.map_err(|unreadable| if output.ok() { unreadable } else { failure::classify(&what, &output) })
    }

    async fn health(&self) -> Result<Vec<MemberHealth>> {
        // If an endpoint is unhealthy, the exit code is 1, but the output still says which one.
        let args = ["endpoint", "health", "--cluster", "-w", "json"];
        let output = self.run("etcdctl", &args).await?;
        let unhealthy =
            || Failure::transient("etcd is not healthy").with_output(failure::tail(&failure::said(&output)));
        let all = parse(&words("etcdctl", &args), &output.stdout);
        all.map_err(|unreadable| if output.ok() { unreadable } else { unhealthy() })
    }

    /// Returns the unhealthy members.
    pub(crate) async fn unhealthy_members(&self, members: &[ListedMember]) -> Result<Vec<MemberHealth>> {
        let with_name = |sick: MemberHealth| {
            let member = members.iter().find(|member| member.urls.contains(&sick.endpoint));
            MemberHealth { name: member.map_or(String::new(), |member| member.name.clone()), ..sick }
        };
        Ok(self.health().await?.into_iter().filter(|endpoint| !endpoint.health).map(with_name).collect())
    }
}

/// The health of a member.
#[derive(Deserialize)]
pub(crate) struct MemberHealth {
    /// The name, which kubeadm takes from the node; empty if it is unknown. It comes from the member list.
    #[serde(skip)]
    pub(crate) name: String,
    endpoint: String,
    health: bool,
    #[serde(default)]
    error: String,
}

impl MemberHealth {
    /// Returns why the member is not healthy, or `None` if it is.
    pub(crate) fn error(&self) -> Option<String> {
        (!self.health).then(|| failure::printable(self.error.trim()))
    }

    /// Returns whether the member has answered, but etcd has an alarm. etcdctl checks this since 3.5
    /// (etcd-io/etcd: etcdctl/ctlv3/command/ep_command.go).
    pub(crate) fn has_alarm(&self) -> bool {
        self.error.starts_with("Active Alarm(s)")
    }

    /// Returns the failure for a member that is not healthy.
    fn failure(&self) -> Failure {
        let name = &self.name;
        let at = failure::printable(&self.endpoint);
        let who =
            if name.is_empty() { format!("etcd at {at}") } else { format!("etcd member {name} at {at}") };
        // kubeadm gives a member the name of its node.
        let cause =
            if name.is_empty() { RootCause::cluster() } else { RootCause::node(failure::printable(name)) };
        Failure::transient(format!("{who} is not healthy"))
            .blaming(cause)
            .with_output(failure::tail(&self.error))
            .with_hint("never upgrade while a member is down: if another one fails, etcd loses quorum")
    }
}

/// Returns a short name of a tool's command for messages.
fn words(tool: &str, args: &[&str]) -> String {
    let words: Vec<&str> = args.iter().copied().filter(|arg| !arg.starts_with('-')).take(2).collect();
    format!("{tool} {}", words.join(" "))
}

fn parse<T: DeserializeOwned>(what: &str, said: &str) -> Result<T> {
    serde_json::from_str(said.trim()).map_err(|error| failure::unreadable(what, error, said))
}

#[derive(Deserialize)]
struct Alarms {
    #[serde(default)]
    alarms: Vec<Alarm>,
}

#[derive(Deserialize)]
struct Alarm {
    #[serde(default)]
    alarm: u64,
}

#[derive(Deserialize)]
struct Members {
    members: Vec<ListedMember>,
}

#[derive(Deserialize)]
struct Endpoint {
    #[serde(rename = "Status")]
    status: MemberStatus,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Header {
    revision: u64,
    member_id: u64,
}
