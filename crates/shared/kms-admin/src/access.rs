//! How an operator's command reaches a Region: through a local cluster's directory, an operator's
//! folder, or an address and certificate files.

use futures::future::join_all;
use kms_os::{
    error::{damaged, io_error},
    file::replace_private,
};
use kms_pki::TlsPeer;
use kms_state::NodeAddresses;
use kms_types::Region;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    AdminClient, AdminError, OperatorError,
    deployment::DeploymentView,
    health::{Observations, check_one_copy},
    key_stop::RegionContact,
    node_file::Role,
    operator::{NodeView, Operator},
    pins::{PinStore, RegionPins},
};

/// A Region elects a leader well within this time.
const LEADER_ATTEMPTS: u32 = 20;
const LEADER_PAUSE: Duration = Duration::from_millis(250);
/// A node that has just been started listens within a second or two.
const START_ATTEMPTS: u32 = 10;
/// Attempts also end after these times, because each may wait for a dead name server.
const LEADER_WAIT: Duration = Duration::from_secs(30);
const START_WAIT: Duration = Duration::from_secs(5);
const DISCOVERY_WAIT: Duration = Duration::from_secs(2);
/// How often a command follows the lead to another node.
const MOST_LEADERS: u32 = 5;

/// A Region and where its nodes are, as an operator's folder has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Contact {
    /// The Region.
    pub region: Region,
    /// Whether it holds keys.
    pub role: Role,
    /// The cluster addresses of its nodes. One that leads to the others is enough.
    pub nodes: Vec<String>,
}

impl Contact {
    /// The file with all of them.
    const FILE: &str = "nodes.json";

    /// Reads them from an operator directory.
    pub fn read_all(folder: &Path) -> Result<Vec<Self>, OperatorError> {
        let path = folder.join(Self::FILE);
        let text = kms_os::file::read_text_file(&path).map_err(io_error("read", &path))?;
        Ok(serde_json::from_str(&text).map_err(damaged(&path))?)
    }

    /// Writes them into an operators' folder.
    pub fn write_all(folder: &Path, contacts: &[impl Serialize]) -> Result<(), OperatorError> {
        let path = folder.join(Self::FILE);
        let text = serde_json::to_vec_pretty(contacts).map_err(damaged(&path))?;
        Ok(replace_private(&path, &text)?)
    }
}

/// The file with the public half of the key that opens backups, in an operator's folder.
pub const BACKUP_RECIPIENT: &str = "backup.key.pub";

/// Where commands go, with everything loaded.
#[derive(Clone)]
pub struct Access {
    operator: Operator,
    way: Way,
    /// The operators' folder, where it is one.
    folder: Option<PathBuf>,
    /// The cluster of this machine, where it is one.
    local: Option<PathBuf>,
}

#[derive(Clone)]
enum Way {
    /// Every Region is known; the first is commanded if none is named.
    Regions(Vec<Contact>),
    /// One node, and whoever it names.
    Node(String),
}

impl Access {
    /// Loads an operator directory.
    pub fn of_directory(folder: &Path) -> Result<Self, OperatorError> {
        let file = |name: &str| folder.join(name);
        let contacts = Contact::read_all(folder)?;
        let operator = Operator::load(
            &file("ca.pem"),
            &file("operator.pem"),
            &file("operator.key"),
        )?;
        Ok(Self {
            operator: operator.with_pins(PinStore::of_directory(folder)?),
            way: Way::Regions(contacts),
            folder: Some(folder.to_owned()),
            local: None,
        })
    }

    /// Reaches the local cluster that has its files in `dir`.
    pub fn of_local(operator: Operator, contacts: Vec<Contact>, dir: PathBuf) -> Self {
        Self {
            local: Some(dir),
            ..Self::new(operator, contacts)
        }
    }

    /// Reaches one node, and those that it names.
    pub fn of_node(operator: Operator, address: String) -> Self {
        Self {
            way: Way::Node(address),
            ..Self::new(operator, Vec::new())
        }
    }

    /// Reaches a deployment without an operator directory.
    pub fn new(operator: Operator, contacts: Vec<Contact>) -> Self {
        Self {
            operator,
            way: Way::Regions(contacts),
            folder: None,
            local: None,
        }
    }

    /// Reaches the same nodes as another operator.
    #[must_use]
    pub fn as_operator(&self, operator: Operator) -> Self {
        Self {
            operator,
            ..self.clone()
        }
    }

