//! A scenario: a topology and the steps that run on it.

use std::{borrow::Cow, pin::Pin, sync::Arc};

use mvm_lab_core::scenario as internal;

use crate::{
    control::Control,
    lab::Lab,
    network::Network,
    node::{Node, NodeError},
    run_folder::RunFolder,
    topology::Topology,
};

pub use crate::failure::{Failure, Outcome};

/// A future that a scenario's function returns.
pub type ScenarioFuture<'a> = Pin<Box<dyn Future<Output = Outcome> + Send + 'a>>;

/// Something to try on machines.
pub struct Scenario {
    /// The name on the command line.
    pub name: Cow<'static, str>,
    /// One line for a listing.
    pub about: Cow<'static, str>,
    /// The machines it needs.
    pub topology: Topology,
    /// What must have happened before. The runner does it once, keeps a checkpoint, and starts each scenario with
    /// the same preparation and topology from there; without one a scenario finds all machines off.
    pub prepare: Option<Preparation>,
    /// What to do with them.
    pub run: Steps,
}

/// What a scenario does with its machines.
pub type Steps = Box<dyn for<'a> Fn(&'a Run) -> ScenarioFuture<'a> + Send + Sync>;

/// What several scenarios begin with: booting machines and forming a cluster, say.
pub struct Preparation {
    /// The checkpoint's name: what the machines are when it is done, such as "formed".
    pub name: &'static str,
    /// How they become that.
    pub run: for<'a> fn(&'a Run) -> ScenarioFuture<'a>,
}

/// A scenario under way.
pub struct Run {
    /// The machines and the network.
    pub lab: Lab,
    /// The folder for its files.
    pub folder: RunFolder,
    /// The socket through which other processes attach, if it could be opened.
    pub control: Option<Control>,
    inner: internal::Run,
}

impl Run {
    /// Starts every machine, in parallel, and waits until all are up.
    pub async fn start_all(&self) -> Result<(), NodeError> {
        self.inner.start_all().await
    }

    /// Returns a machine by name.
    ///
    /// # Panics
    ///
    /// If the topology has no such machine.
    pub fn node(&self, name: &str) -> &Arc<Node> {
        self.lab.node(name)
    }

    /// Returns all machines except NAT routers, sorted by name.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.lab.nodes()
    }

    /// Returns the network.
    pub fn network(&self) -> &Network {
        self.inner.network()
    }

    /// Has machines lose their power at one instant; see [`Lab::power_loss`].
    ///
    /// # Errors
    ///
    /// If no machine is named, or the host cannot store what survives.
    ///
    /// # Panics
    ///
    /// If the topology has no such machine.
    pub async fn power_loss(&self, machines: &[&str]) -> Result<(), NodeError> {
        self.inner.power_loss(machines).await
    }

    /// Returns the moment from which the run's events are timed.
    pub fn began(&self) -> std::time::Instant {
        self.inner.began()
    }

    /// Has something go on beside the scenario, for as long as the run at most. Nobody waits for it.
    ///
    /// # Panics
    ///
    /// Outside of a tokio runtime.
    pub fn beside(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.inner.spawn_background(work)
    }

    /// Does one step: reports its beginning, its end and its duration.
    pub async fn step<T>(&self, name: &str, work: impl Future<Output = Outcome<T>>) -> Outcome<T> {
        Ok(self.inner.step(name, async { Ok(work.await?) }).await?)
    }

    /// Puts a line, such as a measurement, into the reports.
    pub fn note(&self, text: impl Into<String>) {
        self.inner.note(text)
    }
}

impl From<&internal::Run> for Run {
    fn from(run: &internal::Run) -> Run {
        Run {
            lab: Lab::wrap(Arc::clone(&run.lab)),
            folder: run.folder.clone(),
            control: run.control.clone().map(Control),
            inner: run.clone(),
        }
    }
}

impl AsRef<internal::Run> for Run {
    fn as_ref(&self) -> &internal::Run {
        &self.inner
    }
}

impl From<&Preparation> for internal::Preparation {
    fn from(&Preparation { name, run: steps }: &Preparation) -> Self {
        Self {
            name,
            run: Box::new(move |run| Box::pin(async move { Ok(steps(&run.into()).await?) })),
        }
    }
}

/// Fails for a scenario with a preparation, because the released one cannot hold a closure.
impl TryFrom<internal::Scenario> for Scenario {
    type Error = &'static str;

    fn try_from(scenario: internal::Scenario) -> Result<Scenario, Self::Error> {
        if scenario.prepare.is_some() {
            return Err("the scenario's preparation is not a plain function");
        }
        Ok(Scenario {
            name: scenario.name,
            about: scenario.about,
            topology: scenario.topology.into(),
            prepare: None,
            run: Box::new(move |run| {
                let steps = (scenario.run)(&run.inner);
                Box::pin(async { steps.await.map_err(|error| (&run.inner, error).into()) })
            }),
        })
    }
}
