//! The released interface of `mvm-ci`. The implementation is in `mvm-ci-core`.

pub mod cli;

/// Entry points of the commands.
pub mod commands {
    use std::process::ExitCode;

    pub use mvm_ci_core::commands::main;

    use crate::cli::Cli;

    /// Runs a command. If it fails, prints the error with its causes.
    pub fn run(cli: Cli) -> ExitCode {
        mvm_ci_core::commands::run(cli.into())
    }
}

/// One HTTP request and its response, over an open connection.
pub mod exchange {
    pub use mvm_selftest::exchange::{Call, Content, exchange};
}

/// Exit codes of the commands that have no verdict.
pub mod exit_codes {
    pub use mvm_ci_core::exit_codes::{
        CHECK_EXIT_CODES, DETACHED, FAILED, FLOW_EXIT_CODES, INTERRUPTED, NODE_EXIT_CODES, REFUSED,
        SHRINK_EXIT_CODES, UNKNOWN, UNREACHABLE, USAGE, WORKER_EXIT_CODES, of_error, of_state,
    };
}

/// The regression scenarios of mvm-ci.
pub mod scenarios {
    use std::path::Path;

    use mvm_lab::{
        scenario::{Preparation, Scenario},
        topology::Topology,
    };

    /// Installs `program` on the machines that ask for `mvm-ci`.
    pub fn bring_program(topology: &mut Topology, program: &Path) {
        let mut internal = topology.clone().into();
        mvm_selftest::bring_program(&mut internal, program);
        topology.image = Topology::from(internal).image;
    }

    /// Returns the scenario that `mvm-ci demo` shows.
    pub fn demo(program: &Path) -> Scenario {
        released(mvm_selftest::demo(program))
    }

    /// Returns every scenario. `program` is the mvm-ci that runs in the machines.
    pub fn all(program: &Path) -> Vec<Scenario> {
        mvm_selftest::all(program)
            .into_iter()
            .map(released)
            .collect()
    }

    /// A released preparation is a plain function, so each one has to be named here.
    fn released(mut scenario: mvm_lab_core::scenario::Scenario) -> Scenario {
        let formed = scenario
            .prepare
            .take_if(|it| it.name == mvm_selftest::formed().name);
        Scenario {
            prepare: formed.map(|it| Preparation {
                name: it.name,
                run: |run| {
                    Box::pin(async { Ok((mvm_selftest::formed().run)(run.as_ref()).await?) })
                },
            }),
            ..scenario.try_into().expect("it has no other preparation")
        }
    }
}
