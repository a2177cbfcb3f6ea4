//! The roles of a reply's parts, and what was read of them.

use super::{
    super::{ID_BYTES_MAX, Kind, reason::Reason, text},
    ReplySummary,
};

/// Longest id of a task, bytes. A server may keep the task's state in it.
pub(super) const TASK_ID_BYTES_MAX: usize = 64 << 10;

/// Most links that are read from one result.
pub const LINKS_MAX: usize = 64;

/// What a result leaves open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sequel {
    /// The server wants the request again, with answers (2026-07-28).
    Question,
    /// The work goes on as the task with this id.
    Task(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueRole {
    Message,
    Version,
    Id,
    Result,
    IsError,
    ResultType,
    /// `result.task`, where 2025-11-25 has what 2026-07-28 has in `result`.
    Task,
    TaskId,
    /// `result.content` of a tool.
    Blocks,
    /// `result.messages` of a prompt, and one of them.
    PromptMessages,
    PromptMessage,
    /// A block of content, which may link to a resource.
    Block,
    BlockType,
    BlockUri,
    Error,
    Code,
    /// The result of a tool: it may contain any key.
    Data,
    /// Unknown to this version of the protocol: `__proto__` is refused in it.
    Unknown,
}

impl ValueRole {
    /// The role of an array's elements.
    pub(super) fn element_of(array: Option<Self>) -> Self {
        match array {
            // The elements of a result that is not an object are checked like unknown values.
            Some(Self::Unknown | Self::Version | Self::Result) => Self::Unknown,
            Some(Self::Blocks) => Self::Block,
            Some(Self::PromptMessages) => Self::PromptMessage,
            _ => Self::Data,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct MessageSoFar {
    version: bool,
    id: Option<Vec<u8>>,
    result: bool,
    error: bool,
    code: Option<i64>,
    is_tool_error: bool,
    pub(super) sequel: Option<Sequel>,
    /// What the present block of content has said so far.
    is_link: bool,
    uri: Option<String>,
    pub(super) links: Vec<String>,
}

impl MessageSoFar {
    /// The role of the value after this key.
    pub(super) fn key(&mut self, object: ValueRole, key: &[u8]) -> Result<ValueRole, Reason> {
        Ok(match (object, key) {
            (ValueRole::Message, b"jsonrpc") => ValueRole::Version,
            (ValueRole::Message, b"id") => ValueRole::Id,
            (ValueRole::Message, b"result") => {
                self.result = true;
                ValueRole::Result
            }
            (ValueRole::Message, b"error") => {
                self.error = true;
                ValueRole::Error
            }
            (ValueRole::Message, b"method" | b"params") => return Err(Reason::Shape),
            (ValueRole::Result, b"isError") => ValueRole::IsError,
            (ValueRole::Result, b"resultType") => ValueRole::ResultType,
            (ValueRole::Result, b"task") => ValueRole::Task,
            (ValueRole::Result | ValueRole::Task, b"taskId") => ValueRole::TaskId,
            (ValueRole::Result, b"content") => ValueRole::Blocks,
            (ValueRole::Result, b"messages") => ValueRole::PromptMessages,
            (ValueRole::PromptMessage, b"content") => ValueRole::Block,
            (ValueRole::Block, b"type") => ValueRole::BlockType,
            (ValueRole::Block, b"uri") => ValueRole::BlockUri,
            (ValueRole::Error, b"code") => ValueRole::Code,
            (ValueRole::Message | ValueRole::Unknown | ValueRole::Version, _) => ValueRole::Unknown,
            _ => ValueRole::Data,
        })
    }

    /// Reads a string, number or word as written, without quotes.
    pub(super) fn scalar(
        &mut self,
        what: ValueRole,
        string: bool,
        held: Vec<u8>,
    ) -> Result<(), Reason> {
        match what {
            ValueRole::Version => self.version = string && held == b"2.0",
            ValueRole::Id => {
                let quotes = if string { 2 } else { 0 };
                if held.len() + quotes > ID_BYTES_MAX {
                    return Err(Reason::IdTooLong);
                }
                self.id = Some(if string {
                    [b"\"", &held[..], b"\""].concat()
                } else {
                    held
                });
            }
            ValueRole::Code => {
                let code = std::str::from_utf8(&held).unwrap_or_default();
                self.code = code.parse().ok().filter(|_| !string);
            }
            ValueRole::IsError => self.is_tool_error = !string && held == b"true",
            ValueRole::ResultType if held == b"input_required" => {
                self.sequel = Some(Sequel::Question)
            }
            ValueRole::TaskId if string && held.len() <= TASK_ID_BYTES_MAX => {
                let id = str::from_utf8(&held).ok().and_then(text::unescape);
                self.sequel = self.sequel.take().or(id.map(|id| Sequel::Task(id.into())));
            }
            ValueRole::BlockType => self.is_link = held == b"resource_link",
            ValueRole::BlockUri if string && held.len() <= TASK_ID_BYTES_MAX => {
                self.uri = str::from_utf8(&held)
                    .ok()
                    .and_then(text::unescape)
                    .map(Into::into);
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn block_ended(&mut self) {
        let is_link = std::mem::take(&mut self.is_link) && self.links.len() < LINKS_MAX;
        self.links.extend(self.uri.take().filter(|_| is_link));
    }

    pub(super) fn summary(self) -> Result<ReplySummary, Reason> {
        if !self.version {
            return Err(Reason::Version);
        }
        let kind = match (self.result, self.error) {
            (true, false) if self.id.as_deref().is_none_or(|id| id == b"null") => {
                return Err(Reason::IdType);
            }
            (true, false) => Kind::Result,
            (false, true) => Kind::Error(self.code.ok_or(Reason::ErrorType)?),
            _ => return Err(Reason::Shape),
        };
        Ok(ReplySummary {
            kind,
            id: self.id,
            is_tool_error: self.is_tool_error,
        })
    }
}
