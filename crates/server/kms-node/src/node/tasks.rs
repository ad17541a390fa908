//! The tasks of a running node. Each runs until the node ends; one that ends before ends the node.

use futures::future::OptionFuture;
use kms_engine::{
    decide::Decider,
    entropy::OsEntropy,
    group::{
        Group, run_admission, run_group_news, run_handover, run_history_watch, run_level_raises,
        run_majority_watch, run_pinning, run_probes, run_raft_timers, run_region_clock,
        run_state_check, run_stop_lease, until_time_begins,
    },
    region_driver::{self, RegionHandle},
    timers, usage,
};
use kms_http::{ApiPort, Authenticator, IamScopes, server::serve_protocol};
use kms_transport::{Access, ClusterServer, KnownRegions, Services};
use kms_types::Region;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;

use super::{Ending, Inlets, Node, NodeError, open::audit_retention};
use crate::{
    admin::Admin,
    api::{
        metrics::Metrics, service::Service, stale_reads::StaleReads, web_identity::OidcIssuers,
        xks_proxy::XksProxy,
    },
    audit::{
        backups::AuditBackups, countersigned::Countersigning, feed::AuditFeed, files::AuditFiles,
        mirror::AuditMirror, outbox::AuditOutbox, service_events::AuditWriter,
    },
    backup::ScheduledBackups,
    host::{hazards, set_aside},
    keys::{access_keys::AccessKeys, credentials::ConfiguredCredentials, domain_keys::Rewrapping},
    rates::Rates,
    region::{directory_watch::DirectoryWatch, metrics::RegionMetrics},
    telemetry::alarm_count::AlarmCount,
};

/// The tasks that run.
pub(super) struct Tasks {
    running: JoinSet<Result<(), NodeError>>,
    ending: CancellationToken,
}

impl Tasks {
    /// A task that ends by itself once `ending` is cancelled.
    fn add(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.add_fallible(async {
            task.await;
            Ok(())
        });
    }

    /// A task that is dropped once `ending` is cancelled.
    fn add_endless(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        let ending = self.ending.clone();
        self.add(async move {
            ending.run_until_cancelled(task).await;
        });
    }

    fn add_fallible(&mut self, task: impl Future<Output = Result<(), NodeError>> + Send + 'static) {
        // Boxed, so that the runtime's part of a task is compiled once and not for each of them.
        self.running.spawn(Box::pin(task) as Task);
    }

    /// Completes when a task has ended, and says why; before `ending` is cancelled none should.
    pub(super) async fn first_end(&mut self) -> NodeError {
        match self.running.join_next().await {
            Some(Ok(Err(error))) => error,
            Some(Err(error)) => {
                tracing::error!(%error, "a task of the node failed");
                NodeError::TaskEnded
            }
            Some(Ok(Ok(()))) | None => NodeError::TaskEnded,
        }
    }

    /// Completes when every task has ended.
    pub(super) async fn all_end(&mut self) {
        while self.running.join_next().await.is_some() {}
    }
}

type Task = std::pin::Pin<Box<dyn Future<Output = Result<(), NodeError>> + Send>>;

