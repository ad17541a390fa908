//! LocalStack's health and init routes.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, Uri, header::CONTENT_TYPE};
use meridian_services::OWN_SERVICES;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    EmulationPlan,
    hooks::{Hook, HookStage},
};

/// The progress of a drop-in's start, and the services that clients have used.
pub(crate) struct EmulatorStatus(Mutex<Progress>);

#[derive(Default)]
pub(super) struct Progress {
    pub(super) hooks: Vec<Hook>,
    completed: BTreeSet<HookStage>,
    is_seeded: bool,
    /// The emulator has health routes of its own, which are only held back for the seed.
    defers_to_emulator: bool,
    /// `true` once the service has had a request.
    services: BTreeMap<String, bool>,
}

impl EmulatorStatus {
    pub(crate) fn starting(plan: &EmulationPlan, hooks: Vec<Hook>) -> Arc<Self> {
        let names = OWN_SERVICES
            .map(str::to_owned)
            .into_iter()
            .chain(plan.other_services.clone());
        Arc::new(Self(Mutex::new(Progress {
            services: names.map(|name| (name, plan.is_eager)).collect(),
            hooks,
            ..Progress::default()
        })))
    }

    pub(crate) fn without_hooks() -> Arc<Self> {
        Arc::new(Self(Mutex::new(Progress {
            hooks: Vec::new(),
            completed: [HookStage::Boot, HookStage::Start, HookStage::Ready].into(),
            is_seeded: true,
            defers_to_emulator: false,
            services: OWN_SERVICES.map(|name| (name.to_owned(), false)).into(),
        })))
    }

    /// Like [`Self::without_hooks`], but unhealthy until [`Self::note_seeded`].
    pub(crate) fn awaiting_seed(has_emulator: bool) -> Arc<Self> {
        let status = Self::without_hooks();
        status.progress().is_seeded = false;
        status.progress().defers_to_emulator = has_emulator;
        status
    }

    pub(crate) fn note_seeded(&self) {
        self.progress().is_seeded = true;
    }

    pub(crate) fn note_completed(&self, stage: HookStage) {
        self.progress().completed.insert(stage);
    }

    pub(crate) fn has_completed(&self, stage: HookStage) -> bool {
        self.progress().completed.contains(&stage)
    }

    pub(crate) fn has_hooks(&self, stage: HookStage) -> bool {
        self.progress().hooks.iter().any(|it| it.stage == stage)
    }

    pub(crate) fn note_use(&self, signing_name: &str) {
        let name = match signing_name {
            "monitoring" => "cloudwatch",
            "states" => "stepfunctions",
            name => name,
        };
        if let Some(is_used) = self.progress().services.get_mut(name) {
            *is_used = true;
        }
    }

    /// Returns `None` for any other route. `serves` says whether a Region takes requests now.
    pub(crate) fn respond(&self, uri: &Uri, serves: bool) -> Option<Response<Bytes>> {
        let progress = self.progress();
        if progress.defers_to_emulator {
            let path = uri.path().trim_end_matches('/');
            let is_probe = ["", "/moto-api"].contains(&path)
                || ["/health", "/ready"].iter().any(|it| path.ends_with(it));
            return (is_probe && !progress.is_seeded)
                .then(|| plain_response(StatusCode::SERVICE_UNAVAILABLE));
        }
        let serves = serves && progress.is_seeded;
        let status = |is_good| {
            if is_good {
                StatusCode::OK
            } else {
                StatusCode::SERVICE_UNAVAILABLE
            }
        };
        let is_completed =
            |stage| progress.completed.contains(&stage) && (serves || stage != HookStage::Ready);
        let body = match uri.path().trim_end_matches('/') {
            "" if uri.query().is_none() => return Some(plain_response(status(serves))),
            "/ready" => return Some(plain_response(status(is_completed(HookStage::Ready)))),
            "/health" | "/_localstack/health" => progress.health(serves),
            "/_localstack/init" => json!({
            "completed": BTreeMap::from(HookStage::ALL.map(|it| (it, is_completed(it)))),
            "scripts": progress.hooks,
            }),
            path => {
                let name = path.strip_prefix("/_localstack/init/")?;
                let stage = HookStage::ALL
                    .into_iter()
                    .find(|it| it.name().eq_ignore_ascii_case(name))?;
                let hooks: Vec<_> = progress
                    .hooks
                    .iter()
                    .filter(|it| it.stage == stage)
                    .collect();
                json!({ "completed": is_completed(stage), "scripts": hooks })
            }
        };
        let mut response = plain_response(status(serves)).map(|_| spaced(&body).into());
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Some(response)
    }

    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.0.lock()
    }
}

impl Progress {
    fn health(&self, serves: bool) -> Value {
        let state = |is_used| match (serves, is_used) {
            (true, true) => "running",
            (true, false) => "available",
            (false, _) if self.is_seeded => "error",
            (false, _) => "starting",
        };
        let services: Value = self
            .services
            .iter()
            .map(|(name, is_used)| (name, state(*is_used)))
            .collect();
        // Projects with the old hook directory wait for this word.
        let is_ready = serves && self.completed.contains(&HookStage::Ready);
        json!({
            "services": services,
            "features": { "initScripts": if is_ready { "initialized" } else { "initializing" } },
            "edition": "meridian",
            "version": env!("CARGO_PKG_VERSION"),
        })
    }
}

pub(crate) fn plain_response(status: StatusCode) -> Response<Bytes> {
    let mut response = Response::default();
    *response.status_mut() = status;
    response
}

/// Writes one line with a space after each colon and comma, as Python does: clients use grep.
fn spaced(value: &Value) -> String {
    let lines = format!("{value:#}").replace(",\n", ", \n");
    lines.lines().map(str::trim_start).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(status: &EmulatorStatus, path: &'static str, serves: bool) -> (u16, String) {
        let response = status.respond(&Uri::from_static(path), serves).unwrap();
        (
            response.status().as_u16(),
            String::from_utf8_lossy(response.body()).into(),
        )
    }

    #[test]
    fn no_route_reports_success_before_the_seed_or_while_no_region_serves() {
        let status = EmulatorStatus::without_hooks();
        for path in [
            "/",
            "/ready",
            "/health",
            "/_localstack/health",
            "/_localstack/init/ready",
        ] {
            assert_eq!(get(&status, path, true).0, 200);
            for has_emulator in [false, true] {
                let awaiting = EmulatorStatus::awaiting_seed(has_emulator);
                assert_eq!(get(&awaiting, path, true).0, 503);
                awaiting.note_seeded();
                assert_eq!(
                    awaiting.respond(&Uri::from_static(path), true).is_none(),
                    has_emulator
                );
            }
            let (code, body) = get(&status, path, false);
            assert!(
                code == 503 && !body.contains("available") && !body.contains("true"),
                "{path}"
            );
        }
    }

    #[test]
    fn responses_have_the_spaces_that_clients_search_for() {
        let status = EmulatorStatus::without_hooks();
        status.note_use("kms");
        assert!(
            get(&status, "/_localstack/health?reload", true)
                .1
                .contains(r#""kms": "running", "sts": "available"}"#)
        );
        assert_eq!(
            get(&status, "/_localstack/init/READY", true).1,
            r#"{"completed": true, "scripts": []}"#
        );
    }
}