    /// Returns access to every Region. If only one node is known, it supplies their addresses.
    pub async fn with_all_regions(&self) -> Result<Self, OperatorError> {
        let Way::Node(_) = self.way else {
            return Ok(self.clone());
        };
        let view = DeploymentView::of(&mut self.leader(None).await?).await?;
        Ok(Self::new(self.operator.clone(), view.contacts()))
    }

    /// Leaves out a Region that is known to be lost, so that nothing waits for it.
    #[must_use]
    pub fn without(mut self, lost: &Region) -> Self {
        if let Way::Regions(contacts) = &mut self.way {
            contacts.retain(|it| it.region != *lost);
        }
        self
    }

    /// Fails if `region` is missing, and a deployment has several that fit. A change in the wrong
    /// one would succeed. A local cluster's first Region is its documented default.
    pub fn check_names_one(
        &self,
        region: Option<&Region>,
        fits: impl Fn(Role) -> bool,
    ) -> Result<(), OperatorError> {
        let fitting = self.regions().filter(|(_, role)| fits(*role));
        let names = Vec::from_iter(fitting.map(|(name, _)| name.as_str()));
        match region.is_none() && self.folder.is_some() && names.len() > 1 {
            true => Err(OperatorError::RegionNeeded(names.join(", "))),
            false => Ok(()),
        }
    }

    /// Returns the operator directory, if that is the target.
    pub fn folder(&self) -> Option<&Path> {
        self.folder.as_deref()
    }

    /// Asks the other Regions for the addresses of one whose listed nodes are silent.
    async fn discover(&self, silent: &Contact) -> Vec<String> {
        let (None, Way::Regions(contacts)) = (&self.local, &self.way) else {
            return Vec::new();
        };
        let others = contacts.iter().filter(|it| it.region != silent.region);
        let asked = others.flat_map(|it| &it.nodes).map(async |address| {
            let mut node = self.operator.connect(address).await.ok()?;
            let mut reply = node.deployment(Default::default()).await.ok()?;
            reply.regions.remove(silent.region.as_str())
        });
        let replies = join_all(asked.map(|it| tokio::time::timeout(DISCOVERY_WAIT, it))).await;
        let found = replies
            .into_iter()
            .flatten()
            .flatten()
            .flat_map(|it| it.nodes);
        let new: BTreeSet<_> = found.filter(|at| !silent.nodes.contains(at)).collect();
        new.into_iter().collect()
    }

    /// Returns the views of a Region's nodes at the addresses that only other Regions know.
    async fn discovered_views(&self, silent: &Contact) -> Vec<NodeView> {
        let addresses = self.discover(silent).await;
        let views = join_all(addresses.iter().map(|at| self.operator.status(at))).await;
        let views = views.into_iter().flatten();
        views
            .filter(|view| view.region == silent.region.as_str())
            .collect()
    }

    /// Updates a Region's addresses in the operator directory.
    pub fn remember_nodes(&self, region: &str, current: &NodeAddresses) {
        let (Some(folder), Way::Regions(known)) = (&self.folder, &self.way) else {
            return;
        };
        let mut contacts = known.clone();
        for contact in contacts
            .iter_mut()
            .filter(|it| it.region.as_str() == region)
        {
            // The listed order stays: `region found` goes to the first node.
            let mut nodes = contact.nodes.clone();
            current.update(&mut nodes);
            contact.nodes.retain(|address| nodes.contains(address));
            nodes.retain(|address| !contact.nodes.contains(address));
            contact.nodes.extend(nodes);
        }
        if contacts != *known
            && let Err(error) = Contact::write_all(folder, &contacts)
        {
            kms_os::say_err!("warning: {}", kms_os::error::explain(&error));
        }
    }

    /// A connection to the leader of `region`; without a name, to that of the node of `--admin` or
    /// of the first Region.
    pub async fn leader(&self, region: Option<&Region>) -> Result<AdminClient, OperatorError> {
        let contacts = match &self.way {
            Way::Node(address) => return remote(&self.operator, address, region).await,
            Way::Regions(contacts) => contacts,
        };
        let contact = contact_of(contacts, region)?;
        let began = Instant::now();
        let mut attempt = 1;
        loop {
            match self.leader_among(contact).await {
                Err(_) if attempt < LEADER_ATTEMPTS && began.elapsed() < LEADER_WAIT => {
                    tokio::time::sleep(LEADER_PAUSE).await
                }
                done => return done,
            }
            attempt += 1;
        }
    }

