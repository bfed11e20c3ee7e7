//! The time of a forecast grows linearly with the pods.

use super::*;

/// Returns the processor time that this thread has used, in seconds.
fn used() -> f64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    text.split_whitespace().next().unwrap().parse::<f64>().unwrap() / 1e9
}

/// Returns the processor time of a forecast for a number of nodes with 30 pods each, in seconds.
fn time_of_a_forecast(size: usize) -> f64 {
    let names: Vec<String> = (0..size).map(|index| format!("w{index}")).collect();
    let nodes = read(&names.iter().map(|name| node(name)).collect::<Vec<_>>());
    let budgets = (0..size).map(|workload| {
        let mut budget = budget(&format!("a{workload}"), json!({ "maxUnavailable": "10%" }), 30);
        budget["metadata"]["namespace"] = json!(format!("team{}", workload % 100));
        budget
    });
    let budgets = read(&budgets.collect::<Vec<_>>());
    let template: Pod = serde_json::from_value(pod("a-1", "w0")).unwrap();
    let mut start = used();
    let mut cluster = ForecastCluster::new(ForecastObjects { nodes, budgets, ..ForecastObjects::default() });
    let mut time = used() - start;
    for first in (0..size * 30).step_by(size) {
        // The test creates the pods, so this time does not count.
        let pods = (first..first + size).map(|index| {
            let workload = index % size;
            let mut pod = template.clone();
            let labels = pod.metadata.labels.as_mut().unwrap();
            labels.insert("app".to_string(), format!("a{workload}"));
            let owner = &mut pod.metadata.owner_references.as_mut().unwrap()[0];
            owner.uid = format!("a{workload}");
            owner.name = format!("a{workload}-5d4f");
            pod.metadata.namespace = Some(format!("team{}", workload % 100));
            pod.metadata.name = Some(format!("a{workload}-{index}"));
            pod.spec.as_mut().unwrap().node_name = Some(names[(index / 30 + index * 7) % size].clone());
            pod
        });
        let pods: Vec<Pod> = pods.collect();
        start = used();
        pods.iter().for_each(|pod| cluster.add(pod, &DrainedPod::of(pod)));
        time += used() - start;
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let batches: Vec<&[&str]> = names.chunks(size / 10).collect();
    start = used();
    cluster.connect();
    let forecasts =
        cluster.forecast(&turns_of(&batches, &DrainStep { timeout: u64::MAX, ..DrainStep::default() }));
    time += used() - start;
    assert!(forecasts.iter().all(|forecast| forecast.verdict != DrainVerdict::Blocked));
    assert!(forecasts.iter().map(|forecast| forecast.pods).sum::<usize>() >= size * 30);
    time
}

#[test]
#[ignore = "measures time, so tests/scripts/long.sh runs it"]
fn a_forecast_for_150_000_pods_takes_linear_time() {
    // A fixed limit in seconds would fail on a slow or busy machine. With quadratic growth, ten times the pods
    // would take a hundred times as long.
    let largest = 5000;
    let [small, large] = [largest / 10, largest].map(|size| {
        let times = [(), ()].map(|()| time_of_a_forecast(size));
        times[0].min(times[1])
    });
    assert!(large < small * 30.0, "{small} s for {} nodes, {large} s for {largest} nodes", largest / 10);
}
