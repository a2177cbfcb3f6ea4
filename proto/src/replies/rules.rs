//! What a policy and a server's configuration ask of the messages in one reply, and what became of them.

use super::{scans::ReplyScans, suggestions};
use crate::{
    mask::{DeclaredHandles, FindCounts, Mask, MaskSide},
    mcp::{
        DefinitionKind, Method, PassedMethods,
        overrides::ToolOverrides,
        skills::{self, DynamicSkills, SKILLS_EXTENSION},
    },
    policy::{
        PageOwner, Policy, Rating,
        ir::{ResultMax, Target, TargetKind},
    },
    scan::{Envelope, Value, splice::spelled_like},
};

use std::sync::Arc;

/// The pins of a server under `pin: enforce`.
pub trait AcceptedDefinitions: std::fmt::Debug {
    /// `definition` is JSON as the server wrote it. Instructions have an empty name.
    fn accepts(&self, kind: DefinitionKind, name: &str, definition: &[u8]) -> bool;
}

/// The tools that a server has listed, as far as they name the pages of MCP Apps.
pub trait NamedPages: std::fmt::Debug {
    /// The greatest [`Policy::page_owner`] among them.
    fn owner(&self, uri: &str, policy: &Policy) -> PageOwner;
}

/// Rates the most harmless call of a listed tool, by its name. `None`: that is not known.
pub type MildestRatings = Box<dyn Fn(&str) -> Option<Rating>>;

/// What a request's response will be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponseKind {
    /// The result of this tool, resource or prompt, or the events of this name.
    Of(TargetKind, Box<str>),
    /// A list, or the server's description of itself.
    Definitions,
    /// The state or the result of a task that a call of this tool has begun.
    OfTask(Box<str>),
    /// It belongs to no known call, such as a response on a resumed stream.
    Unknown,
    /// Values for a template of resources. It has the request's `params`, unless they are too long.
    Suggestions(Option<Box<[u8]>>),
    /// The entries of skills.
    Skills,
    /// This file of a skill, for a client that has declared the extension and so checks digests.
    SkillFile(Box<str>),
    /// The list of the events that a server offers.
    EventTypes,
    /// The terms on which a server has accepted a webhook.
    Webhook,
}

impl ResponseKind {
    /// Whether events are polled or pushed.
    #[inline]
    pub fn delivers_events(&self) -> bool {
        matches!(self, Self::Of(TargetKind::Event, _))
    }

    /// Whether the reply needs [`ReplyRules::events`], under any policy.
    #[inline]
    pub fn is_of_events(&self) -> bool {
        self.delivers_events() || matches!(self, Self::EventTypes | Self::Webhook)
    }

    pub fn of_request(request: &Envelope<'_>, target: Option<Target<'_>>) -> Self {
        if request.method == "completion/complete"
            && let Some(params) = request.params
            && spelled_like(Value::new(params), "ref")
                .any(|reference| spelled_like(reference, "uri").next().is_some())
        {
            let fits = params.len() <= suggestions::BYTES_MAX;
            return Self::Suggestions(fits.then(|| params.into()));
        }
        if let Some(target) = target
            && target.kind == TargetKind::Resource
            && skills::is_file(target.name)
            && request.declares_extension(SKILLS_EXTENSION)
        {
            return Self::SkillFile(target.name.into());
        }
        Self::of(request.method, target)
    }

    #[rustfmt::skip]
    pub fn of(method: &str, target: Option<Target<'_>>) -> Self {
        use Method::*;
        if let Some(target) = target
            && (target.kind != TargetKind::Event || method != EventsSubscribe.name())
        {
            return Self::Of(target.kind, target.name.into());
        }
        match Method::of(method) {
            Initialize | Discover | ToolsList | PromptsList | ResourcesList | TemplatesList
            | DirectoryRead => Self::Definitions,
            SkillsList | SkillsGet => Self::Skills,
            EventsList => Self::EventTypes,
            EventsSubscribe => Self::Webhook,
            ToolsCall | Complete | SetLevel | Ping | PromptsGet | ResourcesRead | Subscribe
            | Unsubscribe | Listen | TasksCancel | TasksGet | TasksList | TasksResult | TasksUpdate
            | Cancelled | Initialized | Progress | RootsChanged | TaskStatus
            | EventsPoll | EventsStream | EventsUnsubscribe | Unknown(_) => Self::Unknown,
        }
    }
}

/// What the replies of the Events extension depend on beside the policy.
#[derive(Clone, Debug, Default)]
pub struct EventRules {
    /// The server's prefix, at an endpoint for several servers.
    pub prefix: Box<str>,
    /// The server may post to some origin.
    pub has_webhooks: bool,
    /// When the request was sent, in milliseconds since 1970.
    pub sent_ms: u64,
}

