//! Routes each request of a script to its handler.

use std::{
    future::pending,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, atomic::Ordering},
};

use mvm_fault_core::Fault;
use mvm_lab_core::{postmortem, run_folder::shell_line};
use mvm_text::duration::show;
use mvm_verdict::{Code, Evidence};
use serde_json::{Value, json};

use crate::{
    lifecycle::AfterShutdown,
    machine::ScriptMachine,
    session::ScriptSession,
    wire::{MachineVerb, RequestError, RequestResult, ScriptRequest},
};

impl ScriptSession<'_> {
    pub(crate) async fn dispatch(&self, ask: ScriptRequest) -> RequestResult {
        match ask {
            ScriptRequest::Machine(name, verb) => {
                let machine = self.machine(&name)?;
                let may_block = verb.may_block();
                let done = tokio::select! {
                    biased;
                    done = self.machine_verb(machine, verb) => done,
                    error = self.another_start_failed(machine), if may_block => return Err(error),
                };
                match done {
                    Err(error) if error.is_machine_error() => {
                        Err(machine.inner.lost().await.map_or(error, RequestError::from))
                    }
                    done => done,
                }
                .map_err(|error| error.on(name))
            }
            ScriptRequest::Network(verb) => self.network_verb(verb),
            ScriptRequest::Test(verb) => Ok(self.test_verb(verb)),
            ScriptRequest::Inject(fault) => self.inject(fault).await,
            ScriptRequest::Faults => Ok(self.faults()),
            ScriptRequest::Revert(id) => self.revert(id).await,
            ScriptRequest::Workload(arguments) => match self.workload {
                Some(workload) => {
                    let ended = workload.run_for_script(self.run, arguments).await;
                    ended.map_err(|error| RequestError::of_workload(self.run, error))
                }
                None => Err(RequestError::value(
                    "there is no workload here: only `mvm-ci test` runs one, if the topology has a section [workload]",
                )),
            },
        }
    }

    async fn core(&self, machine: &Arc<ScriptMachine>, process: &str) -> RequestResult {
        let inner = self.ensure_up(machine).await?;
        // The debugger removes the run directory at its next move.
        let lasting =
            (!self.starts_on_demand).then(|| tempfile::TempDir::with_prefix("mvm-ci-core-"));
        let lasting = lasting
            .transpose()
            .map_err(|error| Evidence::trouble(&error))?;
        let parent = lasting.as_ref().map(tempfile::TempDir::path);
        let core = postmortem::take_core(self.run, inner, process, parent).await?;
        let _ = lasting.map(tempfile::TempDir::keep);
        Ok(json!([core.path, core.to_string()]))
    }

    async fn machine_verb(&self, machine: &Arc<ScriptMachine>, verb: MachineVerb) -> RequestResult {
        match verb {
            MachineVerb::Start { allow_reboot } => {
                self.start_dependencies(machine).await?;
                self.start(machine, allow_reboot).await
            }
            MachineVerb::WaitUntilHealthy => {
                let inner = self.ensure_up(machine).await?;
                inner.wait_until_healthy().await.map_err(Evidence::from)?;
                Ok(Value::Null)
            }
            MachineVerb::Connect => self.ensure_up(machine).await.map(|_| Value::Null),
            MachineVerb::Shutdown => self.shutdown(machine, AfterShutdown::StayOff).await,
            MachineVerb::WaitForShutdown { timeout } => {
                let ended = async {
                    // A machine that may reboot is off only when no task restarts it.
                    machine.reboot_followers.closed().await;
                    drop(machine.lock_after_start().await?);
                    machine.inner.wait_for_end().await;
                    machine.inner.take_lost();
                    Ok(Value::Null)
                };
                match mvm_clock::timeout(timeout.get(), ended).await {
                    Ok(ended) => ended,
                    Err(_elapsed) => Err(RequestError::timeout(
                        timeout.get(),
                        format!(
                            "machine {} was not off within {}",
                            machine.inner.name(),
                            show(timeout.get())
                        ),
                    )),
                }
            }
            MachineVerb::Crash => {
                machine.inner.cut_shutdown_short();
                let _turn = machine.turn().await;
                let machine = machine.inner.name().to_owned();
                // As in the NixOS test driver, a machine that is off stays so without an error.
                Ok(self.hit(Fault::Crash { machine }).await.unwrap_or_default())
            }
            MachineVerb::Reboot => self.shutdown(machine, AfterShutdown::Start).await,
            MachineVerb::SwitchVersion { version } => self.switch_version(machine, &version).await,
            MachineVerb::Resume => {
                machine.inner.resume().await?;
                Ok(Value::Null)
            }
            MachineVerb::IsUp => Ok(machine.is_up().await.into()),
            MachineVerb::IsBooted => Ok(machine.is_booted().await.into()),
            MachineVerb::Forget => {
                // The reboot that the script expects may have happened already.
                let is_unused_since_reboot = machine.is_unused_since_reboot.load(Ordering::Relaxed);
                machine
                    .expects_exit
                    .store(!is_unused_since_reboot, Ordering::Relaxed);
                Ok(Value::Null)
            }
            MachineVerb::Pid => Ok(machine.inner.pid().await.ok().into()),
            MachineVerb::Execute {
                command,
                timeout,
                told_as,
                may_end,
            } => {
                self.execute(machine, command, timeout, told_as, may_end)
                    .await
            }
            MachineVerb::Spawn { command } => self.spawn(machine, command).await,
            MachineVerb::Begin { command } => self.begin(machine, command).await,
            MachineVerb::WaitStarted { number, timeout } => {
                self.wait_started(number, timeout).await
            }
            MachineVerb::StartedRuns { number } => self.started_runs(number),
            MachineVerb::StartedOutput { number } => self.started_output(number),
            MachineVerb::KillStarted { number } => self.kill_started(number),
            MachineVerb::WaitUntil {
                command,
                succeeds,
                timeout,
            } => self.wait_until(machine, command, succeeds, timeout).await,
            MachineVerb::Systemctl { arguments, user } => {
                self.systemctl(machine, &arguments, user.as_deref()).await
            }
            MachineVerb::WaitForUnit {
                unit,
                user,
                timeout,
            } => {
                self.wait_for_unit(machine, &unit, user.as_deref(), timeout)
                    .await
            }
            MachineVerb::Unit { unit, user } => self.unit(machine, &unit, user.as_deref()).await,
            MachineVerb::WaitForPort {
                port,
                address,
                open,
                timeout,
            } => {
                self.wait_for_port(machine, &address, port, open, timeout)
                    .await
            }
            MachineVerb::Console { start, begun, wait } => {
                self.console(machine, start, &begun, wait).await
            }
            MachineVerb::MonitorEvent { wait } => Ok(machine.monitor_event(wait.get()).await),
            MachineVerb::CopyFromHost { source, target } => {
                self.copy_from_host(machine, &source, &target).await
            }
            MachineVerb::CopyFromMachine { source, target } => {
                self.copy_from_machine(machine, &source, &target).await
            }
            MachineVerb::Core { process } => self.core(machine, &process).await,
            MachineVerb::HoldAt(request) => self.hold_at(machine, request).await,
            MachineVerb::WaitForHold { number, timeout } => {
                self.wait_for_hold(number, timeout.get()).await
            }
            MachineVerb::ReleaseHold { number } => self.release_hold(number).await,
            MachineVerb::ForwardPort {
                host_port,
                guest_port,
            } => {
                let local = SocketAddr::from((Ipv4Addr::LOCALHOST, host_port));
                let forward = self
                    .ensure_up(machine)
                    .await?
                    .forward(local, guest_port)
                    .await?;
                self.run.background.spawn(async move {
                    let _forward = forward;
                    pending().await
                });
                Ok(Value::Null)
            }
            MachineVerb::Block { blocked } => self.block(machine, blocked).await,
            MachineVerb::ClearClock => {
                machine.inner.clock().clear().await?;
                Ok(Value::Null)
            }
            MachineVerb::ClockOffset => Ok(machine.running().await?.clock().offset().await?.into()),
            MachineVerb::ClearDisk { disk } => {
                machine.inner.disk(&disk)?.clear().await?;
                Ok(Value::Null)
            }
            MachineVerb::Monitor { command } => {
                let answer = self
                    .ensure_qemu_runs(machine)
                    .await?
                    .monitor_command(&command)
                    .await?;
                Ok(json!(answer))
            }
            MachineVerb::SendConsole { text } => {
                let inner = self.ensure_up(machine).await?;
                if inner.console().write(text.as_bytes()).await {
                    Ok(Value::Null)
                } else {
                    let name = inner.name();
                    let message = format!("could not type on the console of {name}: it is off");
                    Err(Evidence::new(Code::TestError, message).into())
                }
            }
            MachineVerb::AttachCommand { kind } => self.attach_command(machine, &kind),
        }
    }

    /// Returns the command line that attaches a terminal to a machine.
    fn attach_command(&self, machine: &ScriptMachine, kind: &str) -> RequestResult {
        let control = self.run.control.as_ref().ok_or_else(|| {
            RequestError::machine("could not attach to the machine: the run has no control socket")
        })?;
        let program = std::env::current_exe().unwrap_or_else(|_| "mvm-ci".into());
        let command = [
            program.to_string_lossy().into_owned(),
            kind.to_owned(),
            "--control".to_owned(),
            control.socket().to_string_lossy().into_owned(),
            machine.inner.name().to_owned(),
        ];
        Ok(json!({ "command": command, "shown": shell_line(&command) }))
    }

    /// Unplugs or reconnects eth1, which the guest notices. Cuts in the network are unaffected.
    async fn block(&self, machine: &Arc<ScriptMachine>, blocked: bool) -> RequestResult {
        let inner = self.ensure_qemu_runs(machine).await?;
        if !blocked {
            inner.plug_cable_in().await?;
            return Ok(Value::Null);
        }
        let machine = inner.name().to_owned();
        Ok(self.hit(Fault::Unplug { machine }).await?)
    }
}
