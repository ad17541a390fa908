//! Turns the environment variables of both emulators into one plan.

use kms_types::{AccountId, Region};
use meridian_services::OWN_SERVICES;
use std::{
    env,
    fmt::Display,
    io,
    net::{IpAddr, Ipv4Addr},
    num::NonZeroU16,
    path::{Path, PathBuf},
    str::FromStr,
};
use tokio_rustls::rustls::pki_types::DnsName;

use crate::{
    credentials::parse_account,
    distinct,
    emulator::{EmulatorArgs, checked_command},
    error::SpecError,
};

const MAX_VALUE_BYTES: usize = 4096;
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
const SEED_PATH: [&str; 2] = ["KMS_SEED_PATH", "SEED_PATH"];
const KMS_REGION: [&str; 2] = ["KMS_REGION", "REGION"];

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
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct LocalKmsPlan {
    pub(crate) port: u16,
    pub(crate) account: AccountId,
    pub(crate) region: Region,
    pub(crate) seed: Option<PathBuf>,
}

struct Variables<'a>(&'a dyn Fn(&str) -> Option<String>);

impl EmulationPlan {
    pub(crate) fn new(
        variable: &dyn Fn(&str) -> Option<String>,
        exists: impl Fn(&Path) -> io::Result<bool>,
        has_hooks: bool,
    ) -> Result<Self, SpecError> {
        let variables = Variables(variable);
        let seed = variables.parse(&SEED_PATH, "/init/seed.yaml", PathBuf::from_str)?;
        let local_kms = LocalKmsPlan {
            port: variables.parse(&["PORT"], "8080", parse_port)?,
            account: variables.parse(
                &["KMS_ACCOUNT_ID", "ACCOUNT_ID"],
                "111122223333",
                parse_account,
            )?,
            region: variables.parse(&KMS_REGION, "eu-west-2", parse_region)?,
            // Reading a seed that cannot be examined then fails, with the reason.
            seed: exists(&seed).unwrap_or(true).then_some(seed),
        };
        let places = variables.parse(&["GATEWAY_LISTEN", "EDGE_PORT"], "4566", |it| {
            parse_list(it, parse_place)
        })?;
        // Without SERVICES, LocalStack serves everything, and hooks rely on that.
        let has_moto = env::split_paths(&variable("PATH").unwrap_or_default())
            .any(|it| matches!(exists(&it.join(MOTO)), Ok(true)));
        let is_implied = has_hooks && has_moto || variables.get(&["MERIDIAN_EMULATOR"]).is_some();
        let implied = if is_implied { USUAL_SERVICES } else { "" };
        let mut other_services =
            variables.parse(&["SERVICES"], implied, |it| parse_list(it, parse_service))?;
        other_services.retain(|name| !OWN_SERVICES.contains(&name.as_str()));
        let control_port = variables.parse(&["MERIDIAN_CONTROL_PORT"], "7599", parse_port)?;
        let mut plan = Self {
            address: places
                .first()
                .map_or(Ipv4Addr::UNSPECIFIED.into(), |(address, _)| *address),
            own_name: variables
                .get(&["LOCALSTACK_HOST", "HOSTNAME_EXTERNAL"])
                .and_then(|(_, it)| {
                    Some(it.parse::<http::Uri>().ok()?.host()?.to_ascii_lowercase())
                })
                .filter(|it| DnsName::try_from(it.as_str()).is_ok()),
            localstack_ports: distinct(places.iter().map(|(_, port)| *port)),
            control_port: variables
                .get(&[crate::control_api::TOKEN_VARIABLE])
                .map(|_| control_port),
            regions: variables.regions(&local_kms)?,
            emulator: variables.emulator(!other_services.is_empty())?,
            other_services,
            is_eager: variables.is_on("EAGER_SERVICE_LOADING"),
            warnings: variables.warnings(&local_kms),
            local_kms,
        };
        let known = || USUAL_SERVICES.split(',').chain(FURTHER_SERVICES.split(','));
        for name in plan
            .other_services
            .extract_if(.., |name| known().all(|it| it != name))
        {
            plan.warnings.push(format!(
                "the health route omits `{name}`, which the emulator is not known to have; check \
                 its spelling in SERVICES"
            ));
        }
        // Projects move either emulator to the other's port. The variable that they have set wins.
        if variables.get(&["PORT"]).is_some() {
            plan.localstack_ports
                .retain(|port| *port != plan.local_kms.port);
        }
        Ok(plan)
    }

