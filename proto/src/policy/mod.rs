//! Policies: three dialects with one meaning (docs/src/policies.md).
//!
//! ```text
//! text ──doc::parse──► Node ──dialect::{native,intercept,catalogue}──► ir::Policy ──compile──► Policy ──evaluate──► Verdict
//! ```
//!
//! A file imports only files below it in this list (a test checks it):
//!
//! - `report`: what `tollgate check` prints
//! - `remedy`: which line would allow a denied call?
//! - `pages`: does the page of an MCP App follow an allowed tool?
//! - `conformance`: would a server read these arguments as an outside decider does?
//! - `requirements`: on what does the verdict about a tool depend?
//! - `outlook`: does a tool pass, ask or is it denied?
//! - `budget`, `prices`: what does a call cost, and to which limits of its grant is that charged?
//! - `server_limits`: what all callers of a server may ask of it together
//! - `restricted`: a grant's policy beside those of restrictions
//! - `inner_rules`: what a policy says about a call that reaches a tool through another
//! - `together`: the verdict of several policies
//! - `evaluate`, `missing`, `posture`, `guards`, `scans`, `sections`, `decision`, `hold`: a call is admitted
//!   with its charges, held for a person, or denied with a reason
//! - `compile`, `arguments`, `condition`, `value`, `call`, `schema`, `keys`, `uses`: what evaluation works on
//! - `dialect`: how the three dialects are read
//! - `validate`, `strictness`, `text`: what is wrong with a policy, which rule covers another, and how its rules read in English
//! - `entries`: which of the entries that match a name apply
//! - `baseline`, `ir`: the one meaning of all dialects, and what a configuration adds to it
//! - `dispatch`: where a call names the tool that it is really for
//! - `like`, `uri`, `path`, `pattern`, `guarded_places`, `guarded_files`, `directory`, `number`, `risk`: its smallest parts
//! - `canonical`: when are two calls' arguments equal?
//! - `excepted_call`: the one call that an exception lets pass

// A new operator, check or dialect compiles only when every place handles it.
#![warn(clippy::wildcard_enum_match_arm)]

mod arguments;
mod baseline;
mod budget;
mod call;
pub(crate) mod canonical;
pub mod compile;
mod condition;
mod conformance;
mod decision;
pub mod dialect;
mod directory;
mod dispatch;
mod entries;
mod evaluate;
mod excepted_call;
mod guarded_files;
mod guarded_places;
mod guards;
mod hold;
mod inner_rules;
pub mod ir;
mod keys;
mod like;
mod missing;
pub mod number;
pub mod outlook;
mod pages;
pub mod path;
mod pattern;
mod posture;
mod prices;
mod remedy;
pub mod report;
mod requirements;
mod restricted;
mod risk;
mod scans;
mod schema;
mod sections;
mod server_limits;
mod strictness;
pub(crate) mod text;
mod together;
mod uri;
mod uses;
mod validate;
mod value;

pub use crate::names::{Glob, Names};
pub use baseline::{Baseline, Exception, MaskException};
pub use budget::{BUDGET_RULE, Budget, BudgetTerms};
pub use call::{InnerFacts, ToolCall, Usage};
pub use compile::{Policy, RestrictedBy, SetConflict, compile};
pub use conformance::contradiction;
pub use decision::{Charges, Code, Denial, Hold, RPC_DENIED, Verdict};
pub use dialect::{Loaded, load};
pub use dispatch::{Dispatch, InnerTool, KnownTools, NamedTool, names_under};
pub use evaluate::METHODS_ALWAYS;
pub use guards::PreparedArguments;
pub use hold::Question;
pub use ir::Scan;
pub use ir::{Dialect, Target, TargetKind};
pub use keys::Keys;
pub use pages::{PageOwner, may_be_same_page};
pub use posture::{BASELINE_RULE, GUARDED_FILE_REASON, GUARDED_PLACE_REASON, POSTURE_RULE};
pub use prices::{Price, Prices, UnknownCost};
pub use requirements::Requirements;
pub use risk::{Choice, Posture, Rating, Risk, ToolRisk};
pub use schema::ArgumentTypes;
pub use server_limits::{SERVER_RULE, ServerLimit};
pub use uses::Uses;