#[derive(Clone, Debug)]
pub struct ReplyRules {
    pub response: ResponseKind,
    /// The masks of the call if it is known, and those of the whole policy.
    pub(super) own_masks: Option<Vec<Arc<Mask>>>,
    pub(super) all_masks: Arc<[Arc<Mask>]>,
    pub(super) result_max: Option<ResultMax>,
    pub scans: Option<ReplyScans>,
    /// The policy has rules for resources or prompts.
    pub(super) has_sections: bool,
    pub(super) edits_definitions: bool,
    /// What the gateway gave the server.
    pub credentials: Arc<[Box<str>]>,
    /// The tools that it has listed, whose handles no mask takes for secrets.
    pub tools: Option<Arc<dyn DeclaredHandles + Send + Sync>>,
    /// Set if the policy has sections, and the server has listed its tools.
    pub pages: Option<Arc<dyn NamedPages + Send + Sync>>,
    pub dynamic_skills: Option<Arc<DynamicSkills>>,
    pub events: Option<Box<EventRules>>,
    pub overrides: Option<Arc<ToolOverrides>>,
    pub pins: Option<Arc<dyn AcceptedDefinitions + Send + Sync>>,
    /// Set if the response has the server's capabilities.
    pub passed_methods: Option<PassedMethods>,
    /// The daemon needs [`Findings::definitions`].
    pub notes_definitions: bool,
    /// Reads the result of a list for [`Policy::hides_by_risk`].
    pub rate_tools: Option<fn(Value<'_>) -> MildestRatings>,
}

impl ReplyRules {
    pub fn new(response: ResponseKind, policy: Option<&Policy>) -> Self {
        let target = match &response {
            ResponseKind::Of(kind, name) => Some(Target { kind: *kind, name }),
            ResponseKind::SkillFile(name) => Some(Target {
                kind: TargetKind::Resource,
                name,
            }),
            ResponseKind::OfTask(name) => Some(Target {
                kind: TargetKind::Tool,
                name,
            }),
            ResponseKind::Definitions
            | ResponseKind::Unknown
            | ResponseKind::Suggestions(_)
            | ResponseKind::EventTypes
            | ResponseKind::Webhook
            | ResponseKind::Skills => None,
        };
        Self {
            own_masks: policy
                .zip(target)
                .map(|(policy, target)| policy.masks(target, MaskSide::Result)),
            all_masks: policy
                .map(|policy| policy.uses.result_masks.clone())
                .unwrap_or_default(),
            result_max: policy.and_then(|policy| policy.result_max(target).cloned()),
            scans: policy.and_then(|policy| ReplyScans::new(policy, &response, target)),
            has_sections: policy
                .is_some_and(|policy| policy.uses.has_sections && !policy.is_shadow()),
            edits_definitions: policy.is_some_and(Policy::edits_definitions),
            credentials: Arc::default(),
            tools: None,
            pages: None,
            dynamic_skills: None,
            events: None,
            overrides: None,
            pins: None,
            passed_methods: None,
            notes_definitions: false,
            rate_tools: None,
            response,
        }
    }

    /// Adds the masks, the scans and the `result_max` of a tool that the call reaches through its own.
    pub fn add_inner_tool(&mut self, policy: &Policy, name: &str) {
        let target = Target {
            kind: TargetKind::Tool,
            name,
        };
        if let Some(masks) = &mut self.own_masks {
            let mut more = policy.masks(target, MaskSide::Result);
            more.retain(|mask| !masks.iter().any(|other| Arc::ptr_eq(mask, other)));
            masks.append(&mut more);
        }
        if let Some(scans) = &mut self.scans {
            let more = policy.scans(target, None, MaskSide::Result);
            scans.own.extend(more);
        }
        let sizes = self
            .result_max
            .iter()
            .chain(policy.result_max(Some(target)));
        self.result_max = sizes.min_by_key(|max| max.bytes).cloned();
    }

    /// Whether messages are masked, scanned or cut. Then none passes before it is whole.
    #[inline]
    pub fn screens(&self) -> bool {
        !self.all_masks.is_empty()
            || self.result_max.is_some()
            || self.scans.as_ref().is_some_and(ReplyScans::cover_response)
    }

    /// Whether no shared cache may keep the response, because other callers may be denied what it
    /// has.
    #[inline]
    pub(super) fn makes_private(&self) -> bool {
        self.has_sections
            && matches!(
                self.response,
                ResponseKind::Of(TargetKind::Resource, _) | ResponseKind::SkillFile(_)
            )
    }

    /// Whether a list may have entries that the client must not see as they are.
    #[inline]
    pub(super) fn guards_lists(&self) -> bool {
        self.has_sections || self.pins.is_some() || self.overrides.is_some()
    }
}

/// What the rules have found in a piece of a reply, and done to it.
#[derive(Debug, Default)]
pub struct Findings {
    pub found: FindCounts,
    /// The first mask that has changed or withheld something, or would have outside shadow mode.
    pub mask: Option<String>,
    /// A response was replaced by an error.
    pub is_withheld: bool,
    /// The server has accepted a webhook for longer than the gateway allows.
    pub has_overlong_webhook: bool,
    /// The server has said that its tools or prompts have changed.
    pub has_list_changed: bool,
    /// It has said the same of its list of resources.
    pub have_resources_changed: bool,
    /// The ids of the tasks whose end it has announced.
    pub ended_tasks: Vec<String>,
    /// The `result_max` that a result has exceeded, and how many of its bytes are missing.
    pub cut: Option<(String, usize)>,
    /// Results that have definitions, as the server wrote them.
    pub definitions: Vec<(DefinitionKind, Vec<u8>)>,
}
