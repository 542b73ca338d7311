//! The search for users' models, against the checkers of registers and strings.

use std::sync::Arc;

use super::{
    system::{CAS, STRINGS, System},
    *,
};
use crate::checkers::custom::{Call, CustomChecker, CustomModel, Specification, StateId};

/// A register or a string, without any process.
#[derive(Debug, Default)]
struct Register {
    calls: Vec<(String, Value, Option<Value>)>,
    states: Vec<Value>,
}

impl Register {
    fn apply(&self, state: StateId, call: usize) -> Option<Value> {
        let (state, (name, value, result)) = (&self.states[state as usize], &self.calls[call]);
        let text = |value: &Value| value.as_text().unwrap_or_default().to_owned();
        match (name.as_str(), value.as_list(), result) {
            ("read", _, Some(result)) => (state == result).then(|| state.clone()),
            ("get", _, Some(result)) => (text(state) == text(result)).then(|| state.clone()),
            ("write" | "put", ..) => Some(value.clone()),
            ("append", ..) => Some(Value::text(text(state) + &text(value))),
            ("cas", Some([old, _]), Some(Value::Bool(false))) => {
                (state != old).then(|| state.clone())
            }
            ("cas", Some([old, new]), _) => (state == old).then(|| new.clone()),
            _ => Some(state.clone()),
        }
    }
}

impl CustomModel for Register {
    fn has_keys(&self) -> bool {
        true
    }

    fn place_of(&self, _: &str) -> Option<String> {
        Some("model.py:1".to_owned())
    }

    fn start(&self) -> Result<Box<dyn Specification>, String> {
        Ok(Box::new(Register::default()))
    }
}

impl Specification for Register {
    fn begin(&mut self, calls: &[Call<'_>]) -> Result<(), String> {
        let own = |it: &Call<'_>| (it.name.to_owned(), it.value.clone(), it.result.cloned());
        (self.calls, self.states) = (calls.iter().map(own).collect(), vec![Value::Nil]);
        Ok(())
    }

    fn step(&mut self, state: StateId, calls: &[usize]) -> Result<Vec<Vec<StateId>>, String> {
        let step = |call: &usize| {
            let next = self.apply(state, *call).map(|next| {
                let known = self.states.iter().position(|other| *other == next);
                known.unwrap_or_else(|| {
                    self.states.push(next);
                    self.states.len() - 1
                }) as StateId
            });
            Vec::from_iter(next)
        };
        Ok(calls.iter().map(step).collect())
    }

    fn confirm(&mut self) -> Result<bool, String> {
        Ok(true)
    }

    fn explain(&mut self, state: StateId, _: usize) -> Result<(String, Vec<String>), String> {
        let state = self.states[state as usize].to_string();
        Ok((state.clone(), vec![state]))
    }
}

fn own() -> Settings {
    CustomChecker::Model(Arc::new(Register::default())).settings()
}

#[test]
fn it_agrees_with_the_built_in_checkers() {
    let mut counts = [0; 2];
    for seed in 0..1200 {
        let mut random = Random(seed);
        let system = System {
            functions: [CAS.functions, STRINGS][random.below(2)],
            clients: 1 + random.below(5),
            operations: 5 + random.below(30),
            keys: 1 + random.below(2),
            values: [0, 3][random.below(2)],
            unknown: [0, 15][random.below(2)],
            faulty: [0, 15][random.below(2)],
            ..CAS
        };
        let history = built(system.events(seed));
        let built_in = settings(system.model(), Level::Linearizable, Some(Value::Nil));
        let is_invalid = run(&history, &built_in).validity() == Validity::Invalid;
        let expected = [Validity::Valid, Validity::Invalid][usize::from(is_invalid)];
        assert_eq!(run(&history, &own()).validity(), expected, "seed {seed}");
        counts[usize::from(is_invalid)] += 1;
    }
    assert!(counts.iter().all(|count| *count > 150), "{counts:?}");
}

#[test]
fn a_finding_shows_the_change_that_rules_the_result_out() {
    let script =
        "0 write 1; 0 write 2; 0 write 3; 0 write 4; 0 write 5; 0 write 6; 0 write 7; 1 read 1";
    let report = run(&built(events(script)), &own()).to_string();
    assert!(
        report.contains("did write 2") && !report.contains("did write 3"),
        "{report}"
    );
    assert!(
        report.contains("return 1: the model returns 7 (model.py:1)"),
        "{report}"
    );
}

#[test]
fn a_search_beyond_its_limits_is_unknown() {
    let mut limits = Limits::new(&|| Duration::MAX);
    limits.bytes = 10_000;
    let analysis = dispatch::run(&built(CAS.events(1)), &own(), &limits).unwrap();
    let summary = analysis.summary();
    assert_eq!(analysis.validity(), Validity::Unknown);
    assert!(
        summary.contains("the memory limit") && summary.contains("model.py:1"),
        "{summary}"
    );
}
