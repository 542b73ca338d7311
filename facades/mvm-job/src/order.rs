//! See [`mvm_job_core::order`].

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

pub use mvm_job_core::order::{
    ARTIFACTS, CACHES, ENDING_FILE, Ending, ORDER_FILE, STARTED_PIPE, WORKSPACE, artifacts_folder,
};
use mvm_job_core::{Size, order as product};
use mvm_queue_core::{FencingToken, JobId, JobSpec};
use serde::{Deserialize, Serialize};

use crate::{MachineJob, Machines};

#[derive(Debug, Deserialize, Serialize)]
pub struct Order {
    pub machines: Machines,
    pub data_dir: PathBuf,
    pub members: Vec<String>,
    pub attempt: Option<Attempt>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct Attempt {
    pub id: JobId,
    pub token: FencingToken,
    pub job: MachineJob,
    pub size: Size,
    pub time_limit: Duration,
    pub losses_max: u32,
}

impl Attempt {
    pub fn new(
        machines: &Machines,
        id: &JobId,
        token: FencingToken,
        spec: &JobSpec,
    ) -> Result<Self, String> {
        let attempt = product::Attempt::new(&machines.to_core(), id, token, spec)?;
        Ok(Self {
            id: attempt.id,
            token,
            job: attempt.job.try_into()?,
            size: attempt.size,
            time_limit: attempt.time_limit,
            losses_max: attempt.losses_max,
        })
    }

    pub fn cache_file(&self, data_dir: &Path, name: &str) -> PathBuf {
        let attempt = product::Attempt {
            id: self.id.clone(),
            token: self.token,
            job: self.job.to_core(),
            size: self.size,
            time_limit: self.time_limit,
            losses_max: self.losses_max,
            is_deployment: false,
            awaits_start: false,
        };
        attempt.cache_file(data_dir, name)
    }
}