    /// Returns the port with the conventions of local-kms, unless LocalStack's have taken it.
    pub(crate) fn local_kms_port(&self) -> Option<u16> {
        Some(self.local_kms.port).filter(|port| !self.localstack_ports.contains(port))
    }
}

impl Variables<'_> {
    /// Compose passes a variable that is not set as an empty one, and quotes as part of a value.
    fn get(&self, names: &[&'static str]) -> Option<(&'static str, String)> {
        names.iter().find_map(|name| {
            let value = self.0(name)?;
            let value = value.trim();
            let unquoted = ['"', '\'']
                .into_iter()
                .find_map(|it| value.strip_prefix(it)?.strip_suffix(it));
            Some((*name, unquoted.unwrap_or(value).to_owned())).filter(|(_, it)| !it.is_empty())
        })
    }

    fn parse<T, E: Display>(
        &self,
        names: &[&'static str],
        default: &str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Result<T, SpecError> {
        let (name, value) = self.get(names).unwrap_or(("", default.to_owned()));
        let parsed = match value.len() {
            0..=MAX_VALUE_BYTES => parse(&value).map_err(|error| error.to_string()),
            _ => Err(format!("the limit is {MAX_VALUE_BYTES} bytes")),
        };
        parsed.map_err(|reason| SpecError::Variable {
            name,
            value: value.chars().take(80).collect(),
            reason,
        })
    }

    fn is_on(&self, name: &'static str) -> bool {
        self.get(&[name])
            .is_some_and(|(_, it)| it == "1" || it.eq_ignore_ascii_case("true"))
    }

    /// Each Region costs a process, so only those start that the variables point to.
    fn regions(&self, local_kms: &LocalKmsPlan) -> Result<Vec<Region>, SpecError> {
        let mut regions =
            self.parse(&["MERIDIAN_REGIONS"], "", |it| parse_list(it, parse_region))?;
        if local_kms.seed.is_some() || self.get(&KMS_REGION).is_some() {
            regions.push(local_kms.region.clone());
        }
        if regions.is_empty() {
            // Like a request, this variable may have a placeholder such as `local`.
            let lenient = |text: &str| parse_region(text).or(parse_region("us-east-1"));
            regions.push(self.parse(&["AWS_DEFAULT_REGION", "DEFAULT_REGION"], "", lenient)?);
        }
        Ok(distinct(regions))
    }

    fn emulator(&self, is_needed: bool) -> Result<EmulatorArgs, SpecError> {
        let default = if is_needed { MOTO } else { "" };
        self.parse(&["MERIDIAN_EMULATOR"], default, |text| {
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

    fn warnings(&self, local_kms: &LocalKmsPlan) -> Vec<String> {
        let data = self
            .get(&["KMS_DATA_PATH", "DATA_PATH", "DATA_DIR"])
            .map(|(name, _)| name);
        let data = data
            .or(Some("PERSISTENCE").filter(|it| self.is_on(it)))
            .map(|name| {
                format!(
                    "{name} has no effect: each start is empty, so create keys in a seed or a hook"
                )
            });
        let seed = self.get(&SEED_PATH).filter(|_| local_kms.seed.is_none());
        let seed = seed
            .map(|(name, path)| format!("{name}={path:?} does not exist, so no keys are seeded"));
        data.into_iter().chain(seed).collect()
    }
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

/// Older Compose files give each service a port, as in `kms:4599`.
fn parse_service(text: &str) -> Result<String, &'static str> {
    let name = text.split(':').next().unwrap_or_default();
    match name
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
    {
        true => Ok(name.to_ascii_lowercase()),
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

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(variables: &str, has_seed: bool) -> Result<EmulationPlan, SpecError> {
        let variable = |name: &str| {
            variables
                .split(';')
                .find_map(|it| Some(it.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
        };
        EmulationPlan::new(&variable, |_| Ok(has_seed), false)
    }

    #[test]
    fn only_the_regions_that_the_variables_point_to_start() {
        for (variables, has_seed, expected) in [
            ("", false, "us-east-1"),
            ("", true, "eu-west-2"),
            ("AWS_DEFAULT_REGION=us-west-1", false, "us-west-1"),
            ("AWS_DEFAULT_REGION=local", false, "us-east-1"),
            ("KMS_REGION=;REGION=\"EU-north-1\"\r", false, "eu-north-1"),
            (
                "MERIDIAN_REGIONS=eu-west-2, us-east-1,",
                true,
                "eu-west-2 us-east-1",
            ),
        ] {
            let regions = plan(variables, has_seed).unwrap().regions;
            assert_eq!(
                regions
                    .iter()
                    .map(Region::as_str)
                    .collect::<Vec<_>>()
                    .join(" "),
                expected
            );
        }
    }

    #[test]
    fn a_port_goes_to_the_emulator_whose_variable_names_it() {
        for (variables, localstack, local_kms) in [
            ("", vec![4566], Some(8080)),
            ("PORT=4566", vec![], Some(4566)),
            ("EDGE_PORT=8080", vec![8080], None),
            (
                "GATEWAY_LISTEN=0.0.0.0,:443,[::]:443",
                vec![4566, 443],
                Some(8080),
            ),
        ] {
            let plan = plan(variables, false).unwrap();
            assert_eq!(
                (plan.local_kms_port(), plan.localstack_ports),
                (local_kms, localstack)
            );
        }
    }

    #[test]
    fn an_emulator_starts_only_for_other_services() {
        let emulator = |variables| plan(variables, false).unwrap().emulator;
        assert_eq!(emulator("SERVICES=KMS:4599,sts").emulator, None);
        assert_eq!(
            emulator("SERVICES=kms, s3").emulator.unwrap(),
            "moto_server"
        );
        let named = emulator("SERVICES=s3;MERIDIAN_EMULATOR=http://moto:5000");
        assert!(named.emulator.is_none() && named.services.is_some());
        for (has_moto, has_hooks) in [(true, true), (true, false), (false, true)] {
            let plan = EmulationPlan::new(&|_| None, |_| Ok(has_moto), has_hooks).unwrap();
            assert_eq!(plan.emulator.emulator.is_some(), has_moto && has_hooks);
        }
    }

    #[test]
    fn an_unreadable_directory_has_no_moto_but_may_have_a_seed() {
        let denied = |_: &Path| Err(io::ErrorKind::PermissionDenied.into());
        let plan = EmulationPlan::new(&|_| None, denied, true).unwrap();
        assert!(plan.emulator.emulator.is_none() && plan.local_kms.seed.is_some());
    }

    #[test]
    fn the_containers_name_comes_without_its_port() {
        let name = |line| plan(line, false).unwrap().own_name;
        assert_eq!(
            name("LOCALSTACK_HOST=KMS.default:4566").as_deref(),
            Some("kms.default")
        );
        assert_eq!(name("LOCALSTACK_HOST=[::1]:4566"), None);
    }

    #[test]
    fn an_unknown_service_is_not_reported_as_available() {
        let plan = plan("SERVICES=s3,sqz,kinesis", false).unwrap();
        assert_eq!(plan.other_services, ["s3", "kinesis"]);
        assert!(plan.warnings.concat().contains("`sqz`"));
    }

    #[test]
    fn what_cannot_be_honoured_is_named() {
        let long = format!("SERVICES={}", "s".repeat(5000));
        for variable in [
            "KMS_ACCOUNT_ID=0",
            "REGION=local",
            "PORT=0",
            "GATEWAY_LISTEN=a:1",
            &long,
        ] {
            let error = plan(variable, false).unwrap_err().to_string();
            assert!(
                error.contains(variable.split('=').next().unwrap()),
                "{error}"
            );
        }
        assert_eq!(
            plan("PERSISTENCE=1;SEED_PATH=/a", false)
                .unwrap()
                .warnings
                .len(),
            2
        );
        assert!(plan("PERSISTENCE=0", false).unwrap().warnings.is_empty());
    }
}