impl Node {
    /// Starts every task of the node. They end as `ends` says.
    pub(super) fn start(&self, inlets: Inlets, ends: &Ending) -> Tasks {
        let ending = &ends.all;
        let Inlets {
            api,
            api_tls,
            health,
            xks_proxy,
            cluster,
            tls,
            snapshots,
            traced,
            region_messages,
        } = inlets;
        let mut tasks = Tasks {
            running: JoinSet::new(),
            ending: ending.clone(),
        };
        // The link to other Regions, and the directory that says who they are.
        let driver = region_driver::Parts {
            region: self.config.region.clone(),
            node: self.config.node,
            group: self.group.clone(),
            keyring: self.keyring.clone(),
            signing: self.signing.clone(),
            link: self.link.clone(),
            operators: self.operators.clone(),
            key_ids: match self.config.local {
                Some(_) => kms_region::KeyIds::Given,
                None => kms_region::KeyIds::Drawn,
            },
            clock: self.clock.clone(),
            disturbances: self.disturbances.clone(),
            inbox: region_messages,
        };
        let region = region_driver::start(driver, ending.clone());
        tasks.add_endless(self.group.clone().take_postponed_snapshots());
        let configured = self.configured_addresses();
        let access_keys = self.access_keys();
        tasks.add_endless(access_keys.clone().run());
        let (admitted, regions) = watch::channel(KnownRegions::default());
        let directory_watch = DirectoryWatch {
            group: self.group.clone(),
            link: self.link.clone(),
            certificates: self.certificates.clone(),
            configured: configured.clone(),
            admitted,
        };
        // Before admission, which asks the Regions of an invitation for an earlier history.
        directory_watch.follow(&self.group.applied().state);
        tasks.add(directory_watch.run(ending.clone()));

        // The cluster port: consensus, other nodes, other Regions, operators.
        let access = Access {
            region: self.config.region.clone(),
            incarnation: self.config.incarnation,
            regions,
        };
        let admin = Arc::new(self.admin(region.handle.clone(), configured, access_keys.clone()));
        let alarms = Arc::<AlarmCount>::default();
        tasks.add_endless(admin.clone().count_alarms(alarms.clone()));
        tasks.add_endless(hazards::watch(Arc::new(self.config.clone())));
        let audit_directory = super::open::audit_directory(&self.config);
        tasks.add_endless(hazards::watch_missing_records(audit_directory));
        let services = Services {
            elections: self.group.elections().clone(),
            raft: self.group.raft().clone(),
            positions: self.group.positions().clone(),
            snapshots,
            node: Arc::new(self.group.clone()),
            tokens: Some(self.key_stores.clusters.clone()),
            region: self.peer_histories.clone(),
            admin,
        };
        let end = ending.clone().cancelled_owned();
        tasks.add_fallible(async move {
            Ok(ClusterServer::serve(cluster, tls, access, services, end).await?)
        });

        // Before admission: a node that is elected has to know that its time may be old.
        let group = self.group.clone();
        tasks.add_endless(async {
            until_time_begins(&group).await;
            run_region_clock(group, OsEntropy).await;
        });

        // After the cluster port: who is asked to admit this node calls it back there
        // (docs/adr/0019-histories.md).
        self.start_group_tasks(&mut tasks);
        tasks.add(region.task);
        tasks.add_endless(self.peer_histories.clone().run(region.handle.clone()));
        tasks.add_endless(self.readiness.catch_up.clone().run(self.link.clone()));
        self.start_leader_tasks(&mut tasks);

        tasks.add_endless(
            Countersigning {
                node: self.config.node,
                audit: self.audit.clone(),
                group: self.group.clone(),
                link: self.link.clone(),
                signing: self.signing.clone(),
                covered: self.covered.clone(),
            }
            .run(),
        );
        if let Some(exporter) = traced {
            tasks.add_endless(exporter.run());
        }

        let audit_backups = self.backups.clone().map(|plan| {
            Arc::new(AuditBackups {
                audit: self.audit.clone(),
                group: self.group.clone(),
                incarnation: self.config.incarnation,
                plan,
                tls: self.certificates.tls.clone(),
                has_lost_segments: Default::default(),
                file_locks: Default::default(),
            })
        });
        if let Some(backups) = audit_backups.clone() {
            tasks.add(backups.run(ends.calls_ended.clone()));
        }
        let audit_files = AuditFiles {
            backups: audit_backups,
            audit: self.audit.clone(),
            group: self.group.clone(),
            region: self.config.region.clone(),
            retention: audit_retention(&self.config),
            copies: self.audit_copies.clone(),
            archive: self.audit_archive.clone(),
            is_compressing: self.config.audit_compress,
        };
        tasks.add_endless(async {
            audit_files.group.until_floor().await;
            audit_files.run().await;
        });
        tasks.add_endless(self.audit_scrub.clone().run());
        let data_dir = self.config.data_dir.clone();
        let ready = self.readiness.subscribe();
        tasks.add_endless(set_aside::run(data_dir, self.group.clone(), ready));

        // The API comes last: what calls need is running by now.
        let service = Arc::new(self.service(region.handle, access_keys.configured.clone(), alarms));
        let outbox = service.outbox.clone();
        let mirror = AuditMirror::new(
            self.audit.clone(),
            self.group.clone(),
            outbox.copy_wanted.clone(),
        );
        tasks.add_endless(outbox.clone().run(mirror.subscribe()));
        tasks.add(mirror.run(ends.calls_ended.clone()));
        let reporter = service.clone();
        let end = ending.clone();
        tasks.add(async move { reporter.report_unidentified(end).await });
        tasks.add_endless(service.issuers.clone().follow());
        if let Some(reads) = service.stale_reads.clone() {
            tasks.add_endless(reads.record(self.disturbances.clone()));
        }
        let iam_scopes = match self.config.local {
            Some(_) => IamScopes::Any,
            None => IamScopes::Usual,
        };
        let auth = Authenticator::new(self.config.region.clone()).with_iam_scopes(iam_scopes);
        let auth = Arc::new(auth);
        if let Some(tls) = api_tls.clone() {
            tasks.add_endless(self.certificates.clone().follow_port(tls, true));
        }
        if let Some(health) = health {
            // To the end: who watches a node that stops sees it stop.
            let end = ending.clone().cancelled_owned();
            tasks.add(kms_http::serve_health(health, service.clone(), end));
        }
        tasks.add_endless(self.readiness.clone().run());
        let port = ApiPort {
            ready: self.readiness.subscribe(),
            listener: api,
            tls: api_tls,
            options: crate::api::file_budget::port_options(&self.config),
            proxies: self.config.proxies(),
        };
        let xks_proxy = xks_proxy.map(|(port, tenants)| {
            let service = service.clone();
            let proxy = Arc::new(XksProxy { service, tenants });
            tasks.add_endless(proxy.clone().follow());
            if let Some(tls) = port.tls.clone() {
                tasks.add_endless(self.certificates.clone().follow_port(tls, false));
            }
            serve_protocol(port, proxy, ends.calls.clone().cancelled_owned())
        });
        let end = ends.calls.clone().cancelled_owned();
        let all_end = ending.clone().cancelled_owned();
        // Dropped with the task, however it ends.
        let ended = ends.calls_ended.clone().drop_guard();
        tasks.add(async move {
            let api = kms_http::serve(port, service, auth, end);
            tokio::join!(api, OptionFuture::from(xks_proxy));
            outbox.drain().await;
            drop(ended);
            // It ends before the others, and is no reason for them to.
            all_end.await;
        });
        tasks
    }

