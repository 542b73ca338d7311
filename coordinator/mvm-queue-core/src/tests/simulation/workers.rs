//! The workers of the nodes: they claim jobs, run them, add to journals, park workflows, and report how jobs ended.

use super::{STEP_MS, WALL, World, lease_of};
use crate::{
    command::{Change, Report},
    effect::Effect,
    id::{FencingToken, JobId, UnixMillis},
    query::{Answer, Query},
    refusal::Refusal,
};

const SLOTS: usize = 2;

pub(super) struct Running {
    job: JobId,
    token: FencingToken,
    started: bool,
    ends_at: u64,
    stop: bool,
    /// Of a workflow: how many frames its journal has, as far as its worker knows.
    frames: Option<u64>,
    pause: bool,
}

impl World {
    pub(super) fn work(&mut self, node: usize) -> Result<(), String> {
        let mut running = std::mem::take(&mut self.nodes[node].running);
        let mut kept = Vec::new();
        for mut task in running.drain(..) {
            if self.attend(node, &mut task)? {
                kept.push(task);
            }
        }
        self.nodes[node].running = kept;
        self.claim(node)
    }

    /// One look of a worker at its job; says whether it goes on with it.
    fn attend(&mut self, node: usize, task: &mut Running) -> Result<bool, String> {
        let (job, token) = (task.job.clone(), task.token);
        if !task.started {
            let command = self.command(node, Change::Start { job, token });
            return Ok(match self.propose(&command)? {
                Some(Ok(_) | Err(Refusal::IllegalTransition { .. })) => {
                    task.started = true;
                    true
                }
                Some(Err(_)) => false,
                None => true,
            });
        }
        if let Some(first) = task.frames
            && !task.stop
        {
            if task.pause || (self.now >= task.ends_at && self.one_in(3)) {
                let park = Change::Park {
                    job,
                    token,
                    until_ms: Some(UnixMillis(WALL + self.now.cast_signed() + 3_000)),
                    seen: self.one_in(2).then_some(0),
                    reason: None,
                };
                let command = self.command(node, park);
                return Ok(self.propose(&command)?.is_none());
            }
            if self.one_in(3) && !self.append(node, task, first)? {
                return Ok(false);
            }
        }
        if self.now >= task.ends_at || task.stop {
            let report = match self.below(8) {
                _ if task.stop => Report::Cancelled,
                0 | 1 => Report::Failed {
                    error: "no".into(),
                    permanent: self.one_in(4),
                },
                2 => Report::TimedOut,
                3 => Report::Lost,
                _ => Report::Succeeded {
                    result: serde_json::Value::Null,
                },
            };
            let command = self.command(node, Change::Finish { job, token, report });
            // Without an answer it tries again, and may then be told that the job has ended.
            return Ok(self.propose(&command)?.is_none());
        }
        if (self.now / STEP_MS).is_multiple_of(3) {
            let command = self.command(node, Change::Renew { job, token });
            match self.propose(&command)? {
                Some(Ok(Effect::Renewed { cancel, pause, .. })) => {
                    task.stop = cancel;
                    task.pause = pause;
                }
                Some(_) => return Ok(false),
                None => {}
            }
        }
        Ok(true)
    }

    /// Adds the token to a journal; says whether the worker goes on.
    fn append(&mut self, node: usize, task: &mut Running, first: u64) -> Result<bool, String> {
        let append = Change::Append {
            job: task.job.clone(),
            token: task.token,
            first,
            frames: vec![task.token.0.to_be_bytes().to_vec()],
            consumed: vec![],
            response: None,
        };
        let command = self.command(node, append);
        match self.propose(&command)? {
            // A gap: there is one whose answer did not come.
            Some(Ok(Effect::Appended { next }) | Err(Refusal::JournalGap { next })) => {
                task.frames = Some(next);
            }
            Some(_) => return Ok(false),
            None => {}
        }
        Ok(true)
    }

    fn claim(&mut self, node: usize) -> Result<(), String> {
        let free = SLOTS - self.nodes[node].running.len().min(SLOTS);
        let command = match self.nodes[node].claim.take() {
            Some(command) => command,
            None if free == 0 => return Ok(()),
            None => {
                let all = ["a", "b"].map(str::to_owned).into();
                self.command(
                    node,
                    Change::Claim {
                        node: node as u64,
                        worker: format!("n{node}"),
                        slots: u32::try_from(free).unwrap(),
                        // In trouble some workers offer less.
                        labels: if node == 0 && self.trouble {
                            ["a".to_owned()].into()
                        } else {
                            all
                        },
                        kinds: [].into(),
                        start: false,
                        lease_ms: lease_of(node).as_millis().try_into().ok(),
                        confined_to: Vec::new(),
                    },
                )
            }
        };
        match self.propose(&command)? {
            Some(Ok(Effect::Claimed { claims })) => {
                for claim in claims {
                    let takes = u64::from(self.below(8_000));
                    let frames = self.frames(&claim.job);
                    self.nodes[node].running.push(Running {
                        job: claim.job,
                        token: claim.token,
                        started: false,
                        ends_at: self.now + takes,
                        stop: false,
                        frames,
                        pause: false,
                    });
                }
            }
            Some(other) => return Err(format!("a claim was answered {other:?}")),
            None => self.nodes[node].claim = Some(command),
        }
        Ok(())
    }

    fn frames(&self, job: &JobId) -> Option<u64> {
        match self.queue.answer(&Query::Execution { job: job.clone() }) {
            Answer::Execution { execution } => execution.map(|execution| execution.frames),
            other => panic!("{other:?}"),
        }
    }
}