    /// A connection to the first listed node of `region`, or to the node of `--admin`. Waits for a
    /// node that has just been started.
    pub async fn first_node(&self, region: Option<&Region>) -> Result<AdminClient, OperatorError> {
        let address = match &self.way {
            Way::Node(address) => address,
            Way::Regions(contacts) => {
                let nodes = &contact_of(contacts, region)?.nodes;
                nodes.first().ok_or(OperatorError::NoAddress)?
            }
        };
        let began = Instant::now();
        let mut attempt = 1;
        loop {
            match status_in(&self.operator, address, region).await {
                Ok(_) => return self.operator.connect(address).await,
                Err(_) if attempt < LEADER_ATTEMPTS && began.elapsed() < LEADER_WAIT => {
                    tokio::time::sleep(LEADER_PAUSE).await
                }
                Err(error) => return Err(error),
            }
            attempt += 1;
        }
    }

    async fn leader_among(&self, contact: &Contact) -> Result<AdminClient, OperatorError> {
        let Contact { region, nodes, .. } = contact;
        let asked = nodes
            .iter()
            .map(|at| status_in(&self.operator, at, Some(region)));
        let mut views = Vec::new();
        let mut silence = None;
        for answer in join_all(asked).await {
            match answer {
                Err(error @ OperatorError::OtherRegion { .. }) => silence = Some(error),
                Ok(view) => views.push(view),
                Err(error) => silence = silence.or(Some(error)),
            }
        }
        self.operator.learn(&views);
        let pins = self.operator.pins().get();
        let reports = Vec::from_iter(views.iter().filter_map(|it| it.report.clone()));
        views.retain(|view| !view.report.iter().any(|it| pins.is_outcast(it, &reports)));
        // A replaced node may run again at the listed address, while its successor has another.
        let is_excluded = |view: &NodeView| {
            let directory = view.directory.as_ref();
            directory.is_some_and(|it| it.rolled_back_by.is_some())
        };
        if views.iter().all(is_excluded) {
            let discovered = self.discovered_views(contact).await;
            if views.is_empty() || !discovered.iter().all(is_excluded) {
                views = discovered;
            }
        }
        // The command would succeed in one copy, chosen by chance.
        check_one_copy(views.iter().filter(|view| view.ready == Some(true)))?;
        // One that is cut off may still take itself for the leader, in an older term.
        let is_outdated = |view: &NodeView| {
            views.iter().any(|other| {
                other.ready == Some(true)
                    && other.incarnation == view.incarnation
                    && other.term > view.term
            })
        };
        let newest = views
            .iter()
            .filter(|view| !is_outdated(view))
            .max_by_key(|view| (view.is_leader(), view.term));
        let Some(newest) = newest else {
            return Err(silence.unwrap_or(OperatorError::NoAddress));
        };
        // A leader that was asked says so itself. One that came later is not in the folder yet.
        let address = newest.leader_address();
        let address =
            address.filter(|at| newest.is_leader() || !nodes.iter().any(|node| node == at));
        match address {
            Some(address) => connect_in(&self.operator, address, region.as_str()).await,
            None => Err(OperatorError::NoLeader(region.clone())),
        }
    }

    /// Where a local cluster has its files.
    pub fn local(&self) -> Option<&Path> {
        self.local.as_deref()
    }

    /// Returns all known addresses, grouped by Region.
    pub fn region_contacts(&self) -> Vec<RegionContact> {
        let contact = |region: Option<&Region>, nodes: &[String]| RegionContact {
            region: region.cloned(),
            nodes: nodes.to_vec(),
        };
        match &self.way {
            Way::Node(address) => vec![contact(None, std::slice::from_ref(address))],
            Way::Regions(known) => known
                .iter()
                .map(|known| contact(Some(&known.region), &known.nodes))
                .collect(),
        }
    }

    /// How many nodes of a Region are known by address.
    pub fn nodes_of(&self, region: &Region) -> usize {
        let contacts = match &self.way {
            Way::Node(_) => [].as_slice(),
            Way::Regions(contacts) => contacts,
        };
        let contact = contacts.iter().find(|contact| contact.region == *region);
        contact.map_or(0, |contact| contact.nodes.len())
    }

    /// The public half of the key that opens backups, unless another is named.
    pub fn backup_recipient(&self) -> Option<PathBuf> {
        let path = self.folder.as_ref()?.join(BACKUP_RECIPIENT);
        path.exists().then_some(path)
    }

