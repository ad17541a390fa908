//! From an address and a form to a page: asks for what the page shows, and has done what the form
//! says. A form posts to the page that shows what came of it.

use futures::future::BoxFuture;
use kms_failover::replicas::settings::ReplicaName;
use kms_types::Region;
use maud::html;
use std::{sync::Arc, time::Duration};
use tokio::sync::OnceCell;

use crate::{
    access,
    deployment::Refused,
    details::{self, Details},
    drills::{self, Drills},
    forecast::Forecasts,
    form::Form,
    key_call, key_creation,
    key_query::KeyQuery,
    keys::Key,
    order::Order,
    pages::{
        self, breaking, drills as drill_pages, failover, key, keys,
        layout::{Life, Note, Page, Tab},
        map, policy,
    },
    policy_text,
    program::{command_line, limited},
    questions,
    story::since,
    watch::{Now, Watch, data_regions},
};

/// The status is read every second while a page is open.
const MAX_STATUS_AGE: Duration = Duration::from_secs(5);
const NO_FAULTS: &str = "fault injection is only available in local clusters";

/// What a request becomes.
pub(crate) enum Answer {
    Page(Page, Option<Note>),
    /// Another page shows it.
    See(String),
    /// A document of another program's making.
    Document(String),
    /// There is no such page.
    Nothing,
}

/// Answers requests that have been let in.
#[derive(Clone)]
pub(crate) struct Answers {
    pub(crate) watch: Arc<Watch>,
    pub(crate) drills: Arc<Drills>,
    forecasts: Arc<Forecasts>,
    who: Arc<OnceCell<String>>,
}

impl Answers {
    pub(crate) fn new(watch: Arc<Watch>) -> Self {
        Self {
            watch,
            drills: Arc::default(),
            forecasts: Arc::default(),
            who: Arc::default(),
        }
    }

    /// The ARN that calls are made as; empty until a Region has said it.
    pub(crate) async fn who(&self) -> &str {
        let asked = self.who.get_or_try_init(async || {
            let view = self.watch.now().view;
            let region = view.data_regions().find(|it| it.serves()).ok_or(())?;
            self.watch.caller.own_name(&region.name).await.map_err(drop)
        });
        asked.await.map_or("", String::as_str)
    }

