//! `meridian local emulate`: a drop-in with the conventions of LocalStack and local-kms.

use clap::Args;
use kms_os::{
    platform::mounts::mount_points,
    say, say_err,
    signal::{SIGHUP, SIGINT, SIGTERM, Signals},
    system::OsEntropy,
};
use kms_types::{AccountId, Region};
use meridian_runner::Environment;
use meridian_services::{Leniency, Placeholders};
use rustix::fs::{StatVfsMountFlags, access, statvfs};
use std::{
    env,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};
use walkdir::WalkDir;

use super::{flags::DATA_DIR_VARIABLE, serving::warn_if_trusting};
use crate::{
    control_api::{self, Access},
    conventions::{
        EmulationPlan, EmulatorStatus, Hook, HookRunner, HookStage, INIT_DIR, LOCAL_KMS_VOLUME,
        describe_ports, find_hooks, find_old_hooks, skipped_scripts, unwritable_volume,
    },
    credentials::{ACCESS_KEY_ID, SECRET_ACCESS_KEY},
    emulator::keep_through_resets,
    error::{ClusterError, Error, SpecError, io_error},
    gateway::{Emulation, extra_door},
    generate, identities,
    layout::{Cluster, DataDir, loopback, this_machine},
    links::Carriage,
    persistence::Persistence,
    ports,
    probe::Probe,
    regions::add_if_missing,
    running::{self, Running},
    seed::Seed,
    snapshot::{self, lock_layout},
    spec::ClusterSpec,
    supervisor::Restart,
};

const START_TIMEOUT: Duration = Duration::from_secs(120);
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) const EXAMPLES: &str = "Examples:
  meridian local emulate                              LocalStack's KMS on 4566, and local-kms on 8080
  KMS_SEED_PATH=seed.yaml meridian local emulate      with the keys of a local-kms seed
  meridian local emulate --init-dir init              runs the hooks in init/ready.d
  SERVICES=kms,s3 meridian local emulate              starts moto_server for S3
  MERIDIAN_PERSIST=keys meridian local emulate        keeps the keys in this directory

Unless a variable keeps them, the keys are deleted at the end. docs/reference/emulator.md lists the variables.";

/// Flags of `local emulate`.
#[derive(Debug, Args)]
pub struct EmulateArgs {
    /// Listen on all addresses, so that anybody who reaches them can use and delete the keys. For
    /// containers.
    #[arg(long)]
    drop_in_remote: bool,
    /// The directory with the hooks' `boot.d`, `start.d`, `ready.d` and `shutdown.d` [default:
    /// /etc/localstack/init].
    #[arg(long, value_name = "DIR")]
    init_dir: Option<PathBuf>,
    /// Let hooks use the AWS credentials and profiles of this environment, instead of `test`.
    #[arg(long)]
    keep_aws_config: bool,
    /// An empty directory for the cluster [default: a temporary one]. With MERIDIAN_PERSIST, it
    /// becomes a link to the cluster.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Start nothing. Exit with 0 if the one with these variables serves and has run its hooks.
    #[arg(long)]
    check: bool,
}

