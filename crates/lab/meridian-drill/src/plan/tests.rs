//! Compares the text of a plan with the log that its commands write when the engine runs them.

use kms_client::AwsEnvironment;
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{collections::BTreeMap, fs, sync::Arc};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

use super::*;
use crate::{
    built_in, conditions::Run, context::Context, definition::Part, ground::Ground,
    observer::Observer, prober::Prober, terminal::Paint,
};

const US: &str = "us-east-1";
const EU: &str = "eu-west-1";
const AP: &str = "ap-southeast-2";
const WITNESS: &str = "eu-central-1";
const ORDERS: [[&str; 3]; 6] = [
    [US, EU, AP],
    [US, AP, EU],
    [EU, US, AP],
    [EU, AP, US],
    [AP, US, EU],
    [AP, EU, US],
];
const NODES: [u64; 3] = [7, 2, 4];

/// A deployment whose commands append `ACTION REGION/NODE` to a log, and then fail if a file has
/// the action's name.
struct FakeDeployment(TempDir);

/// The commands of one step, or of the cleanup.
#[derive(Debug)]
struct StepCommands {
    printed: Vec<String>,
    ran: Vec<String>,
}

impl FakeDeployment {
    async fn new(order: [&str; 3]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(respond_with_a_key(BufReader::new(stream)));
            }
        });
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().display();
        let mut text = "name = 'x'\noperator = { ca = '', cert = '', key = '' }\n".to_owned();
        for action in ["kill", "stop", "start", "pause", "resume"] {
            let script = format!(r#"cd "{path}"; echo $0 >> log; test ! -e {action}"#);
            text += &format!(
                "commands.{action} = ['sh', '-c', '{script}', '{action} {{region}}/{{node}}']\n"
            );
        }
        // The witness comes first, where it would shift every position if it counted.
        for region in [WITNESS].into_iter().chain(order) {
            text += &format!("[[region]]\nname = '{region}'\n");
            if region != WITNESS {
                text += &format!("endpoint = 'http://127.0.0.1:{port}'\n");
            }
            for id in NODES {
                text += &format!("[[region.node]]\nid = {id}\naddress = '127.0.0.1'\n");
                text += &format!("cluster = {port}\nhealth = {port}\n");
            }
        }
        fs::write(dir.path().join("site.toml"), text).unwrap();
        Self(dir)
    }

    fn site(&self) -> Site {
        let aws = AwsEnvironment::of([("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")]);
        Site::read(&self.0.path().join("site.toml"), &aws).unwrap()
    }

    fn plan(&self, definition: &Definition) -> Result<Plan, Error> {
        Plan::new(definition.clone(), self.site(), 1.0, 1)
    }

    fn take_log(&self) -> Vec<String> {
        let path = self.0.path().join("log");
        let log = fs::read_to_string(&path).unwrap_or_default();
        fs::write(path, "").unwrap();
        log.lines().map(str::to_owned).collect()
    }

    /// Executes the steps on nodes, up to the first that fails, and then the cleanup. The flag is
    /// `true` if no step failed. A Region's leader is its first node without a fault.
    async fn execute(&self, plan: Plan) -> (Vec<StepCommands>, bool) {
        let mut printed = printed_commands(&plan.to_string());
        let definition = plan.definition.clone();
        let ground = Ground::Site(Arc::new(plan));
        let observer = Arc::new(Observer::new(Paint::of(&std::io::stderr(), "1", "dumb")));
        let run = Run {
            seed: 0,
            pace: 1.0,
            command: String::new(),
            is_first_on_cluster: true,
        };
        let prepared = Context::prepare(&definition, &ground, &observer, &run).await;
        let mut context = prepared.unwrap();
        // These nodes are always ready, so a start would wait in vain to see them down.
        context.prober = Prober::default();
        let mut steps = Vec::new();
        let mut record = |number| {
            steps.push(StepCommands {
                printed: printed.remove(&number).unwrap_or_default(),
                ran: self.take_log(),
            });
        };
        let mut is_complete = true;
        for written in definition.steps() {
            let mut step = written.step.clone();
            is_complete = match &mut step {
                Step::Kill(aim) | Step::Stop(aim) | Step::Pause(aim) | Step::Restart(aim) => {
                    let region = context.region(&aim.place).unwrap();
                    let is_well = |id: &u64| context.faults.is_well(&NodeKey::new(&region, *id));
                    if let Some(id) = NODES.into_iter().find(is_well).filter(|_| aim.is_leader()) {
                        aim.nodes = Selector::Id(id);
                    }
                    context.carry_out(&step).await.is_ok()
                }
                Step::Start(_) | Step::Resume(_) => context.carry_out(&step).await.is_ok(),
                _ => true,
            };
            record(Some(written.number));
            if !is_complete {
                break;
            }
        }
        is_complete &= context.mend().await.is_ok();
        record(None);
        (steps, is_complete)
    }
}

