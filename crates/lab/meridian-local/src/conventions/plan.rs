//! Turns the environment variables of both emulators into one plan.

#[cfg(test)]
mod tests;

use kms_types::{AccountId, Region};
use meridian_services::OWN_SERVICES;
use std::{
    env, io,
    net::{IpAddr, Ipv4Addr},
    num::NonZeroU16,
    path::{Path, PathBuf},
};
use tokio_rustls::rustls::pki_types::DnsName;

use super::{
    catalog::MOUNTS,
    storage::{self, PERSIST_VARIABLE},
    variables::{Variables, parse_switch},
};
use crate::{
    control_api::TOKEN_VARIABLE,
    credentials::parse_account,
    distinct,
    emulator::{EmulatorArgs, checked_command},
    error::SpecError,
    spec::ClusterSpec,
};

pub(crate) const INIT_DIR: &str = "/etc/localstack/init";
pub(crate) const OLD_HOOK_DIR: &str = "/docker-entrypoint-initaws.d";
pub(crate) const LOCAL_KMS_VOLUME: &str = "/data";
const MOTO: &str = "moto_server";
/// The health route lists these for an emulator, unless SERVICES names others.
const USUAL_SERVICES: &str = "dynamodb,ec2,lambda,logs,rds,s3,secretsmanager,sns,sqs,ssm";
/// The health route also lists these if SERVICES does. moto has them, but has no route to say so.
const FURTHER_SERVICES: &str = "acm,acm-pca,apigateway,apigatewayv2,appconfig,appsync,athena,\
    autoscaling,backup,batch,cloudformation,cloudfront,cloudwatch,cognito-identity,cognito-idp,\
    config,dynamodbstreams,ecr,ecs,efs,eks,elasticache,elb,elbv2,emr,es,events,firehose,glacier,\
    glue,iot,kafka,kinesis,opensearch,organizations,pipes,redshift,resource-groups,\
    resourcegroupstaggingapi,route53,route53resolver,s3control,scheduler,ses,sesv2,stepfunctions,\
    support,swf,transcribe,xray";
const KMS_REGION: [&str; 2] = ["KMS_REGION", "REGION"];
const KMS_ACCOUNT: [&str; 2] = ["KMS_ACCOUNT_ID", "ACCOUNT_ID"];

