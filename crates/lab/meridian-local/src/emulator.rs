//! The emulator of the other AWS services, and its process under `--emulator`.

use kms_os::file::{self, private_dir};
use kms_types::AccountId;
use meridian_runner::{Environment, split};
use meridian_services::{FrontSettings, default_account};
use rustix::process::{Pid, Signal, kill_process_group};
use std::{
    fs::File,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    path::Path,
    process::Stdio,
    time::Duration,
};
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep, timeout, timeout_at},
};

pub use crate::emulator_flags::{EmulatorArgs, checked_command};
use crate::{
    conventions::{INIT_DIR, OLD_HOOK_DIR},
    credentials::{ACCESS_KEY_ID, SECRET_ACCESS_KEY},
    error::{ClusterError, Error, SpecError, io_error},
    layout::{Cluster, DataDir},
    ports,
    process::tail,
    snapshot,
};

/// Shorter than the time for which `local up` waits by default, so that the reason is shown.
const START_TIMEOUT: Duration = Duration::from_secs(55);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const MOTO_ACCOUNT: &str = "123456789012";
/// Ends a process group once its own input does, which also happens if this process is killed.
const WATCHDOG: &str = "read _; kill -TERM -$0 && sleep 2 && kill -KILL -$0";

/// A running emulator, which ends when this is dropped.
pub struct EmulatorProcess {
    child: Child,
    group: Option<Pid>,
    watchdog: Child,
}

impl Cluster {
    /// Returns `None` without an emulator.
    pub fn front_settings(&self) -> Option<FrontSettings> {
        let plan = &self.serving.emulator;
        Some(FrontSettings {
            url: self.serving.services.clone()?,
            secret: SECRET_ACCESS_KEY,
            default_region: self.data_regions().next()?.name.clone(),
            drop_in: plan
                .account
                .map(|default| self.serving.account.unwrap_or(default)),
            is_strict: plan.strict,
            is_own_emulator: plan.command.is_some(),
            starts_empty: plan.command.as_deref().is_some_and(starts_empty),
            shares_key_ids: !plan.is_run_by_owner,
        })
    }
}

/// Starts the emulator if the cluster has its command, with `front` as its own endpoint. Under
/// `--drop-in`, waits for it and records its account.
pub async fn start(
    dir: &DataDir,
    cluster: &mut Cluster,
    front: &str,
) -> Result<Option<EmulatorProcess>, Error> {
    let mut process = spawn(dir, cluster, front)?;
    await_account(dir, cluster, process.as_mut()).await?;
    Ok(process)
}

/// Like [`start`], but does not wait. It expects the emulator's usual account meanwhile.
pub(crate) fn spawn(
    dir: &DataDir,
    cluster: &mut Cluster,
    front: &str,
) -> Result<Option<EmulatorProcess>, Error> {
    let settings = cluster.front_settings();
    let plan = &mut cluster.serving.emulator;
    let Some((settings, command)) = settings.zip(plan.command.as_ref()) else {
        return Ok(None);
    };
    private_dir(dir.root())?;
    let usual = MOTO_ACCOUNT.parse().ok().filter(|_| is_moto(command));
    plan.account
        .get_or_insert(usual.unwrap_or(AccountId::LOCAL));
    EmulatorProcess::spawn(command, &settings, front, &dir.emulator_log()).map(Some)
}

