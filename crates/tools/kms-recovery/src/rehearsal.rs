//! `meridian recover --rehearse`: the recovery of all Regions, on this machine.
//!
//! The nodes cannot affect production: they know only each other's addresses, have certificates
//! of a throwaway authority, and have neither a backup location nor this process's environment.

use futures::future::select_all;
use kms_os::{
    error::io_error,
    signal::{SIGHUP, SIGINT, SIGTERM, Signals},
};
use kms_procedures::{
    files,
    kit::{Kit, draw_seed},
};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    net::{Ipv4Addr, TcpListener},
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::process::{Child, Command};
use zeroize::Zeroizing;

use crate::{
    directories::CONFIG,
    error::RecoveryError,
    findings::FindingKind,
    journal::{Journal, OutputDir},
    plan::Plan,
    request::RecoveryRequest,
    seal::NewSeal,
    select, survey,
    verify::{self, Verification},
    write::{self, Purpose},
};

/// Nodes report problems while they start, so those are shown only if they last.
const QUIET_FOR: Duration = Duration::from_secs(60);

const NODES_STOP_WITHIN: Duration = Duration::from_secs(60);
const PREFIX: &str = "meridian-rehearsal-";

/// The hidden command by which the program runs [`clean_up`].
pub const CLEANER_COMMAND: &str = "rehearsal-cleaner";

/// The result of a rehearsal.
pub struct Rehearsal {
    /// What was written.
    pub journal: Journal,
    /// The reasons why it failed. Empty if it passed.
    pub problems: Vec<String>,
    /// Doubts that do not fail it.
    pub warnings: Vec<String>,
    /// The time to write the nodes.
    pub write: Duration,
    /// The time to start and check them.
    pub start: Duration,
}

/// Carries out a plan on this machine. `show` gets the plan with its loopback addresses.
pub async fn run(
    request: &RecoveryRequest,
    mut kit: Kit,
    mut plan: Plan,
    limit: Duration,
    show: impl FnOnce(&Plan),
) -> Result<Rehearsal, RecoveryError> {
    let began = Instant::now();
    let parent = request.output.clone().unwrap_or_else(std::env::temp_dir);
    kms_os::file::private_dir(&parent)?;
    let reserved = move_to_loopback(&mut plan).map_err(io_error("find free ports for", &parent))?;
    show(&plan);
    let doubts = Vec::from_iter(plan.chosen.iter().filter_map(|source| {
        let doubt = source
            .data
            .doubt
            .or(select::replaced_authority(&source.data, &kit))?;
        Some(format!(
            "the backup of {} {doubt}",
            source.data.about.region
        ))
    }));
    let throwaway = Kit::generate(&[])?;
    // Orders in the backups are still verified by the real authority.
    let verifier = kit.order_authority()?;
    kit.authority = throwaway.authority;
    kit.api_authority = throwaway.api_authority;
    plan.authorities.clear();

    // The directory holds every key, so it is also deleted when the rehearsal is interrupted.
    let mut signals = Signals::catch(&[SIGINT, SIGTERM, SIGHUP])?;
    let dir = tempfile::TempDir::with_prefix_in(PREFIX, &parent);
    let dir = dir.map_err(io_error("write to", &parent))?;
    let _cleaner =
        start_cleaner(dir.path()).map_err(io_error("arrange the deletion of", dir.path()))?;
    // It exists only in memory, so a directory that outlasts a power failure opens no key.
    let passphrase = Zeroizing::new(hex::encode(draw_seed()));
    let output = OutputDir::lock(dir.path())?;
    let seal = NewSeal {
        passphrase: Some(passphrase.clone()),
        shares: None,
        tokens: Vec::new(),
    };
    let journal = write::execute(
        &output,
        &kit,
        &verifier,
        &mut plan,
        Some(&seal),
        Purpose::Rehearsal,
    )
    .await?;
    let written = began.elapsed();
    kms_os::say_err!("Starting and checking the nodes...");
    drop(reserved);
    let mut nodes = start_nodes(dir.path(), &journal, &passphrase)?;
    // `wait` would close these, which stops the nodes.
    let _inputs: Vec<_> = nodes
        .iter_mut()
        .map(|(_, node)| node.stdin.take())
        .collect();
    let ends = nodes.iter_mut().map(async |(name, node)| {
        drop(node.wait().await);
        let log = fs::read_to_string(dir.path().join(&name).join("log")).unwrap_or_default();
        format!("{name} exited: {}", log.lines().last().unwrap_or_default())
    });

    let failed = |problem| {
        Ok(Verification {
            problems: vec![problem],
            unchecked: Vec::new(),
        })
    };
    let found = tokio::select! {
        found = verify::run(&kit, &journal, Default::default(), limit, QUIET_FOR) => found,
        (exit, ..) = select_all(ends.map(Box::pin)) => failed(exit),
        _ = signals.recv() => failed("it was interrupted".into()),
    };
    let total = began.elapsed();
    for (_, node) in &mut nodes {
        drop(node.kill().await);
    }
    files::remove_tree(dir.path())?;
    let Verification {
        mut problems,
        unchecked,
    } = found?;
    let findings = plan.lost.iter().flat_map(|lost| &lost.findings.0);
    let missing = findings.filter(|it| it.kind == FindingKind::Missing && it.history.is_none());
    problems.extend(missing.map(|it| format!("{}: {}", it.item, it.detail)));
    if !request.accept_unknown_authority {
        let checked = plan
            .chosen
            .iter()
            .map(|source| select::check_authority(&source.data));
        problems.extend(
            checked
                .filter_map(Result::err)
                .map(|error| error.to_string()),
        );
    }
    problems.extend(survey::describe_empty(&plan.empty_locations));
    problems.extend(
        plan.unchecked
            .iter()
            .map(|it| format!("could not check {it}")),
    );
    Ok(Rehearsal {
        journal,
        problems,
        warnings: [warnings(&plan), doubts, unchecked].concat(),
        write: written,
        start: total - written,
    })
}

