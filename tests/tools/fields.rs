//! `ensure field` on a real API server, which omits, converts and validates values.

use std::path::Path;

use dsl::value::Value;
use runtime::action::Check;
use runtime::real::SshOptions;

use super::apply::Server;
use super::{begin, context};

#[tokio::test]
async fn a_field_is_compared_as_the_api_stores_it_and_its_undo_keeps_a_later_edit() {
    let Some(server) = Server::start() else { return };
    server.kubectl(&["create", "namespace", "shop"]);
    server.kubectl(&["create", "deployment", "web", "--image=web:1", "-n", "shop"]);
    server.kubectl(&["rollout", "pause", "deployment/web", "-n", "shop"]);
    let read = |key: &str| {
        server.kubectl(&["get", "deployment/web", "-n", "shop", &format!("-o=jsonpath={{.{key}}}")])
    };

    let ports = runtime::real::ports(Some(server.connect().await), SshOptions::default());
    let action = operations::library::actions().get("ensure field").unwrap().clone();
    let step = |key: &str, value: &str| {
        let args = [("key", key), ("value", value), ("of", "Deployment/web"), ("namespace", "shop")];
        context(
            ports.clone(),
            Path::new("/"),
            "step",
            &args.map(|(name, text)| (name, Value::Text(text.into()))),
        )
    };

    for (key, value, stored) in [
        ("spec.paused", "false", ""),
        ("spec.strategy.rollingUpdate.maxSurge", "1", "1"),
        ("spec.template.spec.automountServiceAccountToken", "false", "false"),
        ("spec.template.spec.containers[0].resources.limits.cpu", "0.5", "500m"),
        ("spec.template.spec.nodeSelector.gpu", "true", "true"),
    ] {
        let cx = step(key, value);
        let old = read(key);
        let Check::Needs { undo_state, .. } = action.check(&cx).await.unwrap() else {
            panic!("{key} is done")
        };
        action.start(&cx, &undo_state).await.unwrap();
        assert_eq!(read(key), stored);
        assert!(matches!(action.check(&cx).await, Ok(Check::Done(_))), "{key}");

        for _ in 0..2 {
            action.undo(&cx, &undo_state).await.unwrap();
            assert_eq!(read(key), old);
        }
    }

    let typo = begin(&step("spec.pasued", "false"), "ensure field").await.unwrap_err();
    assert!(typo.message.contains("unknown field"), "{typo:?}");
    let deep = action.check(&step(&"a.".repeat(100_000), "1")).await.unwrap_err();
    assert!(deep.certain && deep.message.contains("the limit is 100"), "{deep:?}");

    let mut cx = step("spec.replicas", "3");
    let old = Value::Text("1".into());
    action.start(&cx, &old).await.unwrap();
    server.kubectl(&["scale", "deployment/web", "--replicas=5", "-n", "shop"]);
    let conflict = action.undo(&cx, &old).await.unwrap_err();
    assert!(conflict.message.ends_with("it has 5 instead of 3"), "{conflict:?}");
    assert_eq!(read("spec.replicas"), "5");

    cx.again = true;
    action.undo(&cx, &old).await.unwrap();
    assert_eq!(read("spec.replicas"), "1");
}
