//! Answers between nodes carry payloads, results and messages as plain JSON, and do not parse them.

use std::fmt::Debug;

use mvm_queue_core::{
    Change, Command, FLOW_KIND, FencingToken, Filter, JobId, JobSpec, Missed, Order, Query, Report,
    RequestId, UnixMillis, sql,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::json;

use super::{ForwardedOutcome, MemoryStore};
use crate::consensus::Reading;

/// Checks the round trip, also with sorted keys, where a tag may follow the fields.
#[track_caller]
fn check<T: Debug + DeserializeOwned + Serialize>(sent: &T) {
    for wire in [
        serde_json::to_string(sent).unwrap(),
        json!(sent).to_string(),
    ] {
        let received: T = serde_json::from_str(&wire).unwrap();
        assert_eq!(format!("{received:?}"), format!("{sent:?}"));
    }
}

#[test]
fn raw_json_is_plain_on_the_wire() {
    // Also outside of payloads, where it must not be taken for a key.
    let tricky = r#"\"payload":[1],"data":"é\"#;
    for value in [
        json!(null),
        json!("null"),
        json!(-1.5e300),
        json!(tricky),
        json!({ "payload": { "result": "[1]", "data": [tricky, "\n\0"] } }),
    ] {
        let store = MemoryStore::new();
        let (job, token) = (JobId("job".into()), FencingToken(1));
        let spec = Box::new(JobSpec::new(FLOW_KIND, value.clone()));
        let changes = vec![
            Change::Submit {
                job: job.clone(),
                submitted_on: 1,
                spec: spec.clone(),
                tick: None,
            },
            Change::SetSchedule {
                name: "payload".into(),
                cron: "0 5 * * *".into(),
                missed: Missed::default(),
                spec,
                next_ms: UnixMillis(1),
            },
            Change::Claim {
                node: 1,
                worker: tricky.into(),
                slots: 1,
                labels: [].into(),
                kinds: [].into(),
                start: true,
                lease_ms: None,
                confined_to: Vec::new(),
            },
            Change::Send {
                job: job.clone(),
                kind: "data".into(),
                data: value.clone(),
            },
        ];
        let finish = Change::Finish {
            job: job.clone(),
            token,
            report: Report::Succeeded { result: value },
        };
        for change in [Change::All { changes }, finish] {
            let proposal = store.apply(&Command {
                request: RequestId(change.digest()),
                at: UnixMillis(0),
                change,
            });
            assert!(!format!("{proposal:?}").contains("Err("), "{proposal:?}");
            let forwarded = ForwardedOutcome {
                proposal,
                applied_index: 7,
            };
            check(&forwarded);
            for query in [
                Query::Job { job: job.clone() },
                Query::List {
                    after: None,
                    limit: 1,
                    order: Order::OldestFirst,
                    filter: Filter::default(),
                },
                Query::Inbox {
                    job: job.clone(),
                    beyond: 0,
                    limit: 1,
                },
                Query::Attempts { job: job.clone() },
                Query::Schedules,
                Query::Keeper,
            ] {
                check(&Reading::Done {
                    answer: store.answer(&query),
                    log_index: 7,
                });
            }
        }
    }
}

#[test]
fn a_forwarded_claim_keeps_its_text() {
    // A parser would refuse the number.
    let wire = concat!(
        r#"{"proposal":"committed","effect":{"effect":"all","outcomes":[{"Ok":{"#,
        r#""effect":"claimed","claims":[{"job":"j","token":1,"submitted_on":1,"#,
        r#""spec":{"kind":"k","payload":{"z":1e999,"a":[]}}}]}}]},"applied_index":7}"#,
    );
    let received: ForwardedOutcome = serde_json::from_str(wire).unwrap();
    assert_eq!(serde_json::to_string(&received).unwrap(), wire);
}

#[test]
fn a_row_with_invalid_json_is_reported() {
    for damaged in [r#"{"payload":"#, r#"{"payload":[1"#, r#"{"é"#, r#""\"#] {
        let row = format!(r#"{{"spec":{damaged}"#);
        let error = sql::answer(&Query::Schedules, [row]).unwrap_err();
        assert!(error.to_string().ends_with(damaged), "{error}");
    }
}