/// Everything that `local emulate` will serve.
#[derive(Debug)]
pub(crate) struct EmulationPlan {
    /// Where to listen under `--drop-in-remote`.
    pub(crate) address: IpAddr,
    /// The host name under which clients know the container.
    pub(crate) own_name: Option<String>,
    pub(crate) localstack_ports: Vec<u16>,
    pub(crate) local_kms: LocalKmsPlan,
    /// `None` if the user has chosen no token, without which nobody could call it.
    pub(crate) control_port: Option<u16>,
    /// The Regions that start at once. Others are added on demand.
    pub(crate) regions: Vec<Region>,
    pub(crate) emulator: EmulatorArgs,
    pub(crate) other_services: Vec<String>,
    /// Whether the health route says `running` before the first request.
    pub(crate) is_eager: bool,
    /// The directory in which the keys outlast this start.
    pub(crate) persistence: Option<PathBuf>,
    /// Whether the user has set `MERIDIAN_PERSIST`.
    is_persistence_chosen: bool,
    /// Whether hooks or variables show that the project was written for LocalStack.
    is_localstack: bool,
    has_hooks: bool,
    /// The hook directory of LocalStack before 2.0, if it is to be used.
    pub(crate) old_hooks: Option<PathBuf>,
    /// What hooks get beside the environment.
    pub(crate) hook_variables: Vec<(&'static str, String)>,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct LocalKmsPlan {
    pub(crate) port: u16,
    pub(crate) account: AccountId,
    pub(crate) region: Region,
    pub(crate) seed: Option<PathBuf>,
    /// Whether it also serves KMS on LocalStack's ports.
    pub(crate) is_provider: bool,
    /// Whether a request goes to the Region of its signature, unlike in local-kms.
    pub(crate) routes_by_signature: bool,
}

impl EmulationPlan {
    /// `is_in_use` says whether a directory has files, or is a mount point.
    pub(crate) fn new(
        variable: &dyn Fn(&str) -> Option<String>,
        exists: impl Fn(&Path) -> io::Result<bool>,
        is_in_use: impl Fn(&Path) -> bool,
        has_hooks: bool,
    ) -> Result<Self, SpecError> {
        let variables = Variables::new(variable);
        let mut warnings = Vec::new();
        let local_kms = LocalKmsPlan::new(&variables, &exists, has_hooks, &mut warnings)?;
        let places = variables.parse(&["GATEWAY_LISTEN", "EDGE_PORT"], "4566", |it| {
            parse_list(it, parse_place)
        })?;
        let usable =
            |text: &str| Some(PathBuf::from(text)).filter(|it| !has_hooks && is_in_use(it));
        let old_hooks = variables
            .find(&["INIT_SCRIPTS_PATH"], usable)
            .or_else(|| usable(OLD_HOOK_DIR));
        // Without SERVICES, LocalStack serves everything, and hooks rely on that.
        let has_moto = env::split_paths(&variable("PATH").unwrap_or_default())
            .any(|it| matches!(exists(&it.join(MOTO)), Ok(true)));
        let is_implied =
            (has_hooks || old_hooks.is_some()) && has_moto || variables.has(&["MERIDIAN_EMULATOR"]);
        let implied = if is_implied { USUAL_SERVICES } else { "" };
        let services =
            variables.parse(&["SERVICES"], implied, |it| parse_list(it, parse_service))?;
        let mut other_services = Vec::from_iter(services.iter().map(|(name, _)| name.clone()));
        other_services.retain(|name| !OWN_SERVICES.contains(&name.as_str()));
        // Without SERVICES, hooks may call any service.
        let needs_emulator = !other_services.is_empty()
            || has_hooks && has_moto && variable("SERVICES").is_none_or(|it| it.trim().is_empty());
        let known = || USUAL_SERVICES.split(',').chain(FURTHER_SERVICES.split(','));
        for name in other_services.extract_if(.., |name| known().all(|it| it != name)) {
            warnings.push(format!(
                "the health route omits `{name}`, which the emulator is not known to have; check \
                 its spelling in SERVICES"
            ));
        }
        let control_port = variables.parse(&["MERIDIAN_CONTROL_PORT"], "7599", parse_port)?;
        let free_port = |text: &str| {
            parse_port(text)
                .ok()
                .filter(|it| ![local_kms.port, control_port].contains(it))
        };
        let mut ports = Vec::from_iter(places.iter().map(|(_, port)| *port));
        ports.extend(variables.find(&["EDGE_PORT_HTTP"], free_port));
        // Before 0.12, each service had a port of its own.
        if let Some((_, port)) = services.iter().find(|(name, _)| name == "kms") {
            ports.extend(free_port(port).or_else(|| variables.find(&["KMS_PORT"], free_port)));
        }
        // Projects move either emulator to the other's port. The variable that they have set wins.
        ports.retain(|port| *port != local_kms.port || !variables.has(&["PORT"]));
        let emulator = emulator(&variables, needs_emulator)?;
        let starts_emulator = emulator.emulator.is_some();
        let mut plan = Self {
            persistence: storage::directory(&variables, starts_emulator, &exists, &is_in_use)?,
            is_persistence_chosen: variables.has(&[PERSIST_VARIABLE]),
            is_localstack: has_hooks
                || old_hooks.is_some()
                || variables.has(&["SERVICES", "MERIDIAN_EMULATOR"]),
            address: places
                .first()
                .map_or(Ipv4Addr::UNSPECIFIED.into(), |(address, _)| *address),
            own_name: variables.find(&["LOCALSTACK_HOST", "HOSTNAME_EXTERNAL"], parse_host),
            localstack_ports: distinct(ports),
            control_port: variables.has(&[TOKEN_VARIABLE]).then_some(control_port),
            regions: regions(&variables, &local_kms)?,
            emulator,
            other_services,
            is_eager: variables.find(&["EAGER_SERVICE_LOADING"], |it| parse_switch(it).ok())
                == Some(true),
            has_hooks,
            old_hooks,
            hook_variables: variables.unprefixed(),
            warnings,
            local_kms,
        };
        plan.warnings.extend(variables.ignored());
        Ok(plan)
    }

    /// Returns the port with the conventions of local-kms, unless LocalStack's have taken it.
    pub(crate) fn local_kms_port(&self) -> Option<u16> {
        Some(self.local_kms.port).filter(|port| !self.localstack_ports.contains(port))
    }