    /// What keeps the node in its group.
    fn start_group_tasks(&self, tasks: &mut Tasks) {
        let members = self.config.initial_members();
        let group = &self.group;
        let region = &self.config.region;
        let history = run_history_watch(group.clone(), region.clone(), members.clone());
        let state_check = run_state_check(group.clone(), region.clone());
        let founding = self.founding.clone();
        let admission = run_admission(group.clone(), region.clone(), members, founding);
        tasks.add_endless(async {
            tokio::join!(admission, history, state_check);
            // A node that takes no part any more goes on to say so.
            std::future::pending().await
        });
        tasks.add_endless(run_level_raises(self.group.clone()));
        tasks.add_endless(run_pinning(self.group.clone()));
        tasks.add_endless(run_raft_timers(self.group.clone()));
        tasks.add_endless(run_probes(self.group.clone()));
        tasks.add_endless(crate::host::state_watch::run(self.config.data_dir.clone()));
        tasks.add_endless(run_handover(self.group.clone()));
        tasks.add_endless(run_stop_lease(self.group.clone()));
        tasks.add_endless(run_majority_watch(self.group.clone()));
        tasks.add_endless(run_group_news(self.group.clone()));
        tasks.add_endless(self.certificates.clone().follow());
        tasks.add_endless(self.key_files.clone().follow());
        tasks.add_endless(self.root_tokens.clone().watch(self.config.clone()));
        let space = self.space.clone();
        tasks.add_endless(async move { space.run().await });
        let consensus = until_consensus_ends(self.group.clone(), tasks.ending.clone());
        tasks.add_fallible(consensus);
    }

    /// What every node runs and only the leader acts in, and what is noted for the leader.
    fn start_leader_tasks(&self, tasks: &mut Tasks) {
        let ending = tasks.ending.clone();
        tasks.add(timers::run(
            self.group.clone(),
            self.keyring.clone(),
            self.settings.clone(),
            ending.clone(),
        ));
        let rewrapping = Rewrapping {
            group: self.group.clone(),
            keyring: self.keyring.clone(),
            settings: self.settings.clone(),
        };
        tasks.add_endless(rewrapping.run());
        if self.config.private_key_cache {
            tasks.add_endless(self.keyring.clone().cache_private_keys());
        } else {
            tracing::info!("the cache of parsed private keys is off");
        }
        tasks.add_endless(self.startup_records.clone().run());
        tasks.add_endless(self.key_stores.clone().upkeep());
        let audit_writer = AuditWriter {
            group: self.group.clone(),
            audit: self.audit.clone(),
            readiness: self.readiness.clone(),
            written: BTreeSet::new(),
        };
        tasks.add(audit_writer.run(ending.clone()));
        if let Some(plan) = &self.backups {
            let backups = ScheduledBackups {
                group: self.group.clone(),
                keyring: self.keyring.clone(),
                plan: plan.clone(),
                tls: self.certificates.tls.clone(),
            };
            let rollback = self.readiness.rollback.clone();
            tasks.add_endless(async move {
                // A rolled-back Region would start a second history in the backup location.
                rollback.until_done().await;
                backups.group.until_floor().await;
                backups.run().await;
            });
        }
        let interval = Duration::from_secs(self.config.usage_interval_s);
        tasks.add(usage::run(
            self.group.clone(),
            self.usage.clone(),
            interval,
            ending,
        ));
    }

