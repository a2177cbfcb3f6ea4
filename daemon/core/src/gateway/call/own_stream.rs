//! Event streams that the gateway fills itself, from several requests to servers.

use super::reject;
use crate::gateway::{
    decide,
    reply::{
        body::{ResponseBody, event_stream},
        stream::{FINAL_EVENT_WAIT, KEEP_ALIVE, graceful_end},
    },
    request::{
        context::RequestContext,
        error,
        record::Recorder,
        state::{EventSender, SharedState},
        stopped,
    },
};
use daemon_base::{
    drain::{Drain, Phase},
    net::http_io::Response,
    tasks::spawn_local,
};
use std::sync::Arc;
use tokio::time::sleep;

/// Runs `fill` until the client leaves, loses its access, or the gateway stops.
pub fn open<F: Future<Output = ()> + 'static>(
    shared: &Arc<SharedState>,
    context: &RequestContext,
    mut recorder: Box<Recorder>,
    fill: impl FnOnce(EventSender) -> F,
) -> Response<ResponseBody> {
    let permit = decide::decide_own(shared, context, &mut recorder, None).and_then(|()| {
        stopped::check_stream(shared, &context.caller, recorder.request())?;
        shared
            .stream_permit(context)
            .ok_or_else(|| error::STREAMS_GRANT.reply(None))
    });
    let permit = match permit {
        Ok(permit) => permit,
        Err(reply) => return reject(shared, context, recorder, reply),
    };
    recorder.status(200, 0);
    recorder.lend_permit(&shared.audit);
    let ((out, body), life) = (ResponseBody::events(), context.view.bounds.session_life);
    // Unboxed, the future would take its room in the task twice.
    let filling = Box::pin(fill(out.clone()));
    let shared = shared.clone();
    let caller = context.caller.clone();
    let subscription_id = context.subscription_id.clone();
    spawn_local(async move {
        let (mut views, mut phases) = (shared.views.subscribe(), shared.drain.subscribe());
        let watching = async {
            while decide::check_access(&shared, &caller).is_ok()
                && !stopped::cuts(&shared, &caller, None)
            {
                // Load balancers send the head on only with the first bytes of the body.
                let _ = out.try_send(Ok(": keep-alive\n\n".into()));
                let _ = tokio::time::timeout(KEEP_ALIVE, views.changed()).await;
            }
        };
        tokio::select! {
            biased;
            () = out.closed() => recorder.client_left(),
            () = filling => {}
            () = watching => {}
            () = sleep(life) => {}
            () = Drain::reached(&mut phases, Phase::Stopping) => {
                if let Some(id) = &subscription_id {
                    let closing = out.send(Ok(graceful_end(id).into()));
                    let _ = Box::pin(tokio::time::timeout(FINAL_EVENT_WAIT, closing)).await;
                }
            }
        }
        recorder.complete();
        drop(permit);
    });
    event_stream(body)
}
