//! The words for each statement of the judge.

use kms_failover::outage::{KeyJob, RequestSource, Sequel, UnmetRequest};
use kms_types::Region;
use meridian_local::recording::{RequestResult, RequestTarget};
use std::collections::BTreeSet;

use crate::{
    application::{
        judge::statement::{MissingRead, Regions, Statement},
        recovery::{FaultRecovery, MIN_STABLE_MS, RecoveryState},
    },
    wording::{counted, time},
};

const MAX_NAMED_REQUESTS: usize = 10;

/// Returns a sentence without its full stop.
pub(super) fn sentence(statement: &Statement) -> String {
    use Statement::*;
    let followed =
        |inner, ending: &str| format!("{}{ending}", sentence(inner).trim_end_matches('.'));
    match statement {
        MachineTooSlow(it) => followed(it, "; the machine was too slow to judge this"),
        NeedsLongerFault(it) => followed(it, "; a longer fault would decide the target"),
        UserTestsSucceeded(it) => followed(it, ", but the probe and the check succeeded"),
        MayNotMatter(it) => followed(it, "; check that nothing depends on that"),
        NeedsVerifyingCheck(it) => followed(it, "; add a --check that verifies one"),
        NeedsReadingCheck(it) => followed(it, "; let your --check read such a record"),
        NeedsRestartAtHome(it) => followed(
            it,
            "; let the drill restart it, with --restart and without --waive starts",
        ),
        InFault(it, fault) => followed(it, &format!(" (in the fault \"{fault}\")")),
        AfterReturn(it, lost) => format!("After {} had returned, {}", names(lost), clause(it)),

        NoFault => "The drill saw no fault that your application could recover from".into(),
        NoSteadyFault => "No fault was steady and long enough to show it".into(),
        Shortened => "The faults were shortened; omit --quick and --duration".into(),
        SomeRequestsSucceeded => {
            "Some KMS requests of your application succeeded during every fault".into()
        }
        KeptServing => "Your application kept serving during every fault".into(),
        RecoveredWithin { ms } => format!(
            "Your application recovered within {} while each fault lasted",
            time(*ms)
        ),
        DuringFault(it) => format!(
            "During the fault \"{}\", your application {}",
            it.fault,
            fared(it)
        ),
        NotRecovered(it) => format!("It {}", fared(it)),
        MissedTarget {
            errors,
            probes,
            rto_ms,
        } => format!(
            "Your application missed a target: {errors} of {probes} probes failed, and its longest \
             wait for a success was {}",
            rto_ms.map_or("endless".to_owned(), time)
        ),
        FailedProbes { errors, probes } => format!("{errors} of {probes} probes failed"),
        Ended(how) => format!("it ended with {how}"),
        Unexplained {
            error,
            unseen_because: why,
        } => format!(
            "{}; {}",
            error.as_deref().unwrap_or("no response"),
            why.as_deref()
                .unwrap_or("none of its requests to the cluster failed")
        ),

        FailoverSucceeded => "Your failover command succeeded".into(),
        FailoverFailed(why) => format!("Your failover command {why}"),
        FailoverNotRun => "No fault lasted until your failover command".into(),
        Restarted { ms } => format!("It restarted in {}", time(*ms)),
        RestartUnchecked(why) => format!("The restart was not checked: {why}; use --restart"),
        RestartFailed(why) => format!("Your application could not restart: {why}"),
        CheckNotRun => "No steady fault lasted through your check".into(),
        CheckSucceeded { faults } => {
            format!("Your check succeeded in {}", counted(faults, "fault"))
        }
        CheckFailed(why) => format!("your check {why}"),
        CheckFailedInFault { why, is_shortened } => {
            let fault = if *is_shortened { "a shortened" } else { "the" };
            format!("During {fault} fault, your check {why}")
        }
        CheckReadNothing => {
            "your check failed, and no earlier data was sent to a surviving Region".into()
        }

        RequestsUnseen(why) => format!("The drill saw no requests: {why}"),
        RequestsMissed(why) => format!("The drill missed requests: {why}"),
        KmsRequests(0) => "no request reached the endpoint of `meridian local env`".into(),
        KmsRequests(count) => format!("{count} KMS requests succeeded"),
        Request(target, result, sequel) => request(target, result, sequel),
        Unmet(requests) => unmet(requests),
        Bypassed(requests) => {
            let count = counted(requests.iter().map(|it| it.count).sum::<u64>(), "request");
            format!(
                "{} ({count}), but the probe and the check succeeded",
                unmet(requests)
            )
        }
        RequestFailed(it) => format!("{} failed", owned(it)),
        AllRequestsMet => "other Regions made up for each essential request".into(),
        UnknownProgramFailed => {
            "requests of an unknown program failed; stop other clients, or omit --use-running"
                .into()
        }
        OutageUntested { lost, used } => format!(
            "The outage of {} tested nothing, because your application used no key there and read \
             no data from there; {}",
            names(lost),
            used.as_ref()
                .map_or("probe something that needs KMS".into(), |region| format!(
                    "add a --check, fail it back first, or lose its Region with --lost {region}"
                ))
        ),
        FaultNotMet(fault) => {
            format!("None of your application's requests met the fault \"{fault}\"")
        }
        Promotion => "The runbook promotes keys, which AWS cannot do".into(),
        ContextStuck {
            operation,
            pair: Some(pair),
        } => format!(
            "No other Region served the application's {operation} with the encryption context \
             {pair}; check that nothing depends on that"
        ),
        ContextStuck { operation, .. } => format!(
            "The encryption contexts of the application's {operation} exceed what a drill records; \
             check that each job with a context of its own fails over"
        ),

        NoLoss => "No Region was lost while another survived".into(),
        Obstacle(it) => it.detail.clone(),
        Unreadable {
            count,
            of,
            lost,
            first,
            causes,
        } => format!(
            "{count} of your {} would be unreadable without {} ({}{})",
            counted(of, "ciphertext"),
            names(lost),
            first.detail,
            when(
                *causes > 1,
                format!("; and {}", counted(causes - 1, "other cause"))
            )
        ),
        Unchecked { count, of, lost } => format!(
            "{count} of your {} could not be checked without {}",
            counted(of, "ciphertext"),
            names(lost)
        ),
        UnreadableOfSetup {
            count,
            lost,
            obstacle,
        } => format!(
            "{} of your setup would be unreadable without {} ({})",
            counted(count, "ciphertext"),
            names(lost),
            obstacle.detail
        ),
        CannotVerify(lost, obstacle) => format!(
            "Without {}, KMS cannot verify your earlier MACs or signatures ({})",
            names(lost),
            obstacle.detail
        ),
        CannotSign(lost, obstacle) => format!(
            "Without {}, KMS cannot verify or repeat your earlier signatures or shared secrets ({})",
            names(lost),
            obstacle.detail
        ),
        UnreadableInTotal {
            unreadable,
            unchecked,
        } => format!(
            "{} would be unreadable, and {unchecked} could not be checked",
            counted(unreadable, "ciphertext")
        ),
        UnknownAcceptedKey(name) => {
            format!("--accept-unreadable names {name}, but no request has used a key by that name")
        }
        UnknownReadOnce(name) => {
            format!("--read-once names {name}, but the application has read nothing by that name")
        }

        NeedsProbe => "Only some of its requests succeeded; add a --probe".into(),
        ServedFromCache {
            held_ms,
            unrepeated,
        } => format!(
            "It served from a cache{}: for {}, {} in a surviving Region; raise --hold, or --waive \
             serving if it needs that only at its start",
            when(unrepeated.is_some(), ", or a job has stopped"),
            time(*held_ms),
            unrepeated
                .as_ref()
                .map_or("it used no key".into(), |it| format!(
                    "it did not repeat {}",
                    job(it)
                ))
        ),
        MayRefreshLater { held_ms, jobs } => format!(
            "It may have served from a cache: for {}, it did not repeat each {} in a surviving \
             Region; raise --hold, or, if it can keep its first result for good, pass {}",
            time(*held_ms),
            Vec::from_iter(jobs.iter().map(job)).join(", "),
            read_once_flags(jobs)
        ),
        MayHaveFilledCache { held_ms, jobs } => format!(
            "It may have served from a cache: before the outage it once sent more requests than a \
             probe needs for {}, but for {} never in a surviving Region; raise --hold, or, if it \
             never needs the extra request again, pass {}",
            Vec::from_iter(jobs.iter().map(job)).join(", "),
            time(*held_ms),
            read_once_flags(jobs)
        ),
        MayBeHealthCheck { held_ms } => format!(
            "It may have served from a cache: for {}, its probes needed no surviving Region, which \
             may have served only a health check; let the probe bypass the cache, raise --hold, or \
             --waive serving if it refreshes its keys in the background",
            time(*held_ms)
        ),
        Served {
            has_probe,
            faults,
            took_ms,
            is_read_once,
        } => format!(
            "Its {} succeeded {} {}{}",
            if *has_probe { "probes" } else { "KMS requests" },
            match took_ms {
                0 => "throughout".to_owned(),
                ms => format!("again within {} in", time(*ms)),
            },
            counted(faults, "steady fault"),
            when(*is_read_once, "; this assumes that --read-once is true"),
        ),

        NeverWrote => "It never encrypted or signed; if it can, use a --probe that writes".into(),
        WritesInTwoRegions => {
            "It writes in two Regions and one failed; use a --probe that writes, or --waive writes \
             if that is a health check"
                .into()
        }
        NoWriteInSurvivor => {
            "No surviving Region encrypted or signed for it; use a --probe that writes".into()
        }
        UnwrappedKey => {
            "A surviving Region unwrapped its key, and a probe succeeded; this assumes \
                         that the probe writes"
                .into()
        }
        WritesServed(count) => format!(
            "Surviving Regions served {}; not checked: each job that shares their key and context",
            counted(count, "write")
        ),

        NoData => "It has no data that KMS must decrypt or verify for it".into(),
        ReadFromServices(stores) => format!(
            "It read its data from {} in a surviving Region",
            stores.join(" and ")
        ),
        ServiceNotRead(store) => {
            format!("{store} encrypts its data; add a --check that reads some of that")
        }
        EarlierDataUnread { missing, has_check } => format!(
            "{}; {}, or --waive earlier-data",
            unread(missing),
            match has_check {
                true => "let your --check read some through KMS",
                false => "add a --check that reads some",
            }
        ),
        ReadEarlierData { keys, is_at_start } => format!(
            "It read earlier data of its {}, or a copy, in a surviving Region{}",
            counted(keys, "key"),
            when(
                *is_at_start,
                ", at its start; not checked: data that it decrypts with KMS later"
            )
        ),

        EachProbeStarts => "Each probe starts it".into(),
        NotRestarted { needs_command } => format!(
            "It was not restarted during the fault; {}",
            match needs_command {
                true => "add --restart COMMAND, or --waive starts if it is no server",
                false => "add a `restart-app` step to each kind of fault",
            }
        ),
        OutlivesCommand => {
            "Its probe also succeeds while its command is stopped; use --restart".into()
        }
        Started {
            ms,
            is_by_user: true,
        } => format!(
            "It served within {} of your --restart command; the drill cannot see whether that \
             restarts it",
            time(*ms)
        ),
        Started { ms, .. } => format!("It started within {} during each kind of fault", time(*ms)),

        RanAsAdministrator { arn, role_problem } => format!(
            "It ran as {arn}; {}",
            role_problem.as_deref().unwrap_or(
                "give it and its check their own role or user, as with a profile's role_arn"
            )
        ),
        UnnamedCallers => {
            "The drill could not name each of its callers; give it one role, or --waive permissions"
                .into()
        }
        NoKeyInSurvivor => {
            "It used no key in a surviving Region; use a --probe that needs one".into()
        }
        GlobalSts => "With `sts_regional_endpoints = legacy` it would get its credentials from \
                      us-east-1, which a local endpoint hides; remove that setting"
            .into(),
        WebIdentity => "It got credentials by a web identity, whose requests name no Region; make \
                        sure that it uses a surviving Region's STS endpoint, and waive this claim"
            .into(),
        SessionFromElsewhere => {
            "Its session is older than the drill, which cannot see where it is \
                                 renewed; let the drill start it, or --waive permissions"
                .into()
        }
        SessionNotRenewed { held_ms } => format!(
            "For {}, it did not renew its session, whose stated expiration had passed; raise \
             --hold if it renews on a timer",
            time(*held_ms)
        ),
        RenewalFailed(target) => format!(
            "{} failed, and no other Region renewed its session",
            describe(target)
        ),
        UsedKeysAs { arns, is_renewed } => format!(
            "It used keys in a surviving Region as {}{}",
            arns.join(", "),
            match is_renewed {
                Some(true) => ", and renewed its session there",
                Some(false) => "; not judged: the renewal of its session",
                None => "",
            }
        ),

        NoReturn => {
            "The Region did not return; add a step that brings it back, or --waive return".into()
        }
        ReplicationFailed(bucket, reason) => {
            format!("S3 could not replicate an object to {bucket}: {reason}")
        }
        NotServing => "it did not serve".into(),
        OutageWritesUnchecked(lost) => format!(
            "Some of what it wrote during the outage could not be checked in {}; let your --check \
             read some of that, or --waive return",
            names(lost)
        ),
        KeyringUntried(lost, key) => format!(
            "It may select data keys by their ARN, as a keyring does, and nothing shows that it \
             accepts those of key {key} from the outage in {}; let your --check read a record from \
             the outage for each key and encryption context, or --waive return if it stores none",
            names(lost)
        ),
        UnwrappedKeyUntried(lost) => format!(
            "It may have written under a key that it unwrapped during the outage, and never in {}; \
             let your --check read a record from the outage",
            names(lost)
        ),
        OutageWritesUnreadable(lost, obstacle) => format!(
            "{} cannot read what it wrote during the outage ({})",
            names(lost),
            obstacle.detail
        ),
        NotReplicated(target, lost) => {
            format!("{} is not replicated to {}", describe(target), names(lost))
        }
        ServedAfterReturn {
            was_restarted,
            was_checked,
            has_read,
            readable,
        } => format!(
            "It served when the Region was back{}{}{}{}",
            when(*was_restarted, ", also after a restart"),
            when(*was_checked, ", and your check succeeded"),
            when(
                *readable > 0,
                format!(
                    "; KMS there decrypts {} from the outage",
                    counted(readable, "record")
                )
            ),
            when(
                *readable > 0 && !has_read,
                ", but your check read none of those"
            )
        ),
    }
}

