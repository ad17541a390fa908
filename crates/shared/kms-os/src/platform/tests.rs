//! The same checks for this platform's functions and for those of macOS.

use rustix::process::Pid;
use std::{
    io::{Read, Write},
    process::{Command, Stdio},
};

use super::*;

#[test]
fn a_process_is_found_by_its_variable_and_argument_until_it_ends() {
    let name = format!("MERIDIAN_MARK_{}", std::process::id());
    let mut child = Command::new("cat")
        .arg("-u")
        .env(&name, "a=b c")
        .env(format!("{name}_2"), "other")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    // The echo shows that the new program is fully loaded.
    child.stdin.as_mut().unwrap().write_all(b"x").unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let pid = Pid::from_child(&child);
    let check = |is_running: bool| {
        for find in [processes_with_variable, macos::processes_with_variable] {
            assert_eq!(
                find(&name),
                Vec::from_iter(is_running.then(|| (pid, "a=b c".into())))
            );
        }
        for has in [has_argument, macos::has_argument] {
            assert_eq!(has(pid, "-u".as_ref()), is_running);
            assert!(!has(pid, "u".as_ref()));
        }
    };
    check(true);
    child.wait().unwrap();
    check(false);
}

#[test]
fn on_macos_a_replaced_program_is_not_started() {
    let own = std::env::current_exe().unwrap();
    assert_eq!(macos::running_program().unwrap(), own);

    let dir = tempfile::tempdir().unwrap();
    let [path, upgrade] = ["meridian", "upgrade"].map(|name| dir.path().join(name));
    std::fs::write(&path, "old").unwrap();
    std::fs::write(&upgrade, "new").unwrap();
    let program = macos::ProgramFile::at(path.clone()).unwrap();
    assert_eq!(program.path_if_unchanged().unwrap(), path);
    std::fs::rename(upgrade, path).unwrap();
    let refusal = program.path_if_unchanged().unwrap_err();
    assert_eq!(refusal.kind(), io::ErrorKind::Unsupported);
}

#[test]
fn a_port_group_has_one_holder() {
    for lock in [lock_port_group, macos::lock_port_group] {
        let (group, _held) = (1_900..2_000)
            .find_map(|it| Some((it, lock(it, 16).ok()?)))
            .unwrap();
        assert_eq!(
            lock(group, 16).unwrap_err().kind(),
            io::ErrorKind::AddrInUse
        );
    }
}

#[test]
fn both_implementations_describe_the_same_machine() {
    let native = machine_details();
    let portable = macos::machine_details();
    assert_eq!(native.memory_mib, portable.memory_mib);
    // Arm Linux has no model name.
    assert!(native.processor.is_none() || native.processor == portable.processor);
    assert!(!native.system.unwrap().contains('"'));
    assert!(load_average().unwrap() >= 0.0);
}
