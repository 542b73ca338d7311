//! Reads the messages that programs wrote beside `sdk.jsonl`, which alone the agent forwards.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use futures_util::future::join_all;
use mvm_lab_core::{machine::Machine, scenario::Run};
use mvm_property::LineBuffer;

/// For the matching lines of one machine.
const BYTES_MAX: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);
/// This file of the output directory has the assertions of the set-up. Checkpoints keep it.
const OF_SETUP: &str = ".setup";

/// Notes the assertions so far, so that they do not pass for checks of the workload.
#[boxed]
pub(crate) async fn mark_output_files(run: &Run) {
    let script = format!("{} >{OF_SETUP}", search("antithesis_assert"));
    join_all(Vec::from_iter(run.machines().map(|it| it.execute(&script)))).await;
}

/// Adds the messages with this `key` to the run's properties. Returns the running machines that
/// could not be read in full.
#[boxed]
pub(crate) async fn read_output_files(run: &Run, key: &str) -> Vec<String> {
    let reads = Vec::from_iter(run.machines().map(|machine| read(run, machine, key)));
    join_all(reads).await.into_iter().flatten().collect()
}

fn search(key: &str) -> String {
    format!(
        r#"[ "$ANTITHESIS_OUTPUT_DIR" ] && cd "$ANTITHESIS_OUTPUT_DIR" || exit 0
        for file in ./*.json ./*.jsonl; do
            [ "$file" != ./sdk.jsonl ] && [ -f "$file" ] && grep -a '"{key}" *:' "$file"
        done | head -c {BYTES_MAX}"#
    )
}

async fn read(run: &Run, machine: &Machine, key: &str) -> Option<String> {
    if !machine.is_on().await || machine.check_awake().is_err() {
        return None;
    }
    let name = machine.name();
    let Ok(output) = machine.execute_within(&search(key), TIMEOUT).await else {
        return Some(name.to_owned());
    };
    let mut early = Vec::new();
    if !output.stdout.is_empty() {
        let script = format!("cat $ANTITHESIS_OUTPUT_DIR/{OF_SETUP}");
        early = machine.execute(&script).await.map_or(early, |it| it.stdout);
    }
    let mut early = Vec::from_iter(early.split(|byte| *byte == b'\n'));
    let lines = output.stdout.split_inclusive(|byte| *byte == b'\n');
    for line in lines.filter_map(|line| line.strip_suffix(b"\n")) {
        let place = early.iter().position(|other| *other == line);
        let of_setup = place.map(|place| early.remove(place));
        // As a stream, so that long or broken details do not hide a result.
        let mut buffer = LineBuffer::default();
        for message in buffer.push(line).into_iter().chain(buffer.finish()) {
            match of_setup {
                Some(_) => run.properties().receive_from_setup(name, &message),
                None => run.properties().receive(name, &message),
            }
        }
    }
    (!output.success() || output.stdout.len() >= BYTES_MAX).then(|| name.to_owned())
}