    /// Keeps the keys in a writable mount at `/data`. The image of local-kms sets `KMS_DATA_PATH`,
    /// so its users only mount a volume there.
    pub(crate) fn use_local_kms_volume(
        &mut self,
        exists: impl Fn(&Path) -> io::Result<bool>,
        is_in_use: impl Fn(&Path) -> bool,
        has_files: bool,
    ) -> Result<(), SpecError> {
        // `PERSISTENCE=1` falls back to a directory that ends with the container.
        let is_kept = |it: &PathBuf| it != Path::new(storage::VOLUME) || is_in_use(it);
        if self.is_persistence_chosen || self.persistence.as_ref().is_some_and(is_kept) {
            return Ok(());
        }
        let volume = PathBuf::from(LOCAL_KMS_VOLUME);
        let volume = storage::without_foreign_keys("KMS_DATA_PATH", volume, &exists)?;
        // LocalStack gives `/data` no meaning, so its projects mount their fixtures there.
        if self.is_localstack && has_files && !exists(&volume.join("meridian")).unwrap_or(false) {
            let why = "this mount has other files, so it may not be meant for the keys";
            return Err(storage::refusal("KMS_DATA_PATH", &volume, why));
        }
        self.persistence = Some(volume);
        Ok(())
    }

    /// Returns a warning for each of the emulators' directories that is in use, but not by this
    /// plan.
    pub(crate) fn ignored_mounts(&self, is_in_use: impl Fn(&Path) -> bool) -> Vec<String> {
        let hooks = self.has_hooks.then(|| INIT_DIR.into());
        let used = [
            &self.local_kms.seed,
            &self.persistence,
            &self.old_hooks,
            &hooks,
        ];
        let is_ignored = |mount: &str| {
            !used.into_iter().flatten().any(|it| it.starts_with(mount))
                && is_in_use(Path::new(mount))
        };
        let ignored = MOUNTS.iter().filter(|(mount, _)| is_ignored(mount));
        ignored
            .map(|(mount, advice)| format!("{mount} is ignored: {advice}"))
            .collect()
    }
}

impl LocalKmsPlan {
    fn new(
        variables: &Variables<'_>,
        exists: impl Fn(&Path) -> io::Result<bool>,
        has_hooks: bool,
        warnings: &mut Vec<String>,
    ) -> Result<Self, SpecError> {
        let names_provider = |text: &str| ["local-kms", "kms-local"].contains(&text).then_some(());
        let mut names = vec!["KMS_SEED_PATH", "SEED_PATH"];
        // LocalStack removes the prefix, and local-kms inherits the result.
        if variables.has(&["KMS_PROVIDER"]) {
            names.push("LOCALSTACK_KMS_SEED_PATH");
        }
        let named = variables.parse(&names, "/init/seed.yaml", str::parse::<PathBuf>)?;
        // local-kms runs in `/`. Reading a seed that cannot be examined fails later, with the
        // reason.
        let seed = [named.clone(), Path::new("/").join(&named)]
            .into_iter()
            .find(|it| exists(it).unwrap_or(true));
        let is_provider =
            seed.is_some() && variables.find(&["KMS_PROVIDER"], names_provider).is_some();
        let (account, region) = match is_provider {
            true => (
                variables.parse(
                    &[&["TEST_AWS_ACCOUNT_ID"][..], &KMS_ACCOUNT].concat(),
                    "000000000000",
                    parse_account,
                )?,
                any_region(
                    variables,
                    &[
                        &["DEFAULT_REGION"][..],
                        &KMS_REGION,
                        &["AWS_DEFAULT_REGION"],
                    ]
                    .concat(),
                )?,
            ),
            false => (
                variables.parse(&KMS_ACCOUNT, "111122223333", parse_account)?,
                variables.parse(&KMS_REGION, "eu-west-2", parse_region)?,
            ),
        };
        let port = variables.parse(&["PORT"], "8080", parse_port)?;
        if let (None, Some(name)) = (&seed, names.iter().find(|it| variables.has(&[it]))) {
            return Err(SpecError::Variable {
                name,
                value: named.display().to_string(),
                reason: "the file does not exist; mount it, or unset the variable".into(),
            });
        } else if seed.is_some()
            && !is_provider
            && (has_hooks || variables.has(&["SERVICES", "DEFAULT_REGION", "EDGE_PORT"]))
        {
            // Before 0.12.17, LocalStack served a seed without being told to.
            warnings.push(format!(
                "the seed's keys are behind port {port}; KMS_PROVIDER=local-kms puts them behind \
                 LocalStack's port too"
            ));
        }
        Ok(Self {
            port,
            account,
            region,
            seed,
            is_provider,
            routes_by_signature: variables.parse(
                &["MERIDIAN_SIGNED_REGIONS"],
                "0",
                parse_switch,
            )?,
        })
    }
}

/// Each Region costs a process, so only those start that the variables point to.
fn regions(variables: &Variables<'_>, local_kms: &LocalKmsPlan) -> Result<Vec<Region>, SpecError> {
    let mut regions =
        variables.parse(&["MERIDIAN_REGIONS"], "", |it| parse_list(it, parse_region))?;
    // No Region can be added while the first is down, and the token is there to bring that about.
    let needs_spares = regions.is_empty() && variables.has(&[TOKEN_VARIABLE]);
    if local_kms.seed.is_some() || variables.has(&KMS_REGION) {
        regions.push(local_kms.region.clone());
    }
    if regions.is_empty() {
        regions.push(any_region(
            variables,
            &["AWS_DEFAULT_REGION", "DEFAULT_REGION"],
        )?);
    }
    if needs_spares {
        regions.extend(ClusterSpec::default().regions);
    }
    Ok(distinct(regions))
}

fn emulator(variables: &Variables<'_>, is_needed: bool) -> Result<EmulatorArgs, SpecError> {
    let default = if is_needed { MOTO } else { "" };
    variables.parse(&["MERIDIAN_EMULATOR"], default, |text| {
        let mut flags = EmulatorArgs {
            drop_in: true,
            ..EmulatorArgs::default()
        };
        match text.split_whitespace().next() {
            Some(word) if word.contains("://") => flags.services = Some(text.parse()?),
            Some(_) => flags.emulator = Some(checked_command(text)?),
            None => {}
        }
        Ok::<_, String>(flags)
    })
}

fn parse_list<T>(
    text: &str,
    parse: fn(&str) -> Result<T, &'static str>,
) -> Result<Vec<T>, &'static str> {
    text.split([',', ' ', '\n'])
        .filter(|it| !it.is_empty())
        .map(parse)
        .collect()
}

