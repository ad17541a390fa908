//! The answers of a reading so far, a line each, so that one which was interrupted asks only for
//! the rest.

use kms_os::system::now;
use kms_types::{AccountId, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    collections::HashMap,
    fs::{File, OpenOptions},
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
};

use crate::Error;

pub(crate) struct Journal {
    path: PathBuf,
    file: File,
    account: AccountId,
    answers: HashMap<String, Value>,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    account: AccountId,
    at: Timestamp,
    question: String,
    answer: Value,
}

impl Journal {
    pub(crate) fn open(path: &Path, account: AccountId) -> Result<Self, Error> {
        let file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .open(path);
        let file = file.map_err(Error::file(path))?;
        let lines = BufReader::new(&file).lines().map_while(Result::ok);
        // A line that was cut off is asked for again, and so is what may have changed since.
        let answers: HashMap<_, _> = lines
            .filter_map(|line| serde_json::from_str::<Entry>(&line).ok())
            .filter(|entry| entry.account == account && entry.at.plus_days(1) > now())
            .map(|entry| (entry.question, entry.answer))
            .collect();
        if !answers.is_empty() {
            kms_os::say_err!(
                "resuming from {} saved responses in `{}`",
                answers.len(),
                path.display()
            );
        }
        Ok(Self {
            path: path.to_owned(),
            file,
            account,
            answers,
        })
    }

    pub(super) fn answer(&self, question: &str) -> Option<Value> {
        self.answers.get(question).cloned()
    }

    pub(super) fn record(&mut self, question: String, answer: Value) -> Result<(), Error> {
        let entry = Entry {
            account: self.account,
            at: now(),
            question,
            answer,
        };
        let line = format!("\n{}", serde_json::json!(entry));
        self.file
            .write_all(line.as_bytes())
            .map_err(Error::file(&self.path))?;
        self.answers.insert(entry.question, entry.answer);
        Ok(())
    }
}
