//! A server that is a command. It has the environment, directory, standard error and signals of this process, which ends
//! with its exit status. Neither the command nor what it started in its process group outlives this process.

use super::{
    Setup,
    assemble::{Gateway, Upstream, command_bounds},
    client::StdioClient,
};
use crate::servers::upstream::stdio::AttachedCommand;
use anyhow::Context as _;
use daemon_base::{
    logs::tell_user,
    sys::{
        guarded_child::{EndSignal, EndSignals, GuardedChild, Watchdog, parent_id},
        programs,
    },
    tasks::spawn_local,
};
use futures_util::FutureExt as _;
use std::{ffi::OsString, process::ExitCode, rc::Rc, time::Duration};
use tokio::{process::Command, time::sleep};

/// How long the output of a command that has ended is still read: its children may keep the pipe open.
const LAST_OUTPUT_WAIT: Duration = Duration::from_secs(5);
/// How long a command whose client is gone may take to end by itself, and then after SIGTERM.
const GRACE: Duration = Duration::from_secs(2);
/// How often the parent process is looked for, once the input has ended.
const PARENT_POLL: Duration = Duration::from_millis(200);

/// Leaves the gateway in `gateway`, for the caller to end.
pub async fn serve(
    words: &[OsString],
    setup: Setup,
    gateway: &mut Option<Gateway>,
) -> anyhow::Result<ExitCode> {
    let (program, arguments) = words.split_first().context("the command is empty")?;
    let mut signals = EndSignals::catch()?;
    let parent = parent_id();
    let watchdog = Watchdog::start().inspect_err(|error| {
        tell_user(format_args!(
            "warning: /bin/sh: {error}; the server will not end if wrap is killed"
        ));
    });
    let mut command = Command::new(programs::resolve(program.as_ref(), None));
    // `npx --package FILE tollgate` leaves this behind, and a server's own `npx` would look for its command in FILE.
    command.args(arguments).env_remove("npm_config_package");
    let (mut child, input, output) = GuardedChild::spawn(command, watchdog.ok())
        .with_context(|| format!("cannot start `{}`", program.display()))?;

    let server = Rc::new(AttachedCommand::new(input, &command_bounds()));
    let upstream = Upstream::Command(server.connection());
    let gateway = gateway.insert(Gateway::new(upstream, setup));
    let (mut client, reading_client) = StdioClient::start(gateway)?;
    let reading_server = spawn_local({
        let server = server.clone();
        let out = client.out.clone();
        async move { server.read(output, &out).await }
    });

    let front = client.front.clone();
    let abandoned = async {
        let _ = reading_client.await;
        // This has its own task, because a command that reads nothing never lets it end.
        spawn_local(async move {
            front.end_input().await;
            server.close_input().await;
        });
        // A client that started this process through `npx` or a shell sends its signals to that, and they may never arrive here.
        while parent_id() == parent {
            sleep(PARENT_POLL).await;
        }
        sleep(GRACE).await;
    };
    let mut next_step = abandoned.boxed_local();
    let mut next_signal = EndSignal::TERMINATE;
    let mut is_signalled = false;
    let status = loop {
        let signal = tokio::select! {
            status = child.wait() => break status?,
            signal = signals.next() => signal,
            () = &mut next_step => {
                next_step = sleep(GRACE).boxed_local();
                std::mem::replace(&mut next_signal, EndSignal::KILL)
            }
        };
        child.signal(signal);
        is_signalled = true;
    };
    let last_output = async {
        client
            .wait_for_server(LAST_OUTPUT_WAIT, reading_server)
            .await;
        client.flush().await
    };
    // A client that wants this process to end may never read the rest.
    let unwanted = async {
        if !is_signalled {
            signals.next().await;
        }
        sleep(LAST_OUTPUT_WAIT).await;
    };
    Ok(tokio::select! {
        is_read = last_output => if is_read { status } else { ExitCode::FAILURE },
        () = unwanted => status,
    })
}
