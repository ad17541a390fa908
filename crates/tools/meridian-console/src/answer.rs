//! From an address and a form to a page: asks for what the page shows, and has done what the form
//! says. A form posts to the page that shows what came of it.

use futures::future::BoxFuture;
use kms_failover::replicas::settings::ReplicaName;
use kms_types::Region;
use std::sync::Arc;
use tokio::sync::OnceCell;

use crate::{
    deployment::{Question, Refused},
    details::{self, Details},
    drills::{self, Drills},
    events,
    form::Form,
    key_call,
    key_query::KeyQuery,
    keys::Key,
    order::Order,
    pages::{
        access, breaking, drills as drill_pages, key, keys,
        layout::{Note, Page},
        map, policy,
    },
    policy_text,
    questions::{self, Denial, region_of},
    watch::{Now, Watch, data_regions},
};

/// Keys to choose from where a refusal names none.
const MOST_KEYS: usize = 40;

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
    who: Arc<OnceCell<String>>,
}

impl Answers {
    pub(crate) fn new(watch: Arc<Watch>) -> Self {
        Self {
            watch,
            drills: Arc::default(),
            who: Arc::default(),
        }
    }

    /// The ARN that calls are made as; empty until a Region has said it.
    pub(crate) async fn who(&self) -> &str {
        let asked = self.who.get_or_try_init(async || {
            let regions = data_regions(&self.watch.now().view);
            let region = regions.first().ok_or(())?;
            self.watch.caller.own_name(region).await.map_err(drop)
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
        if let Some(order) = Order::of_form(form) {
            let note = self.order(order).await;
            self.watch.after_a_change().await;
            return self.page(path, query, form, Some(note)).await;
        }
        if let Some(done) = key_call::carry_out(&self.watch.caller, form).await {
            self.watch.after_a_change().await;
            return match done.goes_to {
                Some(page) if !done.note.is_refusal => Answer::See(page),
                _ => self.page(path, query, form, Some(done.note)).await,
            };
        }
        let refused = match form.get("drill") {
            Some("stop") => {
                self.drills.stop();
                None
            }
            Some(_) if !self.watch.fresh().await.view.can_be_broken() => Some(no_faults()),
            Some(name) => {
                let is_quick = form.get("pace") != Some("full");
                self.drills.start(&self.watch, name, is_quick).await.err()
            }
            None => None,
        };
        let note = refused.map(|refused| refusal(refused, None));
        self.page(path, query, form, note).await
    }

    async fn order(&self, order: Result<Order, Refused>) -> Note {
        let can_be_broken = self.watch.fresh().await.view.can_be_broken();
        let order = match order {
            Ok(order) if order.is_fault() && !can_be_broken => {
                return refusal(no_faults(), None);
            }
            Ok(order) => order,
            Err(refused) => return refusal(refused, None),
        };
        let command = Some(order.to_string());
        match order.give(self.watch.deployment.as_ref()).await {
            Ok(text) => Note {
                text,
                command,
                is_refusal: false,
            },
            Err(refused) => refusal(refused, command),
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
        let now = self.watch.fresh().await;
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        let page = match parts.as_slice() {
            [] => Some(map::page(&now, self.drills.run().as_ref())),
            ["break"] => Some(breaking::page(&now.view, query.get("a"), query.get("b"))),
            ["keys"] => Some(self.key_list(&now, query)),
            ["keys", id] => Box::pin(self.key(id, query)).await,
            ["policy"] => Box::pin(self.policy(query, form)).await,
            ["access"] => Some(Box::pin(self.access(&now, query)).await),
            ["failover"] => Some(crate::pages::failover::page(
                Order::forecast(&*self.watch.deployment).await,
            )),
            ["drills"] => Some(self.all_drills(&now).await),
            ["drills", name] => Some(drill_pages::runs(name, &drills::reports(name))),
            ["drills", name, run] => match drills::whole_report(name, run) {
                Some(report) => return Answer::Document(report),
                None => None,
            },
            _ => None,
        };
        page.map_or(Answer::Nothing, |page| Answer::Page(page, note))
    }

    /// What a page that lives is made of, as far as it says when to make it anew; none for one that
    /// is new each time.
    pub(crate) fn source(&self, path: &str) -> Option<String> {
        let now = self.watch.now();
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        let lost: Vec<&Region> = now.lost.keys().collect();
        match parts.as_slice() {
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

    async fn all_drills(&self, now: &Now) -> Page {
        let known = self.drills.known(self.watch.deployment.as_ref()).await;
        let newest = |name: &str| drills::reports(name).into_iter().next();
        let last: Vec<_> = known
            .iter()
            .flat_map(|known| known.iter())
            .filter_map(|drill| {
                newest(&drill.name).map(|(run, report)| (drill.name.clone(), run, report))
            })
            .collect();
        drill_pages::page(now, known, self.drills.run().as_ref(), &last)
    }

    fn key_list(&self, now: &Now, query: &Form) -> Page {
        let found = KeyQuery::parse(query).run(&now.keys);
        for key in &found.keys {
            self.watch.prioritize(&key.id);
        }
        keys::page(now, &found)
    }

    async fn key(&self, id: &str, query: &Form) -> Option<Page> {
        let now = &self.watch.with_key(id, query.get("in")).await;
        let key = &now.keys.load(&self.watch.caller, id).await?;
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

    /// By id, ARN or alias.
    async fn policy(&self, query: &Form, form: &Form) -> Option<Page> {
        let named = query.get("key")?;
        let id = named.rsplit('/').next()?;
        let now = &self.watch.with_key(id, query.get("in")).await;
        let key = &now.keys.load(&self.watch.caller, id).await?;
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
            effects,
        }))
    }

    async fn access(&self, now: &Now, query: &Form) -> Page {
        let said = query.get("said").unwrap_or_default();
        let denial = Denial::read(said);
        let needs_key = |it: &Denial| it.key.is_none() && questions::is_about_key(&it.action);
        let trouble = match (&denial, said) {
            (_, "") => None,
            (None, _) => Some(
                "That text contains no denial. Expected: `User: … is not authorized to perform: \
                 …`.",
            ),
            (Some(denial), _) if needs_key(denial) && query.get("key").is_none() => {
                Some("The error does not name the key. Select it, or enter it in the form below.")
            }
            _ => None,
        };
        let names_no_key = denial.as_ref().is_some_and(needs_key);
        let which = match names_no_key && trouble.is_some() {
            true => own_keys(now),
            false => Vec::new(),
        };
        let denial = denial.unwrap_or_default();
        let own = |name: &str, of_log: String| query.get(name).map_or(of_log, str::to_owned);
        let key = own("key", denial.key.unwrap_or_default());
        let question = Question {
            principal: own("who", denial.who),
            action: own("what", denial.action),
            key: (!key.is_empty()).then_some(key),
            context: pairs(query.get("context").unwrap_or_default()),
        };
        let regions = data_regions(&now.view);
        let named = query.get("in").and_then(|name| name.parse().ok());
        let region: Option<Region> = question
            .key
            .as_deref()
            .and_then(region_of)
            .or(named)
            .or_else(|| regions.first().cloned());
        let is_complete = !question.principal.is_empty() && !question.action.is_empty();
        let answer = match &region {
            Some(region) if is_complete && trouble.is_none() => {
                Some(self.explain(region, &question).await)
            }
            _ => None,
        };
        let denied = match &region {
            Some(region) => events::denied(&self.watch.caller, region).await,
            None => Err(crate::caller::Refusal {
                code: "Unavailable".into(),
                message: "no Region responds".into(),
            }),
        };
        access::page(&access::Shown {
            said,
            trouble,
            which,
            question,
            regions,
            region,
            answer: answer.as_ref(),
            denied,
            time: self.watch.caller.now(),
        })
    }

    async fn explain(&self, region: &Region, question: &Question) -> access::Answer {
        let asked = self
            .watch
            .deployment
            .explain(region, vec![question.clone()])
            .await;
        let none = || Refused("there is no response".into());
        let explanation = asked.and_then(|mut answers| answers.pop().ok_or_else(none)?);
        let texts = match &explanation {
            Ok(explanation) => questions::texts(&self.watch.caller, region, explanation).await,
            Err(_) => Vec::new(),
        };
        access::Answer {
            region: region.clone(),
            question: question.clone(),
            explanation,
            texts,
        }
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

/// The keys that people made, by name and ARN.
fn own_keys(now: &Now) -> Vec<(String, String)> {
    let keys = now.keys.search("").into_iter().filter(|key| !key.is_ours());
    // The message does not name its Region either, and each replica has its own policy.
    let named = keys.flat_map(|key| {
        let places = key.places.iter();
        places.map(|(region, place)| (format!("{} in {region}", key.name()), place.arn.clone()))
    });
    named.take(MOST_KEYS).collect()
}

/// `KEY=VALUE`, a line each.
fn pairs(text: &str) -> Vec<(String, String)> {
    let pairs = text.lines().filter_map(|line| line.trim().split_once('='));
    pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

fn no_faults() -> Refused {
    Refused("fault injection is only available in local clusters".into())
}

fn refusal(refused: Refused, command: Option<String>) -> Note {
    Note {
        text: refused.0,
        command,
        is_refusal: true,
    }
}