pub(super) async fn run(args: &EmulateArgs) -> Result<(), Error> {
    let variable = |name: &str| Some(env::var_os(name)?.to_string_lossy().into_owned());
    let init_dir = args.init_dir.as_deref().unwrap_or(Path::new(INIT_DIR));
    let mut found = find_hooks(init_dir)?;
    let mounts = mount_points();
    let is_mounted = |path: &Path| mounts.iter().any(|it| it == path);
    let has_files = |path: &Path| {
        let mut entries = WalkDir::new(path).into_iter().flatten();
        entries.any(|it| !it.file_type().is_dir())
    };
    let is_in_use = |path: &Path| is_mounted(path) || has_files(path);
    let mut plan = EmulationPlan::new(&variable, Path::try_exists, is_in_use, !found.is_empty())?;
    let volume = Path::new(LOCAL_KMS_VOLUME);
    let is_read_only =
        || statvfs(volume).is_ok_and(|it| it.f_flag.contains(StatVfsMountFlags::RDONLY));
    if args.drop_in_remote && is_mounted(volume) && !is_read_only() {
        plan.use_local_kms_volume(Path::try_exists, is_in_use, has_files(volume))?;
        if plan.persistence.as_deref() == Some(volume)
            && access(volume, rustix::fs::Access::WRITE_OK).is_err()
        {
            return Err(unwritable_volume(volume).into());
        }
    }
    if args.init_dir.is_some() && found.is_empty() {
        plan.warnings
            .push("--init-dir has no hooks; they belong in its `ready.d`".into());
    }
    let address = if args.drop_in_remote {
        plan.address
    } else {
        this_machine()
    };
    if args.check {
        return check(&plan, address).await;
    }
    let mut signals = Signals::catch(&[SIGINT, SIGTERM, SIGHUP])?;
    Access::chosen_token()?;
    check_ports(&plan, address)?;
    plan.warnings.extend(skipped_scripts(init_dir, &found));
    // Outside a container, `/data` has nothing to do with an emulator.
    if args.drop_in_remote {
        plan.warnings.extend(plan.ignored_mounts(is_in_use));
    }
    if let Some(directory) = &plan.old_hooks {
        found = find_old_hooks(directory)?;
        if found.is_empty() {
            plan.warnings.push(format!(
                "{directory:?} is ignored: it has no files whose names end in .sh"
            ));
        }
    }
    for warning in &plan.warnings {
        say_err!("meridian: warning: {warning}");
    }
    let scratch = tempfile::tempdir().map_err(io_error("write to", &env::temp_dir()))?;
    let spec = ClusterSpec {
        regions: plan.regions.clone(),
        nodes: vec![1],
        gateway: plan.localstack_ports.first().copied(),
        services: plan.emulator.clone(),
        ..ClusterSpec::default()
    };
    let (dir, mut cluster, persistence) = match &plan.persistence {
        Some(root) => {
            let (persistence, cluster) = Persistence::open(root, &spec)?;
            args.data_dir
                .iter()
                .try_for_each(|it| persistence.link_from(it))?;
            if let Some(first) = cluster
                .regions
                .first()
                .filter(|it| Some(&it.name) != plan.regions.first())
            {
                say_err!(
                    "meridian: warning: {} stays the first Region, as in the first start with this directory",
                    first.name
                );
            }
            (persistence.dir.clone(), cluster, Some(persistence))
        }
        None => {
            let dir = DataDir::new(args.data_dir.as_deref().unwrap_or(scratch.path()))?;
            (
                dir.clone(),
                generate::create(&dir, &spec, &mut OsEntropy)?,
                None,
            )
        }
    };
    cluster.serving.emulates = true;
    cluster.serving.listen = Some(address).filter(|it| !it.is_loopback());
    cluster.serving.trusts_remote = cluster.serving.is_open();
    cluster.serving.account = Some(AccountId::LOCAL);
    cluster.serving.names = Vec::from_iter(plan.own_name.clone());
    cluster.save(&dir)?;
    warn_if_trusting(&cluster);
    let hooks = hook_runner(args, &plan, found, &dir, &cluster);

    let unfinished = persistence
        .as_ref()
        .map_or(&[][..], |it| &it.unfinished_regions);
    let mut running = None;
    let result = tokio::select! {
    result = serve(&plan, &hooks, (&dir, cluster), unfinished, &mut running) => result,
    _ = signals.recv() => Ok(()),
    };
    if let Some(running) = running {
        // A second signal ends a hook that hangs.
        tokio::select! {
        () = hooks.run(HookStage::Shutdown) => {}
        _ = signals.recv() => {}
        }
        running.kill().await;
    }
    if persistence.is_some() {
        return result;
    }
    result.and(Cluster::open(&dir).and_then(|now| generate::wipe(&dir, &now)))
}

/// Returns after `local down`. The cluster goes into `slot`, which outlives a cancellation.
async fn serve(
    plan: &EmulationPlan,
    hooks: &HookRunner,
    (dir, cluster): (&DataDir, Cluster),
    unfinished: &[Region],
    slot: &mut Option<Running>,
) -> Result<(), Error> {
    let seed = plan
        .local_kms
        .seed
        .as_deref()
        .map(Seed::read_for_emulator)
        .transpose()?;
    seed.iter().for_each(Seed::warn);
    let local_kms = local_kms_placeholders(plan);
    let emulation = Emulation::new(dir, local_kms.clone(), plan.local_kms.is_provider)?;

    hooks.run(HookStage::Boot).await;
    hooks.run(HookStage::Start).await;

    let status = Some(hooks.status.clone());
    let running = slot.insert(
        running::start_closed(dir, cluster, Restart::Backoff, Carriage::Supervisor, status).await?,
    );
    running.gateway().emulation.get_or_init(|| emulation);
    // The nodes have a fixed account, whichever the emulator reports.
    running.await_emulator().await?;
    running.open()?;
    let cluster = running.cluster.clone();
    let place = |port| SocketAddr::new(cluster.serving.address(), port);
    let _control_api = control_api::start(dir, plan.control_port.map_or(loopback(0), place))?;
    for port in plan.localstack_ports.iter().skip(1) {
        running.serve(extra_door(place(*port), None)?);
    }
    running.serves(START_TIMEOUT, |_| {}).await?;
    identities::everywhere(dir, &cluster, START_TIMEOUT).await?;
    add_regions(plan, unfinished, dir, &cluster).await?;

    if let Some(seed) = seed {
        let account = &local_kms.key_id;
        let region = &local_kms.region;
        let seed = seed.with_default_region(region);
        seed.apply_as(account, dir, &cluster).await?;
        keep_through_resets(dir, &cluster, plan.local_kms.seed.as_deref(), true).await?;
        say!(
            "seeded {} keys in {region}, account {account}",
            seed.keys.len()
        );
    }
    // Clients that wait only for a port or the health route must not get into the snapshot.
    let has_hooks = hooks.status.has_hooks(HookStage::Ready);
    if !has_hooks {
        conclude(plan, running).await?;
    }
    // Only now, because the clients of local-kms take an open port to mean that the keys exist.
    if let Some(port) = plan.local_kms_port() {
        running.serve(extra_door(place(port), Some(local_kms))?);
        say!("Local KMS started on {}", place(port));
    }
    hooks.status.note_seeded();
    say!(
        "Meridian serves all Regions on {}, with --data-dir {}",
        place(cluster.gateway),
        dir.root().display()
    );
    if has_hooks {
        hooks.run_scripts(HookStage::Ready).await;
        conclude(plan, running).await?;
    }
    hooks.status.note_completed(HookStage::Ready);
    say!("Ready.");
    running.stopping().cancelled().await;
    Ok(())
}