    /// Where the nodes of other Regions are reached, as far as this node was told at its start.
    fn configured_addresses(&self) -> BTreeMap<Region, Vec<String>> {
        let invitation = self.invitation.clone();
        let mut addresses = invitation
            .map(|invitation| invitation.nodes)
            .unwrap_or_default();
        // Where both name a Region, the configuration counts.
        addresses.extend(self.config.peer_regions());
        addresses
    }

    fn access_keys(&self) -> Arc<AccessKeys> {
        let configured = ConfiguredCredentials::new(&self.config);
        Arc::new(AccessKeys {
            group: self.group.clone(),
            keyring: self.keyring.clone(),
            settings: self.settings.clone(),
            configured: Arc::new(configured),
            delivered: self.config.delivered.clone(),
            recovery: self.recovery.clone(),
        })
    }

    fn admin(
        &self,
        region: RegionHandle,
        addresses: BTreeMap<Region, Vec<String>>,
        access_keys: Arc<AccessKeys>,
    ) -> Admin {
        Admin {
            readiness: self.readiness.clone(),
            operators: self.operators.clone(),
            founding: self.founding.clone(),
            peer_histories: self.peer_histories.clone(),
            startup_records: self.startup_records.clone(),
            access_keys,
            key_files: self.key_files.clone(),
            root_tokens: self.root_tokens.clone(),
            config: self.config.clone(),
            addresses,
            group: self.group.clone(),
            region,
            audit: self.audit.clone(),
            audit_feed: AuditFeed::new(
                self.audit.clone(),
                self.audit_copies.clone(),
                self.config.region.clone(),
            ),
            audit_copies: self.audit_copies.clone(),
            audit_scrub: self.audit_scrub.clone(),
            space: self.space.clone(),
            certificates: self.certificates.clone(),
            backups: self.backups.clone(),
            challenge: Default::default(),
            started: tokio::time::Instant::now(),
        }
    }

    fn service(
        &self,
        region: RegionHandle,
        configured: Arc<ConfiguredCredentials>,
        alarms: Arc<AlarmCount>,
    ) -> Service {
        let metrics = Metrics {
            alarms,
            region: RegionMetrics {
                group: self.group.clone(),
                region,
                readiness: self.readiness.clone(),
                failover_risks: Default::default(),
            },
            root_tokens: self.root_tokens.clone(),
            audit_scrub: self.audit_scrub.clone(),
            space: self.space.clone(),
            covered: self.covered.clone(),
            certificates: self.certificates.clone(),
            needs_manual_backups: self.config.needs_manual_backups(),
            backups: self.backups.clone(),
        };
        let decider = Decider::new(
            self.group.clone(),
            self.keyring.clone(),
            self.settings.clone(),
        );
        let decider = Arc::new(decider.with_key_stores(self.key_stores.clone()));
        Service {
            node: self.config.node,
            region: self.config.region.clone(),
            stale_reads: self
                .config
                .local
                .as_ref()
                .map(|_| StaleReads::new(decider.clone())),
            decider,
            configured,
            opened: Arc::default(),
            issuers: Arc::new(OidcIssuers::new(&self.config.oidc_issuers)),
            audit: self.audit.clone(),
            outbox: Arc::new(AuditOutbox::new(
                self.group.clone(),
                self.audit.clone(),
                self.audit_search.clone(),
            )),
            readiness: self.readiness.clone(),
            rates: Arc::new(Rates::new(&self.config.request_rates)),
            usage: self.usage.clone(),
            metrics: Arc::new(metrics),
            unidentified: Arc::default(),
            calls: Arc::default(),
            traces: self.traces.clone(),
        }
    }
}

/// Without consensus a node would look alive and take no part: it ends.
async fn until_consensus_ends(group: Group, ending: CancellationToken) -> Result<(), NodeError> {
    match ending.run_until_cancelled(group.consensus_end()).await {
        Some(why) => Err(NodeError::ConsensusEnded(why)),
        None => Ok(()),
    }
}
