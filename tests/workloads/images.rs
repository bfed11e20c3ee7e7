//! Before the only pod of a workload leaves, another node pulls its images.

use serde_json::json;
use sim::world::PullFailure;

use super::*;

const IMAGE: &str = "registry.shop.io/legacy-w2:1";
const FINDING: &str = "missing-image@default/Deployment/legacy-w2";

async fn deleted(given: Given) -> Trial {
    Trial::prepared(&shape(2, &[]), given, |_| ()).await.with_faults("F75@w2").await
}

/// Returns how often the nodes have pulled an image.
fn pulls(trial: &Trial, image: &str) -> usize {
    trial.world(|world| {
        let commands = world.nodes.values().flat_map(|node| &node.transcript);
        commands
            .filter(|command| command.line.contains("crictl pull") && command.line.contains(image))
            .count()
    })
}

#[tokio::test(start_paused = true)]
async fn the_pod_of_a_deleted_image_stays_until_the_image_is_back() {
    // With a batch of two, the only other node is out of service at that time.
    let batches: [Given; 2] = [&[("batch", "1")], &[("batch", "2")]];
    for given in batches {
        let trial = deleted(given).await;
        let lowest = trial.lowest("legacy-w2");
        trial.expect(trial.begin().await, Outcome::Paused);
        trial.expect(trial.resume().await, Outcome::Paused);
        assert_eq!((lowest(), trial.world(|world| is_cordoned(world, "w2"))), (1, false), "{given:?}");
        trial.status_has(&[IMAGE, "was not found", FINDING]);
        trial.status_lacks("kup rollback");

        trial.run.cluster.repair("w2");
        trial.expect(trial.resume().await, Outcome::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn a_user_can_accept_the_image_or_turn_the_pull_off() {
    let accepted = deleted(&[]).await;
    accepted.expect(accepted.begin().await, Outcome::Paused);
    accepted.accept(FINDING).await;
    assert_eq!(accepted.drained(), ["w1", "w2"]);

    let unchecked = deleted(&[("turn_off", "image_pull")]).await;
    unchecked.expect(unchecked.begin().await, Outcome::Paused);
    assert_eq!((pulls(&unchecked, IMAGE), unchecked.world(|world| ready(world, "legacy-w2"))), (0, 0));
    unchecked.status_has(&[IMAGE]);
}

#[tokio::test(start_paused = true)]
async fn a_copy_on_the_other_node_is_enough() {
    let trial = deleted(&[]).await;
    trial.world(|world| world.nodes["w1"].images.insert(IMAGE.to_string()));
    trial.expect(trial.begin().await, Outcome::Done);
    assert_eq!(pulls(&trial, IMAGE), 0);
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_returns_to_its_node_needs_the_registry_only_if_it_always_pulls() {
    for (policy, replicas, outcome) in
        [("IfNotPresent", 1, Outcome::Done), ("Always", 1, Outcome::Paused), ("Always", 2, Outcome::Paused)]
    {
        let trial =
            Trial::prepared(&shape(1, &[&format!("name = \"db\", replicas = {replicas}")]), &[], |world| {
                let containers = json!([{ "name": "db", "image": IMAGE, "imagePullPolicy": policy }]);
                patch(
                    world,
                    "deployments",
                    "shop/db",
                    json!({ "spec": { "template": { "spec": { "containers": containers } } } }),
                );
                world.nodes["w1"].images.insert(IMAGE.to_string());
            })
            .await;
        trial.world(|world| world.withheld_images.insert(IMAGE.to_string(), PullFailure::Deleted));
        trial.expect(trial.begin().await, outcome);
        assert_eq!(trial.world(|world| ready(world, "db")), replicas, "{policy}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_private_registry_is_only_a_warning() {
    for answer in [PullFailure::Private, PullFailure::Hidden] {
        let trial =
            Trial::prepared(&shape(2, &[&format!("name = \"db\", image = \"{IMAGE}\"")]), &[], |world| {
                let spec = json!({ "imagePullSecrets": [{ "name": "registry" }] });
                patch(world, "deployments", "shop/db", json!({ "spec": { "template": { "spec": spec } } }));
                world.withheld_images.insert(IMAGE.to_string(), answer);
            })
            .await;
        trial.expect(trial.begin().await, Outcome::Done);
        trial.status_has(&["private images from registry.shop.io were not tested"]);
        assert_eq!(pulls(&trial, IMAGE), 1, "{answer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_image_is_pulled_once_and_only_for_an_only_pod() {
    let workloads =
        [r#"name = "a", image = "db:1""#, r#"name = "b", image = "db:1""#, r#"name = "web", replicas = 3"#];
    let trial = Trial::new(&shape(3, &workloads)).await;
    trial.expect(trial.begin().await, Outcome::Done);
    assert_eq!((pulls(&trial, "db:1"), pulls(&trial, "web:1")), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_private_registry_gets_few_pulls_and_one_warning() {
    for answer in [PullFailure::Private, PullFailure::Hidden] {
        let workloads =
            Vec::from_iter((0..8).map(|n| format!("name = \"a{n}\", image = \"shop/a{n}:secret\"")));
        let shape = shape(2, &Vec::from_iter(workloads.iter().map(String::as_str)));
        let trial = Trial::prepared(&shape, &[], |world| {
            for n in 0..8 {
                let spec = json!({ "imagePullSecrets": [{ "name": "registry" }] });
                patch(
                    world,
                    "deployments",
                    &format!("shop/a{n}"),
                    json!({ "spec": { "template": { "spec": spec } } }),
                );
                world.withheld_images.insert(format!("shop/a{n}:secret"), answer);
            }
        })
        .await;
        trial.expect(trial.begin().await, Outcome::Done);
        assert!(pulls(&trial, ":secret") <= 3);
        assert_eq!(trial.journal().lines().filter(|line| line.contains("images from docker.io")).count(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn not_found_proves_nothing_if_the_kubelet_has_credentials_for_that_registry() {
    for (registry, outcome) in [("registry.shop.io", Outcome::Done), ("quay.io", Outcome::Paused)] {
        let trial = deleted(&[]).await;
        trial.world(|world| {
            world.withheld_images.insert(IMAGE.to_string(), PullFailure::Hidden);
            for node in world.nodes.values_mut() {
                node.files.write(
                    "/var/lib/kubelet/config.json",
                    json!({ "auths": { registry: {} } }).to_string(),
                    0o600,
                );
            }
        });
        trial.expect(trial.begin().await, outcome);
    }
}
