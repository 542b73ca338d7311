//! The operations that each kind of workload draws.

use std::collections::HashSet;

use super::*;

const KINDS: [DataModel; 6] = [
    DataModel::Register,
    DataModel::Set,
    DataModel::Append,
    DataModel::Bank,
    DataModel::Queue,
    DataModel::Lock,
];

#[test]
fn a_seed_makes_the_same_operations_again() {
    for kind in KINDS {
        let ask = |seed| {
            let mut generator = Generator::new(kind, seed);
            let invocation = (0..100).map(|number| generator.draw(number % 3).unwrap().line());
            invocation.collect::<Vec<_>>()
        };
        assert_eq!(ask(7), ask(7));
        if kind != DataModel::Lock {
            assert_ne!(ask(7), ask(8), "{kind:?}");
        }
    }
}

#[test]
fn a_sealed_key_is_overwritten_only_at_its_age() {
    let (mut generator, mut last) = (Generator::new(DataModel::Register, 1), HashMap::new());
    generator.set_mix(Mix {
        age: 32,
        keys: 1,
        ..Mix::default()
    });
    let ages = (0..1000).filter_map(|_| {
        generator.seal();
        let key = generator.draw(0).unwrap().key;
        Some(generator.values - last.insert(key, generator.values)?)
    });
    assert_eq!(ages.min(), Some(32));
    assert_eq!(generator.final_operations().len(), last.len() + 4);
}

#[test]
fn values_are_unique_keys_skewed_and_all_read_in_the_end() {
    let mut generator = Generator::new(DataModel::Register, 1);
    let (mut written, mut keys) = (HashSet::new(), Vec::new());
    for _ in 0..5000 {
        let invocation = generator.draw(0).unwrap();
        if invocation.function == Function::Write {
            assert!(written.insert(invocation.value.clone()), "{invocation:?}");
        }
        keys.push(invocation.key.clone().unwrap());
        generator.record_completion(0, &invocation, Kind::Ok, &Value::Nil);
    }
    let most = keys.iter().filter(|key| **key == keys[0]).count();
    assert!(most <= 200, "{most}");
    let read: HashSet<Value> = generator
        .final_operations()
        .into_iter()
        .filter_map(|one| one.key)
        .collect();
    assert!(keys.iter().all(|key| read.contains(key)));
}

#[test]
fn only_lists_are_still_written_after_they_were_sealed() {
    for (kind, write, expected) in [
        (DataModel::Append, r#"["append","k1""#, true),
        (DataModel::RwRegister, r#"["w","k1""#, false),
    ] {
        let mut generator = Generator::new(kind, 1);
        let writes = |generator: &mut Generator| {
            (0..100).any(|_| {
                generator
                    .draw(0)
                    .unwrap()
                    .line()
                    .replace(' ', "")
                    .contains(write)
            })
        };
        assert!(writes(&mut generator));
        generator.seal();
        assert_eq!(writes(&mut generator), expected);
    }
}

#[test]
fn a_key_with_unknown_writes_is_given_up() {
    let mut generator = Generator::new(DataModel::Register, 1);
    let key = generator.keys[0].name.clone();
    let write = Invocation::new(Function::Write, Some(key.clone()), Value::Int(1));
    for _ in 0..generator.model.keys.unknown_max {
        generator.record_completion(0, &write, Kind::Info, &Value::Nil);
    }
    assert_ne!(generator.keys[0].name, key);
    assert_eq!(generator.retired, [key]);
}

#[test]
fn a_queue_stays_short_and_in_use() {
    let mut generator = Generator::new(DataModel::Queue, 1);
    let (mut queue, mut enqueued) = (Vec::new(), 0);
    for number in 0..100_000 {
        let invocation = generator.draw(0).unwrap();
        let answer = match invocation.function {
            // Some enqueues have an unknown outcome and never take effect.
            Function::Enqueue if number % 10 == 0 => {
                generator.record_completion(0, &invocation, Kind::Info, &Value::Nil);
                continue;
            }
            Function::Enqueue => {
                enqueued += 1;
                queue.push(invocation.value.clone());
                Value::Nil
            }
            _ => queue.pop().unwrap_or_default(),
        };
        generator.record_completion(0, &invocation, Kind::Ok, &answer);
        assert!(queue.len() <= 50, "after {number} operations");
    }
    assert!(enqueued > 30_000, "{enqueued}");
}

#[test]
fn what_is_left_in_a_queue_is_taken_out_one_by_one() {
    let mut generator = Generator::new(DataModel::Queue, 1);
    for end in [Kind::Ok, Kind::Info, Kind::Fail] {
        let enqueue = Invocation::new(Function::Enqueue, None, Value::Int(1));
        generator.record_completion(0, &enqueue, end, &Value::Nil);
    }
    let last: Vec<Function> = generator
        .final_operations()
        .iter()
        .map(|one| one.function)
        .collect();
    assert_eq!(
        last,
        [Function::Dequeue, Function::Dequeue, Function::Drain]
    );
}

#[test]
fn sealed_keys_are_read_and_never_written_again() {
    let mut generator = Generator::new(DataModel::Set, 1);
    let keys = |generator: &mut Generator| {
        HashSet::<_>::from_iter((0..100).map(|_| generator.draw(0).unwrap().key))
    };
    let before = keys(&mut generator);
    generator.seal();
    assert!(keys(&mut generator).is_disjoint(&before));
    let read = HashSet::from_iter((0..100).map(|_| generator.next_read(0).unwrap().key));
    assert!(read.is_superset(&before) && read.len() == 2 * before.len());
}

#[test]
fn a_lock_that_is_held_is_given_back() {
    let mut generator = Generator::new(DataModel::Lock, 1);
    let acquire = generator.draw(2).unwrap();
    generator.record_completion(2, &acquire, Kind::Ok, &Value::Int(5));
    assert!(generator.hold(2).is_some() && generator.hold(1).is_none());
    assert_eq!(generator.draw(1).unwrap().function, Function::Acquire);
    let release = generator.draw(2).unwrap();
    assert_eq!(
        (release.function, release.key),
        (Function::Release, acquire.key)
    );
}

#[test]
fn a_mutex_that_may_stay_held_is_replaced_and_still_tried() {
    for (function, end) in [
        (Function::Acquire, Kind::Info),
        (Function::Release, Kind::Info),
        (Function::Release, Kind::Fail),
    ] {
        let mut generator = Generator::new(DataModel::Mutex, 1);
        let stuck = Invocation::new(function, Some(Value::text("k1")), Value::Nil);
        generator.record_completion(0, &stuck, end, &Value::Nil);
        let tries = (0..200)
            .filter(|_| generator.draw(0).unwrap().key == stuck.key)
            .count();
        assert!((1..40).contains(&tries), "{tries}");
    }
}
