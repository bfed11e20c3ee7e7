//! Tests of restarts after a change of settings.

use dsl::program::{BuiltInNodeSet, Stmt};

use super::*;
use crate::plan::tests::{self as plans, COMMAND, RESTART, call, each, here, inventory, set, stage, text};

/// Returns whether the action of the last operation must restart its service in any case.
fn has_new_settings(driver: &TestDriver) -> bool {
    let operation = driver.operations.back().expect("an operation");
    driver.scheduler.calls(operation, &|_, _| false).unwrap()[0].has_new_settings
}

#[test]
fn a_restart_has_new_settings_if_the_command_before_it_had_work_also_after_a_crash() {
    let steps = vec![call(COMMAND, vec![text("a"), here()]), call(RESTART, vec![here()])];
    let lanes = Stmt::Each(Box::new(each(set(BuiltInNodeSet::Workers), steps)));
    let program = plans::program(vec![stage("s", &[], vec![lanes])]);
    let mut plan = plans::plan(&program, &inventory(1, 1));
    let probes = plans::probes(&plan, |step| step.action == "restart kubelet");
    crate::plan::expect_work(&mut plan, &probes);
    let plan = Arc::new(plan);
    for has_work in [true, false] {
        let mut driver = TestDriver::started(&plan);
        if has_work {
            driver.ok("s/w1/run-command");
        } else {
            let done = Check::Done("".into());
            driver.answer("s/w1/run-command", |step, attempt| Input::Probed(step, attempt, done));
        }
        assert_eq!(driver.asked(), ["probe s/w1/restart-kubelet 1"]);
        assert_eq!(has_new_settings(&driver), has_work);
        let mut driver = driver.restarted();
        driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
        assert_eq!(has_new_settings(&driver), has_work);
    }
}

#[test]
fn the_steps_of_an_undo_have_new_settings() {
    let mut plan = Arc::unwrap_or_clone(plan(OnFailure::Pause(String::new()), &[step("a")]));
    plan.steps[0].undo = Undo::Steps(vec![undo_step()]);
    let mut driver = TestDriver::started(&Arc::new(plan));
    assert!(!has_new_settings(&driver));
    driver.fail("a", Failure::last("broken"));
    assert!(has_new_settings(&driver));
}