    /// Writes into the operators' folder where a Region is reached from now on.
    pub fn remember(&self, found: Contact) -> Result<(), OperatorError> {
        let (Some(folder), Way::Regions(known)) = (&self.folder, &self.way) else {
            return Ok(());
        };
        // The order stays, because commands go to the first Region by default.
        let mut contacts = known.clone();
        match contacts.iter_mut().find(|it| it.region == found.region) {
            Some(contact) => *contact = found,
            None => contacts.push(found),
        }
        match contacts == *known {
            true => Ok(()),
            false => Contact::write_all(folder, &contacts),
        }
    }

    /// Takes a removed Region out of the operator directory.
    pub fn forget(&self, removed: &Region) -> Result<(), OperatorError> {
        (self.operator.pins()).update(|pins| pins.set(removed, RegionPins::new()));
        let (Some(folder), Way::Regions(known)) = (&self.folder, &self.way) else {
            return Ok(());
        };
        let others = Vec::from_iter(known.iter().filter(|it| it.region != *removed));
        match others.len() == known.len() {
            true => Ok(()),
            false => Contact::write_all(folder, &others),
        }
    }

    /// Who asks.
    pub fn operator(&self) -> &Operator {
        &self.operator
    }

    /// Gives a command to the leader, and again to the next one when the lead has moved.
    pub async fn command<T>(
        &self,
        region: Option<&Region>,
        mut give: impl AsyncFnMut(&mut AdminClient) -> Result<T, OperatorError>,
    ) -> Result<T, OperatorError> {
        let mut client = self.leader(region).await?;
        for _ in 0..MOST_LEADERS {
            let answer = give(&mut client).await;
            let Err(OperatorError::Refused(AdminError::NotLeader { leader, .. })) = &answer else {
                return answer;
            };
            // It may not know yet that it leads.
            tokio::time::sleep(LEADER_PAUSE).await;
            client = self.operator.connect(leader).await?;
        }
        give(&mut client).await
    }

    /// What every node says that can be found. An error only if nobody answers, also after the
    /// moment that nodes take to start.
    pub async fn views(&self) -> Result<Vec<NodeView>, OperatorError> {
        Ok(self.observe().await?.views)
    }

    /// Like [`Self::views`], with the errors of the nodes that do not respond.
    pub async fn observe(&self) -> Result<Observations, OperatorError> {
        let began = Instant::now();
        let mut attempt = 1;
        loop {
            match self.views_now().await {
                Err(_) if attempt < START_ATTEMPTS && began.elapsed() < START_WAIT => {
                    tokio::time::sleep(LEADER_PAUSE).await
                }
                // A node may have been refused for a key that is pinned now.
                Ok(seen) if self.operator.learn(&seen.views) && !seen.errors.is_empty() => {
                    return self.views_now().await;
                }
                done => return done,
            }
            attempt += 1;
        }
    }

    /// Those that are known, and the members that they name.
    async fn views_now(&self) -> Result<Observations, OperatorError> {
        let known: Vec<&String> = match &self.way {
            Way::Node(address) => vec![address],
            Way::Regions(contacts) => contacts.iter().flat_map(|region| &region.nodes).collect(),
        };
        let answers = join_all(known.iter().map(|node| self.operator.status(node))).await;
        // Nodes that are down are what one looks for here.
        if answers.iter().all(Result::is_err) {
            let first = answers.into_iter().find_map(Result::err);
            return Err(first.unwrap_or(OperatorError::NoAddress));
        }
        let mut seen = Observations::default();
        seen.extend(answers);
        if let Way::Regions(contacts) = &self.way {
            let is_silent = |it: &&Contact| {
                seen.views
                    .iter()
                    .all(|view| view.region != it.region.as_str())
            };
            let silent = contacts.iter().filter(is_silent);
            let found = join_all(silent.map(|contact| self.discovered_views(contact))).await;
            seen.views.extend(found.into_iter().flatten());
        }
        let views = &seen.views;
        let members = views.iter().flat_map(|view| {
            let members = view.members.iter();
            members.map(|member| (view.region.clone(), member.node, member.cluster.clone()))
        });
        let mut others: Vec<(String, u64, String)> = members
            .filter(|(region, node, address)| {
                let answered = views
                    .iter()
                    .any(|view| view.region == *region && view.node == *node);
                !answered && !known.contains(&address)
            })
            .collect();
        others.sort();
        others.dedup();
        let asked = others
            .iter()
            .map(|(_, _, address)| self.operator.status(address));
        seen.extend(join_all(asked).await);
        Ok(seen)
    }