/// One response serves as readiness, and for CreateKey, ReplicateKey and DescribeKey.
async fn respond_with_a_key(mut stream: BufReader<TcpStream>) -> std::io::Result<()> {
    let key = r#"{"KeyMetadata":{"KeyId":"k","Arn":"a","AWSAccountId":"1","KeyState":"Enabled"}}"#;
    let response = format!(
        "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{key}",
        key.len()
    );
    let mut line = String::new();
    let mut length = 0;
    while stream.read_line(&mut line).await? > 0 {
        if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        } else if line == "\r\n" {
            stream.read_exact(&mut vec![0; length]).await?;
            stream.write_all(response.as_bytes()).await?;
            length = 0;
        }
        line.clear();
    }
    Ok(())
}

/// Returns the last argument of each command, by step number.
fn printed_commands(text: &str) -> BTreeMap<Option<usize>, Vec<String>> {
    let mut commands = BTreeMap::<_, Vec<_>>::new();
    let mut number = None;
    for line in text.lines().map(str::trim) {
        match line.strip_prefix("$ ").map(shell_words::split) {
            Some(words) => commands
                .entry(number)
                .or_default()
                .extend(words.unwrap().pop()),
            None => number = line.split('.').next().unwrap().parse().ok(),
        }
    }
    commands
}

fn definition(steps: &str) -> Definition {
    let head = "version = 1\nname = 'x'\ndescription = ''\nparts = { a = 1 }\nload.keys = 1";
    Definition::parse(&format!("{head}\nsteps = {steps}")).unwrap()
}

fn sorted(mut commands: Vec<String>) -> Vec<String> {
    commands.sort();
    commands
}

#[tokio::test]
async fn built_in_drills_run_the_printed_commands_in_every_order_of_regions() {
    for order in ORDERS {
        let deployment = FakeDeployment::new(order).await;
        let mut command_counts = Vec::new();
        for drill in built_in::ALL {
            let definition = Definition::parse(drill.text).unwrap();
            let Ok(plan) = deployment.plan(&definition) else {
                continue;
            };
            for (name, part) in &definition.parts {
                let Part::Number(position) = part else {
                    panic!("{name} has no position");
                };
                let line = format!("  {name} is {}\n", order[position - 1]);
                assert!(plan.to_string().contains(&line), "{line}{plan}");
            }
            let (steps, is_complete) = deployment.execute(plan).await;
            assert!(is_complete, "{steps:?}");
            command_counts.push((drill.name, steps.iter().flat_map(|it| &it.ran).count()));
            for StepCommands { printed, ran } in steps {
                let printed = printed.iter().map(|it| it.replace("{leader}", "7"));
                assert_eq!(sorted(printed.collect()), sorted(ran), "{}", drill.name);
            }
        }
        let accepted = [
            ("region-loss", 6),
            ("primary-failover", 0),
            ("leader-loss", 4),
            ("rolling-restart", 18),
            ("region-return", 6),
        ];
        assert_eq!(command_counts, accepted);
    }
}