/// Adds what a persistent cluster lacks. The keys of its other Regions must stay reachable if one
/// that nobody asks for any more cannot be completed.
async fn add_regions(
    plan: &EmulationPlan,
    unfinished: &[Region],
    dir: &DataDir,
    cluster: &Cluster,
) -> Result<(), Error> {
    for region in unfinished.iter().chain(&plan.regions) {
        let _lock = lock_layout(dir).await?;
        match add_if_missing(dir, region).await {
            Err(error) if !plan.regions.contains(region) => {
                say_err!("meridian: warning: {}", error.explain())
            }
            added => added?,
        }
    }
    // The first snapshot may count on the vote of a Region whose files it lacks.
    if snapshot::exists(dir) && Cluster::open(dir)?.regions != cluster.regions {
        snapshot::save(dir).await?;
    }
    Ok(())
}

/// Prints which keys there are, and saves the state to which resets return.
async fn conclude(plan: &EmulationPlan, running: &Running) -> Result<(), Error> {
    for line in describe_ports(plan, &Cluster::open(&running.dir)?).await {
        say!("{line}");
    }
    // A hook may have killed a Region on purpose.
    let saved = running.gateway().save_state(true).await;
    let failure = |error| Some(format!("resets cannot return to this state: {error}"));
    if let Some(warning) = saved.unwrap_or_else(failure) {
        say_err!("meridian: warning: {warning}");
    }
    Ok(())
}

fn local_kms_placeholders(plan: &EmulationPlan) -> Placeholders {
    Placeholders {
        key_id: plan.local_kms.account.to_string(),
        secret: SECRET_ACCESS_KEY,
        region: plan.local_kms.region.clone(),
        leniency: match plan.local_kms.routes_by_signature {
            true => Leniency::OneAccount,
            false => Leniency::Pinned,
        },
        // No earlier release has run this cluster, and a front knows its emulator's keys.
        are_issued_keys_marked: true,
    }
}

fn hook_runner(
    args: &EmulateArgs,
    plan: &EmulationPlan,
    hooks: Vec<Hook>,
    dir: &DataDir,
    cluster: &Cluster,
) -> HookRunner {
    let endpoint = cluster.endpoint();
    let region = plan.regions.first().map_or("", Region::as_str);
    let mut environment = Environment::new(&endpoint, region, (ACCESS_KEY_ID, SECRET_ACCESS_KEY));
    environment.add_services(&crate::ENDPOINT_VARIABLES, &endpoint);
    environment.set(DATA_DIR_VARIABLE, &dir.root().to_string_lossy());
    HookRunner {
        status: EmulatorStatus::starting(plan, hooks),
        variables: plan.hook_variables.clone(),
        endpoint,
        isolation: (!args.keep_aws_config).then_some(environment),
    }
}

/// Names the variable that moves a port, where the usual errors would name flags of `local up`.
fn check_ports(plan: &EmulationPlan, address: IpAddr) -> Result<(), SpecError> {
    let wanted = plan
        .localstack_ports
        .iter()
        .map(|port| ("GATEWAY_LISTEN", *port))
        .chain(plan.local_kms_port().map(|port| ("PORT", port)))
        .chain(
            plan.control_port
                .map(|port| ("MERIDIAN_CONTROL_PORT", port)),
        );
    let bind = |(name, port): (_, u16)| {
        ports::listen(SocketAddr::new(address, port)).map_err(|error| SpecError::Variable {
            name,
            value: port.to_string(),
            reason: format!("{error}; set this variable to another port"),
        })
    };
    wanted.map(bind).collect::<Result<Vec<_>, _>>().map(drop)
}

async fn check(plan: &EmulationPlan, address: IpAddr) -> Result<(), Error> {
    let address = if address.is_unspecified() {
        this_machine()
    } else {
        address
    };
    let place = SocketAddr::new(
        address,
        *plan
            .localstack_ports
            .first()
            .unwrap_or(&plan.local_kms.port),
    );
    match Probe::new().ready(place, CHECK_TIMEOUT).await {
        Some(true) => Ok(()),
        _ => Err(ClusterError::NotReady(place).into()),
    }
}