    /// The Regions that commands can be sent to by name, and whether they hold keys; none where one
    /// node is all that is known.
    pub fn regions(&self) -> impl Iterator<Item = (&Region, Role)> {
        let contacts = match &self.way {
            Way::Node(_) => [].as_slice(),
            Way::Regions(contacts) => contacts,
        };
        contacts
            .iter()
            .map(|contact| (&contact.region, contact.role))
    }

    /// Returns the Regions that vote, according to `views`, but are missing from the operator's
    /// directory. Its list is outdated after another operator has added a Region.
    pub fn unlisted_regions<'a>(
        &self,
        views: impl IntoIterator<Item = &'a NodeView>,
    ) -> Vec<String> {
        if self.folder.is_none() {
            return Vec::new();
        }
        let directories = views.into_iter().filter_map(|view| view.directory.as_ref());
        let newest = directories.max_by_key(|directory| directory.generation);
        let voters = newest.into_iter().flat_map(|directory| &directory.voters);
        voters
            .filter(|voter| self.regions().all(|(region, _)| region.as_str() != *voter))
            .cloned()
            .collect()
    }

    /// Those of them that hold keys.
    pub fn data_regions(&self) -> impl Iterator<Item = &Region> {
        self.regions()
            .filter(|(_, role)| *role == Role::Data)
            .map(|(region, _)| region)
    }
}

/// Returns the named Region, or the first one.
fn contact_of<'a>(
    contacts: &'a [Contact],
    region: Option<&Region>,
) -> Result<&'a Contact, OperatorError> {
    let is_meant = |contact: &&Contact| region.is_none_or(|region| contact.region == *region);
    contacts
        .iter()
        .find(is_meant)
        .ok_or(OperatorError::NoRegion)
}

/// Follows the leader that the addressed node knows.
async fn remote(
    operator: &Operator,
    address: &str,
    region: Option<&Region>,
) -> Result<AdminClient, OperatorError> {
    let view = status_in(operator, address, region).await?;
    let address = view.leader_address().unwrap_or(address);
    connect_in(operator, address, &view.region).await
}

async fn connect_in(
    operator: &Operator,
    address: &str,
    wanted: &str,
) -> Result<AdminClient, OperatorError> {
    let client = operator.connect(address).await?;
    match &client.server().peer {
        TlsPeer::Node { region, .. } if region.as_str() == wanted => Ok(client),
        peer => Err(OperatorError::Node {
            address: address.to_owned(),
            error: AdminError::Unavailable(format!("it has the certificate of {peer}")),
        }),
    }
}

/// Returns a node's status; a node of another Region than the named one is refused.
pub async fn status_in(
    operator: &Operator,
    address: &str,
    region: Option<&Region>,
) -> Result<NodeView, OperatorError> {
    let view = operator.status(address).await?;
    if let Some(region) = region.filter(|region| region.as_str() != view.region) {
        return Err(OperatorError::OtherRegion {
            address: address.to_owned(),
            found: view.region,
            wanted: region.clone(),
        });
    }
    Ok(view)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_os::system::now;
    use kms_pki::authority::Authority;

    #[test]
    fn a_folder_learns_where_regions_are() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path();
        let authority = Authority::generate(now()).unwrap();
        authority.write(folder).unwrap();
        let operator = authority.issue_operator(now()).unwrap();
        operator.write(folder, "operator").unwrap();
        let contact = |region: &str, node: &str| Contact {
            region: region.parse().unwrap(),
            role: Role::Data,
            nodes: vec![node.to_owned()],
        };
        Contact::write_all(folder, &[contact("us-east-1", "a:1")]).unwrap();
        let found = |access: &Access| {
            let regions = access.regions().map(|(region, _)| region.to_string());
            regions.collect::<Vec<_>>()
        };
        for (region, node) in [("eu-west-1", "b:1"), ("eu-west-1", "c:1")] {
            let access = Access::of_directory(folder).unwrap();
            access.remember(contact(region, node)).unwrap();
        }
        let access = Access::of_directory(folder).unwrap();
        assert_eq!(found(&access), ["us-east-1", "eu-west-1"]);
        let Way::Regions(contacts) = &access.way else {
            panic!("a folder names Regions");
        };
        assert_eq!(contacts[1], contact("eu-west-1", "c:1"));
        assert_eq!(access.backup_recipient(), None);
    }
}
