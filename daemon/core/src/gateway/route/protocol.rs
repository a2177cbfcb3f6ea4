//! The era of a request, its session, and whose connection it takes.

use crate::{
    gateway::request::{
        access::Caller,
        context::RequestContext,
        error::{self, LocalReply},
        headers,
        sole_client::SoleClient,
        state::SharedState,
        unconnected,
    },
    servers::sessions::{Access, ConnectionOwner, Session, Ticket},
};
use daemon_base::hash::sha256;
use proto::{
    http1::FieldName,
    mcp::{self, Capabilities, Era, merged},
    scan::{Envelope, Value},
};

/// What a request's headers and `_meta` say about its client.
pub struct ClientProtocol {
    pub era: Era,
    pub session: Option<Session>,
}

/// The session that the request names; `Err`: it is none of this grant at this endpoint.
pub fn session(
    shared: &SharedState,
    context: &RequestContext,
    id: Option<&[u8]>,
) -> Result<Option<Session>, LocalReply> {
    let Some(sealed) = context.headers.get(FieldName::McpSessionId) else {
        return Ok(None);
    };
    let (caller, now) = (&context.caller, context.now);
    // An id is sealed for the id of its grant, which a later grant may have too.
    let is_of_this_grant = |session: &Session| {
        !shared
            .views
            .was_withdrawn(caller.owner(), session.began_ms(now.unix_ms))
    };
    let open = || Session::open(sealed, shared.holder(caller, now)).filter(is_of_this_grant);
    let opened = caller.recent.session(sealed, now.unix_ms, open);
    let mut session = opened.ok_or_else(|| error::SESSION_UNKNOWN.reply(id))?;
    if is_translated_now(shared, caller, &session) {
        session.location = None;
    }
    Ok(Some(session))
}

/// Whether the session's server has come to speak only the Modern era. The session then goes on
/// like one that began at such a server.
#[inline]
pub(super) fn is_translated_now(shared: &SharedState, caller: &Caller, session: &Session) -> bool {
    session.location.is_some()
        && (caller.upstream.as_ref()).is_some_and(|(_, profile)| profile.is_modern())
        && shared.tenancy().changes_era
        && shared.sessions.has_outlived_era(session)
}

/// Determines the era of a message and opens its session.
pub fn protocol(
    shared: &SharedState,
    context: &RequestContext,
    message: &Envelope<'_>,
) -> Result<ClientProtocol, LocalReply> {
    let id = message.request_id();
    let stands_alone = message.meta_version.is_some() || message.method == "initialize";
    if stands_alone && context.batch_index.is_some() {
        return Err(error::BATCH_MESSAGE.reply(id));
    }
    let named = if stands_alone {
        Ok(None)
    } else {
        session(shared, context, id)
    };
    let version = named.iter().flatten().next().map(|session| session.version);
    let era = if shared.tenancy().checks_versions {
        mcp::check_message(message, &headers::for_rules(&context.headers), version)
    } else {
        SoleClient::era(message)
    };
    let era = era.map_err(|violation| LocalReply::violation(&violation, id))?;
    let session = if era == Era::Legacy { named? } else { None };
    Ok(ClientProtocol { era, session })
}

/// Whether an endpoint for several servers sends this to a server for the sake of its lists.
pub(super) fn is_listing(message: &Envelope<'_>) -> bool {
    message.mcp_method().serves_lists()
}

/// The session of a GET or DELETE.
pub fn stream_session(
    shared: &SharedState,
    context: &RequestContext,
) -> Result<Session, LocalReply> {
    headers::check(&context.headers)?;
    let version = headers::for_rules(&context.headers).protocol_version;
    if version.is_some_and(|version| mcp::MODERN.contains(&version)) {
        return Err(error::NO_STREAM.reply(None));
    }
    let session = session(shared, context, None)?.ok_or_else(|| error::NO_SESSION.reply(None))?;
    match version {
        Some(version) if !mcp::LEGACY.contains(&version) && version != session.version => {
            Err(error::VERSION.reply(None))
        }
        _ => Ok(session),
    }
}

/// The id of an answer without the server's name, which an endpoint for several servers has added.
pub(super) fn question_id(context: &RequestContext, id: &[u8]) -> Vec<u8> {
    let named = Value::new(id).as_str().filter(|_| context.caller.is_member);
    let unnamed = named.as_deref().and_then(merged::split_id);
    unnamed.map_or(id, |(_, id)| id.as_bytes()).to_vec()
}

impl ClientProtocol {
    /// Whether a response is for a question of a session that the server has lost since.
    #[cold]
    pub fn answers_lost_session(
        &self,
        context: &RequestContext,
        answer: &Envelope<'_>,
        target: &super::Target,
    ) -> bool {
        let (Some(generation), Some(id)) = (target.generation(self.session.as_ref()), answer.id)
        else {
            return false;
        };
        !generation.has_asked(&question_id(context, id))
    }

    /// That of a GET or DELETE.
    pub fn of_stream(session: Session) -> Self {
        Self {
            era: Era::Legacy,
            session: Some(session),
        }
    }

    pub fn capabilities(&self, message: Option<&Envelope<'_>>) -> Capabilities {
        match (&self.session, message) {
            (Some(session), _) => session.capabilities.clone(),
            (None, Some(message)) if self.era == Era::Modern => Capabilities::of(message),
            (None, _) => Capabilities::default(),
        }
    }

    /// The owner of the session's own connection to the caller's server; `None`: it shares one there, or there is no session.
    #[inline]
    pub(super) fn own_connection(
        &self,
        caller: &Caller,
        access: &Access<'_>,
    ) -> Option<ConnectionOwner<'_>> {
        let owner = self.session_owner(caller, &[])?;
        (!owner.is_shared(access)).then_some(owner)
    }

    #[inline]
    fn session_owner<'a>(
        &'a self,
        caller: &Caller,
        token: &'a [u8],
    ) -> Option<ConnectionOwner<'a>> {
        let session = self.session.as_ref()?;
        if session.location.is_some() {
            return Some(ConnectionOwner::Session(session));
        }
        // A session that began before its server was connected gets its connection later, too.
        (caller.is_member || unconnected::is_personal(caller))
            .then_some(ConnectionOwner::Member(session, token))
    }

    pub fn owner<'a>(
        &'a self,
        context: &'a RequestContext,
        capabilities: &'a Capabilities,
    ) -> ConnectionOwner<'a> {
        let token = context.agent();
        self.session_owner(&context.caller, token)
            .unwrap_or(ConnectionOwner::Grant(token, capabilities))
    }

    /// What an answer must have in common with the request that led to the question.
    pub fn purpose(&self, message: &Envelope<'_>) -> Vec<u8> {
        if let Some(session) = &self.session {
            return session.key.to_le_bytes().into();
        }
        let name = mcp::mirrored_name(message).unwrap_or_default();
        let parts = [
            message.method.as_bytes(),
            name.as_bytes(),
            message.arguments.unwrap_or_default(),
        ];
        parts.map(sha256).concat()
    }

    /// The call that a response or a repeated request is for.
    pub fn ticket(
        &self,
        shared: &SharedState,
        context: &RequestContext,
        message: &Envelope<'_>,
    ) -> Option<Ticket> {
        let sealed = match self.era {
            Era::Legacy => Value::new(message.id.filter(|_| message.method.is_empty())?),
            Era::Modern => message.param("requestState")?,
        };
        Ticket::open(
            &sealed.as_str()?,
            shared.holder(&context.caller, context.now),
            &self.purpose(message),
        )
    }
}