/// Completes the sentence "Your application ...".
pub(super) fn fared(recovery: &FaultRecovery) -> String {
    let took = time(recovery.took_ms);
    match recovery.state {
        RecoveryState::Unaffected => "kept serving".to_owned(),
        RecoveryState::Recovered => format!("recovered after {took}"),
        RecoveryState::Unconfirmed | RecoveryState::Down if recovery.relapses > 0 => {
            format!("did not stay up: it failed again and again for {took}")
        }
        RecoveryState::Unconfirmed => format!(
            "served again after {took}, but the fault ended before that had lasted {}",
            time(MIN_STABLE_MS)
        ),
        RecoveryState::Down => {
            format!("never recovered: it was down for {took}, until the fault ended")
        }
        RecoveryState::Waiting => format!("did not respond for {took}, until the fault ended"),
        RecoveryState::Unobserved => "completed no probe".to_owned(),
    }
}

fn clause(statement: &Statement) -> String {
    match statement {
        Statement::RestartFailed(why) => format!("it could not restart: {why}"),
        other => sentence(other),
    }
}

fn request(target: &RequestTarget, result: &RequestResult, sequel: &Sequel) -> String {
    let result = match result {
        RequestResult::Refused(code) | RequestResult::Failed(code) => code,
        RequestResult::NoResponse => "no response",
        RequestResult::Succeeded => "a response",
    };
    let sequel = match sequel {
        Sequel::Unknown => String::new(),
        Sequel::Waited { ms } => format!(", and the application waited {} or more", time(*ms)),
        Sequel::NeedsBothRegions => "; it writes in two Regions, and needs both".into(),
        Sequel::OthersFailedOver => "; other operations failed over, but this one did not".into(),
        Sequel::NotSentElsewhere => ", and was not sent to another Region".into(),
        Sequel::ServedElsewhereAfter { ms } => format!(
            "; another Region first served it {} after the fault",
            time(*ms)
        ),
        Sequel::SometimesFailedOver => "; it failed over only some of the time".into(),
        Sequel::Obstacle(it) => format!(": {}", it.detail),
    };
    format!("{} got {result}{sequel}", describe(target))
}

