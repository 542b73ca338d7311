//! The digests and the JSON form of commands.

use super::*;

fn submit(job: &str, url: &str, node: u64) -> Change {
    Change::Submit {
        job: JobId(job.into()),
        submitted_on: node,
        spec: Box::new(JobSpec::new("fetch", serde_json::json!({ "url": url }))),
        tick: None,
    }
}

/// A repeat that was sent before the upgrade is still the same request.
#[test]
fn what_was_added_to_a_command_leaves_its_digest() {
    let job = JobId("a".into());
    let cancel: Change = serde_json::from_str(r#"{"change":"cancel","job":"a"}"#).unwrap();
    assert_eq!(
        serde_json::to_string(&cancel).unwrap(),
        r#"{"change":"cancel","job":"a"}"#
    );
    let reason = None;
    assert_eq!(cancel, Change::Cancel { job, reason });
}

#[test]
fn the_digest_covers_what_the_client_said_and_nothing_else() {
    assert_eq!(submit("a", "u", 1).digest(), submit("b", "u", 2).digest());
    assert_ne!(submit("a", "u", 1).digest(), submit("a", "v", 1).digest());
    let claim = |worker: &str, node| Change::Claim {
        node,
        worker: worker.into(),
        slots: 1,
        labels: BTreeSet::new(),
        kinds: BTreeSet::new(),
        start: false,
        lease_ms: None,
        confined_to: Vec::new(),
    };
    assert_eq!(claim("w", 1).digest(), claim("w", 2).digest());
    assert_ne!(claim("w", 1).digest(), claim("v", 1).digest());
}

/// The format between nodes of different builds: a change here needs a new [`WIRE_VERSION`].
#[test]
fn the_wire_format_stays() {
    let check = |change: Change, expected: expect_test::Expect| {
        let command = Command {
            request: RequestId("r".into()),
            at: UnixMillis(7),
            change,
        };
        let text = serde_json::to_string(&Versioned::new(command.clone())).unwrap();
        expected.assert_eq(&text);
        let back: Versioned<Command> = serde_json::from_str(&text).unwrap();
        assert_eq!(back.body, command);
    };
    check(
        submit("a", "u", 1),
        expect_test::expect![[
            r#"{"version":5,"body":{"request":"r","at":7,"change":{"change":"submit","job":"a","submitted_on":1,"spec":{"kind":"fetch","payload":{"url":"u"}}}}}"#
        ]],
    );
    check(
        Change::Log {
            job: JobId("a".into()),
            token: FencingToken(1),
            number: 0,
            stream: Stream::Stderr,
            bytes: vec![0, 255],
        },
        expect_test::expect![[
            r#"{"version":5,"body":{"request":"r","at":7,"change":{"change":"log","job":"a","token":1,"number":0,"stream":"stderr","bytes":"AP8="}}}"#
        ]],
    );
    check(
        Change::Expire {
            job: JobId("a".into()),
            token: FencingToken(1),
            cause: Expiry::Lease { renewals: 3 },
        },
        expect_test::expect![[
            r#"{"version":5,"body":{"request":"r","at":7,"change":{"change":"expire","job":"a","token":1,"cause":{"cause":"lease","renewals":3}}}}"#
        ]],
    );
    check(
        Change::Append {
            job: JobId("a".into()),
            token: FencingToken(1),
            first: 2,
            frames: vec![vec![0, 255], vec![1]],
            consumed: vec![4],
            response: None,
        },
        expect_test::expect![[
            r#"{"version":5,"body":{"request":"r","at":7,"change":{"change":"append","job":"a","token":1,"first":2,"frames":["AP8=","AQ=="],"consumed":[4],"response":null}}}"#
        ]],
    );
    check(
        Change::Send {
            job: JobId("a".into()),
            kind: "approval".into(),
            data: serde_json::json!(true),
        },
        expect_test::expect![[
            r#"{"version":5,"body":{"request":"r","at":7,"change":{"change":"send","job":"a","type":"approval","data":true}}}"#
        ]],
    );
    check(
        Change::All {
            changes: vec![
                Change::Start {
                    job: JobId("a".into()),
                    token: FencingToken(1),
                },
                Change::Settle { steps: 1 },
            ],
        },
        expect_test::expect![[
            r#"{"version":5,"body":{"request":"r","at":7,"change":{"change":"all","changes":[{"change":"start","job":"a","token":1},{"change":"settle","steps":1}]}}}"#
        ]],
    );
}