fn warnings(plan: &Plan) -> Vec<String> {
    let findings = plan.lost.iter().flat_map(|lost| &lost.findings.0);
    let left =
        findings.filter(|it| matches!(it.kind, FindingKind::Missing | FindingKind::WorksAgain));
    let histories = BTreeSet::from_iter(left.flat_map(|it| &it.history));
    let data_regions = plan.lost.iter().filter(|it| !it.is_witness);
    let sources = data_regions.filter_map(|it| plan.source(&it.region));
    sources
        .filter(|it| it.data.about().keys == 0)
        .map(|it| format!("the newest state of {} has no keys", it.region()))
        .chain(
            histories
                .iter()
                .map(|it| format!("the plan leaves keys, denials or files of {it} behind")),
        )
        .chain(plan.warnings.clone())
        .collect()
}

/// Returns the sockets that keep the chosen ports free.
fn move_to_loopback(plan: &mut Plan) -> std::io::Result<Vec<TcpListener>> {
    // Outgoing connections take their ports on 127.0.0.1, so a second address avoids collisions.
    let hosts = [Ipv4Addr::new(127, 0, 0, 2), Ipv4Addr::LOCALHOST];
    let hosts = hosts.map(|host| std::net::SocketAddr::from((host, 0)));
    let mut reserved = Vec::new();
    for lost in &mut plan.lost {
        lost.profile.health_port = None;
        for address in lost
            .nodes
            .iter_mut()
            .flat_map(|it| [&mut it.cluster, &mut it.api])
        {
            let socket = TcpListener::bind(&hosts[..])?;
            *address = socket.local_addr()?.to_string();
            reserved.push(socket);
        }
    }
    Ok(reserved)
}

/// Starts a process that deletes `dir` when this one ends, even by SIGKILL.
fn start_cleaner(dir: &Path) -> std::io::Result<Child> {
    Command::new(std::env::current_exe()?)
        .arg(CLEANER_COMMAND)
        .arg(dir)
        .env_clear()
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
}

/// Waits for the end of standard input, and then deletes the directory of a rehearsal.
pub async fn clean_up(dir: &Path) -> Result<(), RecoveryError> {
    if !dir
        .file_name()
        .is_some_and(|it| it.to_string_lossy().starts_with(PREFIX))
    {
        return Err(RecoveryError::Description(
            "this is not the directory of a rehearsal".into(),
        ));
    }
    kms_os::stdin::stdin_ended().await;
    // The nodes stop at the same moment, and may create files until they have.
    let began = Instant::now();
    while dir.exists() && began.elapsed() < NODES_STOP_WITHIN {
        drop(files::remove_tree(dir));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(files::remove_tree(dir)?)
}

fn start_nodes(
    dir: &Path,
    journal: &Journal,
    passphrase: &str,
) -> Result<Vec<(String, Child)>, RecoveryError> {
    let start = |(name, _): (String, _)| {
        let log = File::create(dir.join(&name).join("log"))?;
        let node = Command::new(std::env::current_exe()?)
            .args(["server", "--stop-on-stdin-eof", "--config"])
            .arg(dir.join(&name).join(CONFIG))
            .env_clear()
            .env("MERIDIAN_ROOT_KEY_PASSPHRASE", passphrase)
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()?;
        Ok((name, node))
    };
    let nodes: std::io::Result<_> = journal.nodes().map(start).collect();
    Ok(nodes.map_err(io_error("start the nodes in", dir))?)
}
