//! The only way to an account: the actions of the table, at their pace.

use kms_client::{AwsEnvironment, service::IAM};
use kms_failover::json::Lenient;
use kms_types::{AccountId, Region};
use serde_json::{Value, json};
use std::{cell::RefCell, collections::BTreeMap};
use tokio::time::{Instant, sleep_until};

use super::{
    Client, Question, action::Action, credentials, endpoints::Endpoints, journal::Journal,
};
use crate::Error;

/// Where IAM and Organizations are called; no account can opt out of it.
const GLOBAL_REGION: &str = "us-east-1";
/// Twice what the largest quota of grants or aliases fills.
const MOST_PAGES: usize = 10_000;

pub(crate) struct Reader {
    client: Client,
    pub(crate) global: Region,
    next_turns: RefCell<BTreeMap<(Action, Region), Instant>>,
    journal: Option<RefCell<Journal>>,
}

impl Reader {
    /// The reader, and the account that its credentials belong to.
    pub(crate) async fn open(
        environment: &AwsEnvironment,
        profile: Option<&str>,
        endpoints: &Endpoints,
        regions: &[Region],
    ) -> Result<(Self, AccountId), Error> {
        let mut reader = Self {
            client: Client {
                endpoints: endpoints.clone(),
                ..Client::new(credentials::find(environment, profile).await?)
            },
            global: GLOBAL_REGION.parse()?,
            next_turns: RefCell::default(),
            journal: None,
        };
        let caller = reader.identify(regions).await?;
        kms_os::say_err!("reading as {}", caller.text("Arn"));
        Ok((reader, caller.text("Account").parse()?))
    }

    /// Asks STS in us-east-1, and then in the other Regions until one responds.
    async fn identify(&mut self, regions: &[Region]) -> Result<Value, Error> {
        let input = json!({});
        let mut result = self
            .send(Action::GetCallerIdentity, &self.global, &input)
            .await;
        for region in regions
            .iter()
            .filter(|region| region.as_str() != GLOBAL_REGION)
        {
            if !result.as_ref().is_err_and(Error::is_of_one_service) {
                break;
            }
            result = self.send(Action::GetCallerIdentity, region, &input).await;
            // Every Region of Meridian serves IAM.
            if result.is_ok() && self.client.outside_aws(&IAM, region)?.is_some() {
                self.global = region.clone();
            }
        }
        result
    }

    pub(crate) fn with_journal(self, journal: Journal) -> Self {
        Self {
            journal: Some(RefCell::new(journal)),
            ..self
        }
    }

    pub(crate) async fn ask(
        &self,
        action: Action,
        region: &Region,
        input: Value,
    ) -> Result<Value, Error> {
        let question = format!("{region} {} {input}", action.name());
        self.journaled(question, self.send(action, region, &input))
            .await
    }

    /// The answer with the lists of all its pages joined.
    pub(crate) async fn list(
        &self,
        action: Action,
        region: &Region,
        input: Value,
    ) -> Result<Value, Error> {
        let question = format!("{region} {} {input}", action.name());
        // As a whole: the marker of a page expires.
        self.journaled(question, self.pages(action, region, input))
            .await
    }

    async fn journaled(
        &self,
        question: String,
        asking: impl Future<Output = Result<Value, Error>>,
    ) -> Result<Value, Error> {
        let Some(journal) = &self.journal else {
            return asking.await;
        };
        if let Some(known) = journal.borrow().answer(&question) {
            return Ok(known);
        }
        let answer = asking.await?;
        journal.borrow_mut().record(question, answer.clone())?;
        Ok(answer)
    }

    async fn pages(
        &self,
        action: Action,
        region: &Region,
        mut input: Value,
    ) -> Result<Value, Error> {
        let (gives, takes) = action.paging();
        let mut lists: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for _ in 0..MOST_PAGES {
            let page = self.send(action, region, &input).await?;
            for (name, list) in page.members().filter(|(_, member)| member.is_array()) {
                lists
                    .entry(name.clone())
                    .or_default()
                    .extend_from_slice(list.items());
            }
            match page.optional(gives) {
                None => return Ok(lists.into_iter().collect()),
                Some(marker) if marker == input.text(takes) => break,
                Some(marker) => input.set(takes, marker),
            }
        }
        Err(Error::Answer(format!(
            "{} returned too many pages",
            action.name()
        )))
    }

    async fn send(&self, action: Action, region: &Region, input: &Value) -> Result<Value, Error> {
        let question = Question {
            service: action.service(),
            region,
            action: action.name(),
            input,
        };
        // A call that is repeated counts against the quota as well.
        self.client
            .ask(&question, async || {
                sleep_until(self.take_turn(action, region)).await
            })
            .await
    }

    fn take_turn(&self, action: Action, region: &Region) -> Instant {
        let mut turns = self.next_turns.borrow_mut();
        let next = turns
            .entry((action, region.clone()))
            .or_insert_with(Instant::now);
        let turn = Instant::now().max(*next);
        *next = turn + action.interval();
        turn
    }
}