/// Under `--drop-in`, waits until the emulator responds, and records its account.
pub(crate) async fn await_account(
    dir: &DataDir,
    cluster: &mut Cluster,
    mut process: Option<&mut EmulatorProcess>,
) -> Result<(), Error> {
    let Some(settings) = cluster
        .front_settings()
        .filter(|_| cluster.serving.emulator.drop_in)
    else {
        return Ok(());
    };
    let deadline = Instant::now() + START_TIMEOUT;
    let reason = loop {
        let reason = match timeout_at(deadline, default_account(&settings.url)).await {
            Ok(Ok(account)) => {
                cluster.serving.emulator.account = Some(account);
                return cluster.save(dir);
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("{} does not respond", settings.url),
        };
        match process.as_mut().and_then(|it| it.child.try_wait().ok()?) {
            Some(status) => break format!("its command ended with {status}"),
            None if Instant::now() + POLL_INTERVAL > deadline => break reason,
            None => sleep(POLL_INTERVAL).await,
        }
    };
    let output = process.map(|_| {
        format!(
            ". It must stay in the foreground, and listen on {{port}}\n{}",
            tail(&dir.emulator_log(), 20)
        )
    });
    Err(ClusterError::EmulatorFailed(reason + &output.unwrap_or_default()).into())
}

/// Takes a new snapshot if a reset would destroy a seed's keys, or those from before `--drop-in`.
pub(crate) async fn keep_through_resets(
    dir: &DataDir,
    cluster: &Cluster,
    seed: Option<&Path>,
    is_new: bool,
) -> Result<(), Error> {
    let marker = dir.drop_in_seed_hash();
    let before = file::read(&marker).ok().map(|it| it.to_vec());
    if !cluster.serving.has_drop_in_front() {
        return before.map_or(Ok(()), |_| {
            file::remove(&marker).map_err(io_error("remove", &marker))
        });
    }
    let text = seed.map(|path| file::read(path).map_err(io_error("read", path)));
    let digest = text.transpose()?.map(|text| {
        BuildHasherDefault::<DefaultHasher>::new()
            .hash_one(&*text)
            .to_be_bytes()
            .to_vec()
    });
    if digest.is_some() && digest != before || before.is_none() && !is_new {
        snapshot::save(dir).await?;
    } else if !is_new && cluster.serving.emulator.command.is_some() {
        kms_os::say_err!(
            "The cluster keeps its keys and roles. `meridian local reset` removes them."
        );
    }
    Ok(file::replace_private(
        &marker,
        &digest.or(before).unwrap_or_default(),
    )?)
}

/// MiniStack may load an earlier state, or run scripts that call its own port.
fn starts_empty(command: &str) -> bool {
    let words = split(command).unwrap_or_default();
    let is_ministack = words
        .first()
        .is_some_and(|it| Path::new(it).ends_with("ministack"))
        || words.windows(2).any(|it| it == ["-m", "ministack"]);
    let has_state = || {
        command.contains("PERSIST_STATE")
            || std::env::var_os("PERSIST_STATE").is_some()
            || [INIT_DIR, OLD_HOOK_DIR]
                .iter()
                .any(|it| Path::new(it).exists())
    };
    is_moto(command) || is_ministack && !has_state()
}

fn is_moto(command: &str) -> bool {
    let words = split(command).unwrap_or_default();
    words
        .iter()
        .any(|it| Path::new(it).ends_with("moto_server") || it == "moto.server")
}

impl EmulatorProcess {
    fn spawn(text: &str, settings: &FrontSettings, front: &str, log: &Path) -> Result<Self, Error> {
        let port = settings.url.local_port().unwrap_or_default();
        // Otherwise another program would be taken for the emulator, and be reset.
        if !ports::is_free(port) {
            let remedy = "pass --emulator again to get another";
            return Err(SpecError::PortTaken {
                port,
                what: "the emulator".into(),
                remedy,
            }
            .into());
        }
        let port = port.to_string();
        let mut words = split(&text.replace("{port}", &port))
            .map_err(|it| ClusterError::EmulatorFailed(it.to_string()))?;
        // moto sends its functions and state machines to MOTO_PORT, even if it listens elsewhere.
        let mut moto_port = front.rsplit(':').next().unwrap_or_default();
        match (text.contains("{port}"), is_moto(text)) {
            (true, _) => {}
            (false, true) => words.extend(["-p".to_owned(), port.clone()]),
            (false, false) => moto_port = &port,
        }
        let program = Path::new(words.first().map_or("", String::as_str));
        let mut environment = Environment::new(
            front,
            settings.default_region.as_str(),
            (ACCESS_KEY_ID, SECRET_ACCESS_KEY),
        );
        environment.add_services(&crate::ENDPOINT_VARIABLES, front);
        let mut command = Command::new(program);
        environment.apply(&mut command);
        let output = File::create(log).map_err(io_error("create", log))?;
        let child = command
            .args(words.iter().skip(1))
            .envs([
                ("MOTO_PORT", moto_port),
                ("GATEWAY_PORT", &port),
                ("BIND_HOST", "127.0.0.1"),
            ])
            .stdin(Stdio::null())
            .stdout(output.try_clone().map_err(io_error("open", log))?)
            .stderr(output)
            .process_group(0)
            .spawn()
            .map_err(io_error("run the emulator", program))?;
        let id = child
            .id()
            .ok_or_else(|| ClusterError::EmulatorFailed("it ended at once".into()))?;
        let watchdog = Command::new("/bin/sh")
            .args(["-c", WATCHDOG, &id.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .map_err(io_error("run", Path::new("/bin/sh")))?;
        Ok(Self {
            child,
            group: id.try_into().ok().and_then(Pid::from_raw),
            watchdog,
        })
    }

    /// Returns when the emulator has ended.
    pub async fn stop(mut self) {
        for signal in [Signal::TERM, Signal::KILL] {
            // This fails only if the group has already ended.
            let _ = self.group.map(|group| kill_process_group(group, signal));
            let _ = timeout(STOP_TIMEOUT, self.child.wait()).await;
        }
        let _ = self.watchdog.kill().await;
    }
}
