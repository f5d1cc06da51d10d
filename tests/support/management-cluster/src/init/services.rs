//! A machine's service manager: starts services on request, restarts them and stops them
//! gracefully.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use base_process::{Child, Output, Signal, Spawn};
use tokio::sync::{Notify, watch};

use crate::specification::{MachineSpecification, ServiceSpecification};

/// The restart delay, like that of kubelet's systemd unit.
const RESTART_AFTER: Duration = Duration::from_secs(1);
/// Long enough for `pilothouse up` to stop a control plane. A slower service is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) struct Services {
    logs: PathBuf,
    all: BTreeMap<String, Service>,
}

struct Service {
    specification: ServiceSpecification,
    running: RefCell<Option<Running>>,
}

struct Running {
    stop: Rc<Notify>,
    pid: Rc<RefCell<Option<u32>>>,
    exited: watch::Receiver<bool>,
}

impl Services {
    pub(super) fn new(specification: &MachineSpecification) -> Self {
        let all = specification.services.iter().map(|service| {
            (service.name.clone(), Service { specification: service.clone(), running: RefCell::default() })
        });
        Self { logs: specification.logs.clone(), all: all.collect() }
    }

    /// Starts a service and keeps it running. Does nothing if it is already started.
    pub(crate) fn start(&self, name: &str) -> Result<(), String> {
        let service = self.find(name)?;
        if service.running.borrow().is_some() {
            return Ok(());
        }
        let (stop, pid) = (Rc::new(Notify::new()), Rc::new(RefCell::new(None)));
        let (exit_sender, exited) = watch::channel(false);
        let supervise = supervise(
            spawn(&service.specification, self.logs.join(format!("{name}.log"))),
            Rc::clone(&stop),
            Rc::clone(&pid),
        );
        tokio::task::spawn_local(async move {
            supervise.await;
            exit_sender.send_replace(true);
        });
        *service.running.borrow_mut() = Some(Running { stop, pid, exited });
        Ok(())
    }

    /// Stops a service and waits for it to exit.
    pub(crate) async fn stop(&self, name: &str) -> Result<(), String> {
        let service = self.find(name)?;
        let running = service.running.borrow_mut().take();
        let Some(mut running) = running else { return Ok(()) };
        running.stop.notify_one();
        let _its_task_is_gone = running.exited.wait_for(|exited| *exited).await;
        Ok(())
    }

    /// One line per service, with its name and its pid in the machine's PID namespace.
    pub(crate) fn status(&self) -> String {
        self.all.iter().fold(String::new(), |text, (name, service)| {
            let pid = service.running.borrow().as_ref().and_then(|running| *running.pid.borrow());
            format!("{text}{name} {}\n", pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string()))
        })
    }

    fn find(&self, name: &str) -> Result<&Service, String> {
        self.all.get(name).ok_or_else(|| format!("there is no service {name:?}"))
    }
}

fn spawn(service: &ServiceSpecification, log: PathBuf) -> Spawn {
    let mut spawn = Spawn::new(&service.program).arguments(&service.arguments).output(Output::Append(log));
    for (name, value) in &service.environment {
        spawn = spawn.environment(name, value);
    }
    spawn
}

async fn supervise(spawn: Spawn, stop: Rc<Notify>, pid: Rc<RefCell<Option<u32>>>) {
    loop {
        if let Ok(mut child) = spawn.start() {
            pid.replace(Some(child.pid()));
            tokio::select! {
                _ = child.wait() => {}
                () = stop.notified() => return terminate(child).await,
            }
            pid.replace(None);
        }
        tokio::select! {
            () = tokio::time::sleep(RESTART_AFTER) => {}
            () = stop.notified() => return,
        }
    }
}

async fn terminate(mut child: Child) {
    let _already_ended = child.signal(Signal::SIGTERM);
    if tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
        let _already_ended = child.signal(Signal::SIGKILL);
        let _ending = child.wait().await;
    }
}
