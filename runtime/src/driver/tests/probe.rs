use super::*;

/// Counts the concurrent probes, for each node and in total.
#[derive(Default)]
struct Crowd(Mutex<(HashMap<String, usize>, usize, usize, usize)>);

#[async_trait]
impl Action for Crowd {
    async fn check(&self, cx: &Context) -> Result<Check, Failure> {
        let node = cx.key.split('/').next().unwrap().to_string();
        {
            let (nodes, now, most, most_of_one) = &mut *self.0.lock().unwrap();
            let here = nodes.entry(node.clone()).or_default();
            *here += 1;
            *now += 1;
            *most = (*most).max(*now);
            *most_of_one = (*most_of_one).max(*here);
        }
        match cx.key.as_str() {
            "n1/1" => std::future::pending::<()>().await,
            "n1/2" => panic!("no such pod"),
            _ => tokio::time::sleep(Duration::from_secs(1)).await,
        }
        let (nodes, now, ..) = &mut *self.0.lock().unwrap();
        *nodes.get_mut(&node).unwrap() -= 1;
        *now -= 1;
        Ok(Check::Done("it is there".into()))
    }

    async fn start(&self, _: &Context, _: &Value) -> Result<Progress, Failure> {
        Err(Failure::last("nobody starts anything while looking"))
    }
}

#[tokio::test(start_paused = true)]
async fn the_world_is_asked_by_many_but_each_node_by_few() {
    let keys: Vec<String> = (0..20).flat_map(|n| (0..20).map(move |i| format!("n{n}/{i}"))).collect();
    let mut plan = plan(&keys.iter().map(String::as_str).collect::<Vec<_>>(), false, pause());
    for step in &mut plan.steps {
        step.node = step.key.split('/').next().map(String::from);
    }
    plan.steps[0].effect = Touches::Reads;
    plan.steps[1].effect = Touches::Reads;
    plan.steps[1].preflight = true;
    let crowd = Arc::new(Crowd::default());
    let actions = Actions::new([("work", crowd.clone() as Arc<dyn Action>)]);
    let clock = Arc::new(Leaping(tokio::time::Instant::now()));
    let probes = probe(&Arc::new(plan), &actions, &session(clock)).await;
    // All steps except the one that only reads and is not a preflight check.
    assert_eq!(probes.len(), 399);
    assert!(!probes.contains_key(&StepId(0)));
    let said = |key: &str| match &probes[&StepId(keys.iter().position(|k| k == key).unwrap() as u32)] {
        Ok(_) => "done".to_string(),
        Err(failure) => failure.message.clone(),
    };
    assert_eq!(said("n0/1"), "done");
    assert_eq!(said("n1/1"), "no response within 10m");
    assert_eq!(said("n1/2"), "internal error: no such pod");
    let (_, _, most, most_of_one) = *crowd.0.lock().unwrap();
    assert!((60..=66).contains(&most) && most_of_one <= 10, "{most} {most_of_one}");
}

#[tokio::test(start_paused = true)]
async fn a_plan_can_have_more_steps_than_probes_can_wait() {
    let keys: Vec<String> = (0..10_100).map(|i| format!("s{i}")).collect();
    let plan = plan(&keys.iter().map(String::as_str).collect::<Vec<_>>(), false, pause());
    let actions = Actions::new([("work", Arc::new(Crowd::default()) as Arc<dyn Action>)]);
    let clock = Arc::new(Leaping(tokio::time::Instant::now()));
    assert_eq!(probe(&Arc::new(plan), &actions, &session(clock)).await.len(), keys.len());
}

/// Depends on an API that is away for some time.
struct Outage(tokio::time::Instant);

#[async_trait]
impl Action for Outage {
    async fn check(&self, cx: &Context) -> Result<Check, Failure> {
        let away = Duration::from_secs(if cx.key == "short" { 20 } else { 3600 });
        if self.0.elapsed() < away {
            return Err(Failure::busy("the API cannot be reached"));
        }
        Ok(Check::Done("it is there".into()))
    }

    async fn start(&self, _: &Context, _: &Value) -> Result<Progress, Failure> {
        Err(Failure::last("a probe starts nothing"))
    }
}

#[tokio::test(start_paused = true)]
async fn a_probe_waits_for_an_api_that_is_away_for_a_short_time() {
    let plan = plan(&["short", "long"], false, pause());
    let begun = tokio::time::Instant::now();
    let actions = Actions::new([("work", Arc::new(Outage(begun)) as Arc<dyn Action>)]);
    let clock = Arc::new(Leaping(begun));
    let probes = probe(&Arc::new(plan), &actions, &session(clock)).await;
    assert!(matches!(probes[&StepId(0)], Ok(Check::Done(_))));
    assert!(matches!(&probes[&StepId(1)], Err(failure) if failure.is_busy()));
    assert!(begun.elapsed() < Duration::from_secs(40), "{:?}", begun.elapsed());
}