fn parse_port(text: &str) -> Result<u16, &'static str> {
    text.parse()
        .map(NonZeroU16::get)
        .map_err(|_| "write a port from 1 to 65535")
}

fn parse_region(text: &str) -> Result<Region, &'static str> {
    text.to_ascii_lowercase()
        .parse()
        .map_err(|_| "Regions are named as on AWS, such as eu-west-2")
}

/// Like a request, a variable may have a placeholder such as `local`.
fn any_region(variables: &Variables<'_>, names: &[&str]) -> Result<Region, SpecError> {
    let named = variables.find(names, |it| parse_region(it).ok());
    named.map_or_else(|| variables.parse(&[], "us-east-1", parse_region), Ok)
}

fn parse_host(text: &str) -> Option<String> {
    let host = text.parse::<http::Uri>().ok()?.host()?.to_ascii_lowercase();
    DnsName::try_from(host.as_str()).is_ok().then_some(host)
}

/// Older Compose files give each service a port, as in `kms:4599`.
fn parse_service(text: &str) -> Result<(String, String), &'static str> {
    let (name, port) = text.split_once([':', '=']).unwrap_or((text, ""));
    match name
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
    {
        true => Ok((name.to_ascii_lowercase(), port.to_owned())),
        false => Err("list services as in kms,s3"),
    }
}

fn parse_place(text: &str) -> Result<(IpAddr, u16), &'static str> {
    let (host, port) = match text.rsplit_once(':') {
        Some(parts) => parts,
        None if text.bytes().all(|it| it.is_ascii_digit()) => ("", text),
        None => (text, "4566"),
    };
    let address = match host.trim_matches(['[', ']']) {
        "" | "::" => Ipv4Addr::UNSPECIFIED.into(),
        "localhost" => Ipv4Addr::LOCALHOST.into(),
        host => host
            .parse()
            .map_err(|_| "write an IP address and a port, such as 0.0.0.0:4566")?,
    };
    Ok((address, parse_port(port)?))
}