    /// Does what a form says, then shows the page that it was sent to.
    pub(crate) fn post<'a>(
        &'a self,
        path: &'a str,
        query: &'a Form,
        form: &'a Form,
    ) -> BoxFuture<'a, Answer> {
        Box::pin(self.carry_out(path, query, form))
    }

    async fn carry_out(&self, path: &str, query: &Form, form: &Form) -> Answer {
        self.refresh(path, query).await;
        let now = self.watch.now();
        let caller = &self.watch.caller;
        let region = form.get("region").and_then(|name| name.parse().ok());
        let note = match (
            Order::of_form(form),
            form.get("call").zip(region),
            form.get("drill"),
        ) {
            (Some(Err(why)), ..) => Some(Note::refusal(why.0)),
            (Some(Ok(order)), ..) if order.is_fault() && !now.view.can_be_broken() => {
                Some(Note::refusal(NO_FAULTS))
            }
            (Some(Ok(order)), ..) => Some(self.order(order).await),
            (_, Some(("CreateKey", region)), _) => {
                match key_creation::create(caller, &now, &region, form).await {
                    Ok(id) => return Answer::See(format!("/keys/{id}")),
                    Err(report) => Some(Note::refusal(report)),
                }
            }
            (_, Some((operation, region)), _) => {
                Some(key_call::carry_out(caller, &now.keys, &region, operation, form).await)
            }
            (_, None, _) if form.get("call").is_some() => {
                Some(Note::refusal("the form names no Region"))
            }
            (.., Some("stop")) => {
                self.drills.stop();
                None
            }
            (.., Some(_)) if !now.view.can_be_broken() => Some(Note::refusal(NO_FAULTS)),
            (.., Some(name)) => {
                let started = self.drills.start(&self.watch, name, form).await;
                started.err().map(|why| Note::refusal(why.0))
            }
            (.., None) => None,
        };
        if note.is_some() {
            self.watch.after_a_change().await;
        }
        self.page(path, query, form, note).await
    }

    async fn order(&self, Order(words): Order) -> Note {
        let deployment = self.watch.deployment.as_ref();
        let command = command_line(deployment, &words);
        let result = limited(deployment.perform(words)).await.flatten();
        result
            .map_or_else(|why| Note::refusal(why.0), Note::done)
            .with_command(command)
    }

    /// Reads what a page that is opened will show.
    pub(crate) async fn refresh(&self, path: &str, query: &Form) {
        if path == "/keys" {
            self.key_list(&self.watch.now(), query);
        } else if path == "/" {
            self.follow_map(&self.watch.now());
        } else if let Some(named) = path.strip_prefix("/keys/").or(query.get("key")) {
            self.watch
                .prioritize(named.rsplit('/').next().unwrap_or(named));
        }
        let shows_keys = path != "/access" && !path.starts_with("/drills");
        Box::pin(self.watch.refresh(shows_keys)).await;
        if path == "/failover" {
            self.forecasts.refresh(&self.watch).await;
        }
    }

    /// The page at this address. `form` is empty unless one was sent.
    pub(crate) fn page<'a>(
        &'a self,
        path: &'a str,
        query: &'a Form,
        form: &'a Form,
        note: Option<Note>,
    ) -> BoxFuture<'a, Answer> {
        Box::pin(self.look_up(path, query, form, note))
    }

    async fn look_up(&self, path: &str, query: &Form, form: &Form, note: Option<Note>) -> Answer {
        let now = self.watch.now();
        let run = self.drills.run();
        let is_drilling = run
            .as_ref()
            .is_some_and(|run| run.end.is_none() && run.has_own_cluster);
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        let page = match parts.as_slice() {
            [] if is_drilling && query.get("own").is_none() => Some(Page {
                tab: Tab::Map,
                ..self.all_drills().await
            }),
            [] => {
                self.follow_map(&now);
                Some(map::page(&now, run.as_ref()))
            }
            ["break"] => {
                let deployment = &*self.watch.deployment;
                let page = breaking::page(deployment, &now, query.get("a"), query.get("b"));
                Some(Box::pin(page).await)
            }
            ["keys"] => Some(self.key_list(&now, query)),
            ["keys", id] => Box::pin(self.key(&now, id, query)).await,
            ["policy"] => Box::pin(self.policy(&now, query, form)).await,
            ["access"] => {
                let inquiry = Box::pin(access::inquire(&self.watch, query)).await;
                Some(pages::access::page(
                    &inquiry,
                    query,
                    self.who().await,
                    &data_regions(&now.view),
                    self.watch.caller.now(),
                ))
            }
            ["failover"] => {
                let command = command_line(
                    &*self.watch.deployment,
                    &["status".into(), "--if-lost".into()],
                );
                Some(failover::page(
                    self.forecasts.last(&self.watch),
                    &now.keys,
                    query.get("lost"),
                    &command,
                ))
            }
            ["drills"] => Some(self.all_drills().await),
            ["drills", name] => {
                let changes = self.drills.changes(&*self.watch.deployment, name).await;
                Some(drill_pages::confirmation(name, &changes))
            }
            ["drills", name, run] => match drills::whole_report(name, run) {
                Some(report) => return Answer::Document(report),
                None => None,
            },
            _ => None,
        };
        page.map_or(Answer::Nothing, |page| {
            Answer::Page(self.dated(page, &now), note)
        })
    }

    /// Adds the age of a page that may no longer be true.
    fn dated(&self, page: Page, now: &Now) -> Page {
        let main = html! {
            @if let Some(at) = now.viewed_at.filter(|at| at.elapsed() > MAX_STATUS_AGE) {
                p #outdated.trouble {
                    "The status of the Regions is " (since(at)) " old. "
                    @if let Some(why) = &now.refused { (why) }
                }
            }
            (page.main)
            @if page.life == Life::Still {
                p #dated.hint { small { "As of " (self.watch.caller.now().format("%H:%M:%S")) " UTC." } }
            }
        };
        Page { main, ..page }
    }

    /// What a page that lives is made of, as far as it says when to make it anew; none for one that
    /// is new each time.
    pub(crate) fn source(&self, path: &str) -> Option<String> {
        let now = self.watch.now();
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        let lost: Vec<&Region> = now.lost.keys().collect();
        match parts.as_slice() {
            _ if now.refused.is_some() && path != "/drills" => None,
            ["failover"] => {
                let last = self.forecasts.last(&self.watch);
                let last = last.map(|(run, is_outdated)| (run.started_at, is_outdated));
                Some(format!("{:p} {last:?}", Arc::as_ptr(&now.keys)))
            }
            ["keys"] => Some(format!("{:p} {lost:?}", Arc::as_ptr(&now.keys))),
            ["keys", id] => Some(format!("{:?} {lost:?}", now.keys.all.get(*id))),
            ["drills"] => {
                let run = self.drills.run();
                let runs = run.as_ref().is_some_and(|run| run.end.is_none());
                (!runs).then(|| format!("{:?}", run.map(|run| run.begin)))
            }
            _ => None,
        }
    }

    async fn all_drills(&self) -> Page {
        let known = self.drills.known(self.watch.deployment.as_ref()).await;
        let last: Vec<_> = known
            .iter()
            .flat_map(|known| known.iter())
            .filter_map(|drill| {
                drills::last_report(&drill.name)
                    .map(|(run, report)| (drill.name.clone(), run, report))
            })
            .collect();
        drill_pages::page(&self.watch.now(), known, self.drills.run().as_ref(), &last)
    }

    fn follow_map(&self, now: &Now) {
        for key in map::first_keys(now).0 {
            self.watch.prioritize(&key.id);
        }
    }

    fn key_list(&self, now: &Now, query: &Form) -> Page {
        let found = KeyQuery::parse(query).run(&now.keys);
        for key in &found.keys {
            self.watch.prioritize(&key.id);
        }
        keys::page(now, &found)
    }

    async fn key(&self, now: &Now, id: &str, query: &Form) -> Option<Page> {
        let key = now.keys.all.get(id)?;
        self.watch.prioritize(id);
        let (region, place) = place(key, now, query.get("in"))?;
        let details = Details::read(&self.watch.caller, region, &place.arn).await;
        Some(key::page(&key::Shown {
            now,
            key,
            place,
            details: &details,
            time: self.watch.caller.now(),
        }))
    }

    /// By id or ARN.
    async fn policy(&self, now: &Now, query: &Form, form: &Form) -> Option<Page> {
        let named = query.get("key")?;
        let id = named.rsplit('/').next()?;
        let key = now.keys.all.get(id)?;
        let (region, place) = place(key, now, query.get("in"))?;
        // Another Region's policy must not be offered in its place.
        if query.get("in").is_some_and(|name| name != region.as_str()) {
            return None;
        }
        let caller = &self.watch.caller;
        let in_force = match details::policy(caller, region, &place.arn).await {
            Ok(text) => text,
            // A policy that was typed can still be tried.
            Err(_) if form.get("Policy").is_some() => String::new(),
            Err(refusal) => {
                let why = format!("The current policy could not be read: {refusal}");
                return Some(policy::page(&policy::Shown {
                    key,
                    region,
                    text: "",
                    base: None,
                    effects: Err(Refused(why)),
                }));
            }
        };
        let action = query.get("what").filter(|it| questions::is_about_key(it));
        let text = match (form.get("Policy"), query.get("who").zip(action)) {
            (Some(typed), _) => typed.to_owned(),
            (None, Some((who, action))) => {
                let principal = questions::principal(caller, region, who).await;
                policy_text::allowing(&in_force, &principal, action)
            }
            (None, None) => in_force.clone(),
        };
        let replica = ReplicaName {
            arn: place.arn.clone(),
            region: region.to_string(),
        };
        let effects = questions::effect(&replica, &text, &in_force);
        Some(policy::page(&policy::Shown {
            key,
            region,
            text: &text,
            base: match form.get("base").filter(|_| form.get("call").is_none()) {
                // A preview does not say that the policy has changed, so the next save must.
                Some(base) => Some(base.to_owned()),
                None => (!in_force.is_empty()).then(|| policy_text::fingerprint(&in_force)),
            },
            effects,
        }))
    }
}

/// The Region that is asked for, or one that answers: first the primary.
fn place<'a>(
    key: &'a Key,
    now: &Now,
    named: Option<&str>,
) -> Option<(&'a Region, &'a crate::keys::Place)> {
    let named = named.and_then(|name| name.parse::<Region>().ok());
    let named = named.and_then(|region| key.places.get_key_value(&region));
    let answers = |region: &Region| !now.lost.contains_key(region);
    let main = key.main().filter(|(region, _)| answers(region));
    let other = || key.places.iter().find(|(region, _)| answers(region));
    named.or(main).or_else(other).or_else(|| key.main())
}
