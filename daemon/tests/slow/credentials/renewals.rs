//! Credentials that die, and renewals that are interrupted.

use daemon_tests_support::{eventually, hosted::Hosted, pause, setups::credentials::User};
use rustix::process::Signal;

#[test]
fn the_refresh_token_of_a_process_that_was_killed_is_not_sent_again() {
    let hosted = Hosted::start(&[]);
    let user = User::new();
    let tools = format!("tools {}", hosted.url());
    user.sign_in(&hosted.url());
    hosted.expire();
    hosted.state().holds_answers = true;
    let mut renewing = user.command(&tools).spawn().unwrap();
    eventually("the refresh token is spent", || hosted.renewals() == 1);
    renewing.kill().unwrap();
    renewing.wait().unwrap();
    hosted.state().holds_answers = false;
    user.let_claims_run_out();
    let (_, said) = user.run(&tools);
    assert_eq!(hosted.renewals(), 1);
    assert!(said.contains("tollgate login"), "{said}");
    user.sign_in(&hosted.url());
    assert!(user.run(&tools).0);
}

#[test]
fn a_process_that_was_frozen_beyond_its_wait_stores_the_answer_that_came_meanwhile() {
    let hosted = Hosted::start(&[]);
    let user = User::new();
    let tools = format!("tools {}", hosted.url());
    user.sign_in(&hosted.url());
    hosted.expire();
    hosted.state().holds_answers = true;
    let mut renewing = user.command(&tools).spawn().unwrap();
    let pid = rustix::process::Pid::from_child(&renewing);
    eventually("the refresh token is spent", || hosted.renewals() == 1);
    rustix::process::kill_process(pid, Signal::STOP).unwrap();
    pause(std::time::Duration::from_secs(45));
    hosted.state().holds_answers = false;
    pause(std::time::Duration::from_secs(2));
    rustix::process::kill_process(pid, Signal::CONT).unwrap();
    renewing.wait().unwrap();
    assert!(user.run(&tools).0);
    assert_eq!(hosted.renewals(), 1);
}