#[tokio::test]
async fn generated_drills_run_only_printed_commands_and_leave_no_node_down() {
    let deployment = FakeDeployment::new(ORDERS[0]).await;
    let mut rng = StdRng::seed_from_u64(1);
    let mut judged = [0, 0];
    for _ in 0..200 {
        let steps = [(); 4].map(|()| {
            let action = ["kill", "stop", "pause", "restart", "start", "resume"].choose(&mut rng);
            let aim = ["a", "a/7", "us-east-1/2", "a/leader", "eu-central-1/4"].choose(&mut rng);
            format!("{{ {} = '{}' }}", action.unwrap(), aim.unwrap())
        });
        let text = format!("[{}]", steps.join(", "));
        let Ok(plan) = deployment.plan(&definition(&text)) else {
            continue;
        };
        let (steps, is_complete) = deployment.execute(plan).await;
        let mut states = BTreeMap::new();
        for command in steps.iter().flat_map(|it| &it.ran) {
            let (action, node) = command.split_once(' ').unwrap();
            let state = states.entry(node).or_insert("running");
            *state = match (*state, action) {
                (_, "kill" | "stop") => "down",
                ("running", "pause") => "paused",
                ("down", "start") | ("paused", "resume") => "running",
                (unchanged, _) => unchanged,
            };
        }
        assert!(states.values().all(|it| *it == "running"), "{text}");
        // Only the outcome of an election can make a step fail, or a repair unnecessary.
        let has_leader = text.contains("leader");
        if has_leader && !is_complete {
            continue;
        }
        judged[usize::from(has_leader)] += 1;
        for StepCommands { mut printed, ran } in steps {
            for command in ran {
                let as_leader = format!("{}/{{leader}}", command.split('/').next().unwrap());
                let find = |wanted: &String| printed.iter().position(|it| it == wanted);
                let index = find(&command).or(find(&as_leader));
                printed.remove(index.unwrap_or_else(|| panic!("{command} in {text}")));
            }
            let is_repair = |it: &String| it.starts_with("start") || it.starts_with("resume");
            assert!(
                printed.iter().all(|it| has_leader && is_repair(it)),
                "{text}"
            );
        }
    }
    assert!(judged.iter().all(|count| *count >= 10), "{judged:?}");
}

#[tokio::test]
async fn nodes_are_started_although_their_stop_and_another_repair_failed() {
    let deployment = FakeDeployment::new(ORDERS[0]).await;
    for action in ["stop", "resume"] {
        fs::write(deployment.0.path().join(action), "").unwrap();
    }
    let plan = deployment.plan(&definition("[{ pause = 'a/2' }, { stop = 'a/4' }]"));
    let (steps, is_complete) = deployment.execute(plan.unwrap()).await;
    assert!(!is_complete);
    assert_eq!(steps[2].ran, ["resume us-east-1/2", "start us-east-1/4"]);
}

#[tokio::test]
async fn impossible_steps_and_unlisted_faults_are_refused() {
    let deployment = FakeDeployment::new(ORDERS[0]).await;
    for step in ["kill = 'sa-east-1'", "kill = 'a/1'", "start = 'a'"] {
        let plan = deployment.plan(&definition(&format!("[{{ {step} }}]")));
        assert!(plan.is_err(), "{step}");
    }
    let plan = deployment.plan(&definition("[{ kill = 'a/2' }]")).unwrap();
    for (action, region, id) in [
        (Action::Kill, EU, 2),
        (Action::Kill, US, 4),
        (Action::Stop, US, 2),
    ] {
        let node = NodeKey::new(&region.parse().unwrap(), id);
        assert!(plan.act(action, &[node]).await.is_err());
    }
    assert!(deployment.take_log().is_empty());
}

#[tokio::test]
async fn the_plan_shows_named_parts_repetitions_scaled_holds_and_stop_conditions() {
    let site = FakeDeployment::new(ORDERS[0]).await.site();
    let mut definition = definition(
        "[{ kill = 'a/2' }, { hold = '8s' }]\nstop = { undecryptable = false, failed-calls = 9 }",
    );
    let named = Part::Named(EU.parse().unwrap());
    definition.parts.insert("a".into(), named);
    let text = Plan::new(definition, site, 10.0, 5).unwrap().to_string();
    for expected in [
        "kill eu-west-1/2",
        "done 5 times",
        "to 80 s",
        "9 operations",
    ] {
        assert!(text.contains(expected), "{text}");
    }
    assert!(!text.contains("does not decrypt"), "{text}");
}