fn unread(missing: &MissingRead) -> String {
    match missing {
        MissingRead::AfterStart(doubt) => {
            format!("It read earlier data only at its start, and {doubt}")
        }
        MissingRead::NoDataUsed => "It used no earlier data from the lost Region".into(),
        MissingRead::Any => "It read no earlier data in a surviving Region".into(),
        MissingRead::OfKey(key) => {
            format!(
                "It read no earlier data of the key {key} in a surviving Region (--accept-unreadable \
                 takes a health check's key)"
            )
        }
    }
}

fn unmet(requests: &[UnmetRequest]) -> String {
    let named = Vec::from_iter(requests.iter().take(MAX_NAMED_REQUESTS).map(owned));
    let rest = when(
        requests.len() > MAX_NAMED_REQUESTS,
        ", and others in report.json",
    );
    format!("No other Region made up for {}{rest}", named.join(", "))
}

fn owned(request: &UnmetRequest) -> String {
    let is_runbook = request.source == RequestSource::Runbook;
    let owner = if is_runbook { "runbook" } else { "application" };
    format!("the {owner}'s {}", describe(&request.target))
}

/// Returns a phrase such as "Encrypt with alias/orders in us-east-1".
fn describe(target: &RequestTarget) -> String {
    let RequestTarget {
        service,
        operation,
        region,
        key,
    } = target;
    match key {
        Some(name) if target.is_emulated() => {
            format!("{service}:{operation} of {name} in {region}")
        }
        Some(role) if target.begins_session() => format!("sts:{operation} in {region} for {role}"),
        Some(key) => format!("{operation} with {key} in {region}"),
        None => format!("{service}:{operation} in {region}"),
    }
}

fn read_once_flags(jobs: &[KeyJob]) -> String {
    let names = BTreeSet::from_iter(jobs.iter().map(|it| shell_words::quote(it.name())));
    Vec::from_iter(names.iter().map(|it| format!("--read-once {it}"))).join(" ")
}

fn job(KeyJob { operation, key, .. }: &KeyJob) -> String {
    operation.clone() + &when(!key.is_empty(), format!(" with {key}"))
}

fn names(regions: &Regions) -> String {
    Vec::from_iter(regions.iter().map(Region::as_str)).join(" and ")
}

fn when(is_wanted: bool, text: impl Into<String>) -> String {
    if is_wanted {
        text.into()
    } else {
        String::new()
    }
}
