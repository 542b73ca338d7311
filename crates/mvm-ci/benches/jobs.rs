//! What a machine adds to a job. Prints one line of JSON per measurement; `cargo xtask bench jobs` repeats it and prints the medians.
//!
//! # Method
//!
//! - One node with default sizes, and a Gitea, on loopback. The image has the host's shell and C compiler. A first round fills the caches.
//! - First output: from before the submission of `echo` until the log has its byte. Process jobs and machine jobs take turns.
//! - Push: from before `git commit` and `git push` until Gitea shows a successful status, for a job that runs `true`.
//! - Compile: the time of an attempt that runs the same `cc1 -O2` on the same generated file, as a process and in a machine.

// The lines are this program's output, and a measurement that cannot be made ends it.
#![allow(clippy::print_stdout, clippy::unwrap_used)]

#[expect(dead_code, reason = "the tests use more of it")]
#[path = "../tests/support/gitea.rs"]
mod gitea;
#[path = "../../../coordinator/mvm-node-core/tests/support/ports.rs"]
mod ports;

use std::{
    fs,
    time::{Duration, Instant},
};

use mvm_client::{Client, Options};
use mvm_queue_core::{AttemptOutcome, JobSpec};
use serde_json::json;
use tokio::process::Command;

use self::gitea::Gitea;

const ROUNDS: usize = 5;
const LOOK: Duration = Duration::from_millis(10);
const HANG: Duration = Duration::from_secs(900);
/// Packs the current folder's compiler and source file under the same paths, so that one command works on both sides.
const MAKE_IMAGE: &str = r#"
cp "$(gcc -print-prog-name=cc1)" .
for n in $(seq 400); do
    echo "long f$n(long *a, int n) { long s = $n; for (int i = 0; i < n; i++) for (int j = i; j < n; j++) s += a[i] > a[j] ? a[j] % $n : s >> 3; return s; }"
done >work.c
tar -chf layer.tar /bin/sh "$PWD/cc1" "$PWD/work.c" $(ldd cc1 /bin/sh | grep -o '/[^ ]* ' | sort -u) 2>/dev/null
printf '{"architecture":"amd64","os":"linux","config":{},"rootfs":{"type":"layers","diff_ids":["sha256:%.64s"]}}' "$(sha256sum layer.tar)" >config.json
echo '[{"Config":"config.json","RepoTags":["bench:1"],"Layers":["layer.tar"]}]' >manifest.json
tar -cf image.tar manifest.json config.json layer.tar
"#;

#[tokio::main]
async fn main() {
    // `/tmp` is memory on many hosts, where syncing costs nothing.
    let temporary = tempfile::tempdir_in("/var/tmp").unwrap();
    let (folder, ports) = (temporary.path().to_str().unwrap(), ports::free_ports(2));
    assert!(
        Command::new("sh")
            .args(["-ec", MAKE_IMAGE])
            .current_dir(folder)
            .status()
            .await
            .unwrap()
            .success()
    );
    let gitea = Gitea::start(temporary.path(), ports[0]);
    let (address, image) = (
        format!("127.0.0.1:{}", ports[1]),
        format!("{folder}/image.tar"),
    );
    let config = format!(
        "listen = '{address}'\npublic_url = 'http://{address}'\ndata_dir = 'node'\nslots = 1\n[machines]\nimage_folders = ['.']\n\
         {}[[repository.job]]\nname = 'test'\nimage = '{image}'\ncommand = '. ./ci.sh'\n",
        gitea.repository()
    );
    fs::write(temporary.path().join("mvm-ci.toml"), config).unwrap();
    let mut serve = Command::new(env!("CARGO_BIN_EXE_mvm-ci"));
    let _node = serve
        .args(["serve", "--log", "warn"])
        .current_dir(folder)
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let server = format!("http://{address}");
    gitea.add_webhook(&server);
    let client = Client::new(Options::new(vec![server.parse().unwrap()])).unwrap();
    let both = async |script: &str| {
        let command = ["/bin/sh", "-ec", script];
        let process = run(
            &client,
            JobSpec::new("process", json!({ "command": command })),
        )
        .await;
        (
            process,
            run(
                &client,
                JobSpec::new(
                    mvm_job_core::KIND,
                    json!({ "command": command, "image": image }),
                ),
            )
            .await,
        )
    };

    both("echo").await;
    for _ in 0..ROUNDS {
        let (process, machine) = both("echo").await;
        print(
            "submit to first output: process",
            "ms",
            process.first_output_ms,
            None,
        );
        print(
            "submit to first output: machine",
            "ms",
            machine.first_output_ms,
            None,
        );
        print(
            "submit to first output: difference",
            "ms",
            machine.first_output_ms - process.first_output_ms,
            Some(1000.0),
        );
    }
    for _ in 0..ROUNDS {
        let began = Instant::now();
        gitea.wait_for_status(&gitea.push("team", "main", "true"), "success");
        print(
            "push to green check",
            "ms",
            began.elapsed().as_secs_f64() * 1e3,
            None,
        );
    }
    let (process, machine) = both(&format!(
        "{folder}/cc1 -quiet -nostdinc -O2 {folder}/work.c -o work.s; echo"
    ))
    .await;
    print("compile: process", "ms", process.attempt_ms, None);
    print("compile: machine", "ms", machine.attempt_ms, None);
    print(
        "compile: factor",
        "x",
        machine.attempt_ms / process.attempt_ms,
        None,
    );
}

struct Times {
    first_output_ms: f64,
    attempt_ms: f64,
}

async fn run(client: &Client, spec: JobSpec) -> Times {
    let began = Instant::now();
    let id = client.submit(&spec).await.unwrap().id;
    let mut first_output = None;
    loop {
        if let Some(attempt) = client.attempts(&id).await.unwrap().first() {
            first_output = first_output.or((attempt.log_bytes > 0).then(|| began.elapsed()));
            if let Some(ended) = attempt.ended_at_ms {
                assert_eq!(
                    attempt.outcome,
                    Some(AttemptOutcome::Succeeded),
                    "{attempt:?}"
                );
                return Times {
                    first_output_ms: first_output.unwrap().as_secs_f64() * 1e3,
                    attempt_ms: (ended.0 - attempt.started_at_ms.unwrap().0) as f64,
                };
            }
        }
        assert!(began.elapsed() < HANG, "the job does not end");
        // A compile is timed by the node, and must not compete with the polls.
        tokio::time::sleep(LOOK.max(began.elapsed() / 50)).await;
    }
}

fn print(name: &str, unit: &str, value: f64, at_most: Option<f64>) {
    println!(
        "{}",
        json!({ "name": name, "unit": unit, "value": value, "at_most": at_most })
    );
}
