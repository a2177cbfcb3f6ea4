//! Writes a changed row into the document, and checks that nothing else has changed its meaning.

use super::{
    Argument, Kind, PolicyForm, PolicySection, SettingKey, adds_up,
    row::{self, Action, Condition, Effect, Limit, Row, Rule},
    text::{Obstacle, Step, Text},
    value::{self, items},
};
use proto::{
    doc::{Node, Problem, Severity},
    policy::dialect,
};

pub(super) const HIDE: Step<'static> = Step::Field("hide");

/// Most limits, rules and conditions in a row that is changed. Each change reads the whole document again.
const PARTS_MAX: usize = 48;

/// Why a change was not made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub field: Field,
    pub message: String,
}

/// A place in a [`Row`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    Row,
    Limit(usize),
    /// The rule, and the condition in it.
    Condition(usize, usize),
    Setting(SettingKey),
}

impl Refusal {
    pub fn new(field: Field, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { field, message }
    }
}

impl From<Obstacle> for Refusal {
    fn from(obstacle: Obstacle) -> Self {
        let message = match obstacle {
            Obstacle::Shared => {
                "An anchor shares these rules with others: change them in the text."
            }
            Obstacle::Layout => {
                "This cannot be changed safely here, because of an anchor or the text's layout: change it in the text."
            }
        };
        Self::new(Field::Row, message)
    }
}

impl PolicyForm {
    /// The document in which a tool has this row. Another action replaces what made the former one.
    pub fn with_row(&self, tool: &str, row: &Row, arguments: &[Argument]) -> Result<Self, Refusal> {
        self.check_name(tool)?;
        let mut rules = row.clone();
        let risk = rules.settings.remove(&SettingKey::Risk);
        let mut now = self.row(tool);
        let had_risk = now.settings.remove(&SettingKey::Risk).is_some();
        if rules == now && (had_risk || risk.is_some()) {
            return self.with_risk(tool, risk.as_ref());
        }
        let without_risk = self.with_risk(tool, None)?;
        without_risk
            .with_rules(tool, &rules, arguments)?
            .with_risk(tool, risk.as_ref())
    }

    /// The document in which a tool has the same row by an entry of its own. Its action then
    /// outlasts a change of the default, and a draft.
    pub fn with_own_entry(&self, tool: &str) -> Result<Self, Refusal> {
        if self.has_own_entry(tool) {
            return Ok(self.clone());
        }
        self.check_name(tool)?;
        let row = self.row(tool);
        if row.action == Action::Hide {
            return self.with_hidden(tool);
        }
        let mut rules = self.inherited_rules(tool);
        if row.action == Action::Deny && self.entry(tool).is_none() {
            let always = value::map([("conditions", value::list([]))]);
            rules = value::map([(Effect::Deny.key(), value::list([always]))]);
        }
        let form = self.with_risk(tool, None)?;
        let mut text = form.editable()?;
        text.extend(
            self.section.entries_path(),
            value::map([(tool, rules)]),
            &[],
        )?;
        form.checked(&text, tool)?
            .with_risk(tool, row.settings.get(&SettingKey::Risk))
    }

    /// The rules that a tool's row shows of its pattern, for the tool's own entry.
    fn inherited_rules(&self, tool: &str) -> Node {
        let rules = self
            .entry(tool)
            .map_or(&[][..], |(_, rules)| rules.entries());
        let rules = rules
            .iter()
            .filter(|rule| !adds_up(&rule.key) && rule.key != "instead_of");
        value::map(rules.map(|rule| (&*rule.key, rule.value.clone())))
    }

    fn check_name(&self, tool: &str) -> Result<(), Refusal> {
        self.editable()?;
        if tool.contains('*') && !self.standing(tool).named {
            let why = "In a policy, * stands for any characters, so a rule for this name would cover other tools: write it in the text.";
            return Err(Refusal::new(Field::Row, why));
        }
        Ok(())
    }

    /// Like [`Self::with_row`], where neither the row nor the document has a `risk` for the tool.
    fn with_rules(&self, tool: &str, row: &Row, arguments: &[Argument]) -> Result<Self, Refusal> {
        let now = self.row(tool);
        let mut text = self.editable()?;
        if row.action == Action::Hide && self.section != PolicySection::Tools {
            return Err(Refusal::new(
                Field::Row,
                "Only a tool can be hidden: deny this instead.",
            ));
        }
        let entry = self.entry(tool);
        let conditions = row.rules.iter().map(|rule| 1 + rule.conditions.len());
        if row.limits.len() + conditions.sum::<usize>() > PARTS_MAX {
            let why = format!(
                "A row has at most {PARTS_MAX} limits, rules and conditions: change this tool in the text."
            );
            return Err(Refusal::new(Field::Row, why));
        }
        if row.rules.iter().any(|rule| would_lose_keys(rule, entry)) {
            let why = "This rule has approvers, or keys that only the text shows, and another effect would lose them: change it in the text.";
            return Err(Refusal::new(Field::Row, why));
        }
        let mut wanted = row.clone();
        let switches = row.action != now.action;
        let is_elaborate = |rule: &Rule| {
            rule.effect == Effect::Approve && !is_plain_rule(rule, entry.map(|(_, entry)| entry))
        };
        if switches && row.action == Action::Limit && row.rules.iter().any(is_elaborate) {
            let why = "Limit would remove this tool's approval. To have both, keep Approve and add a limit under its rules.";
            return Err(Refusal::new(Field::Row, why));
        }
        // An entry with only a mask would allow a tool that the default denies.
        let must_stay_denied =
            entry.is_none() && row.action == Action::Deny && !row.settings.is_empty();
        if switches || must_stay_denied {
            switch(&mut wanted, entry.map(|(_, entry)| entry));
        }
        let writer = Writer {
            section: self.section,
            tool,
            arguments,
            now: &now,
            wanted: &wanted,
        };
        writer.check()?;

        let mut comments = Vec::new();
        if switches && now.action == Action::Hide {
            comments = self.unhide(&mut text, tool)?;
        }
        let hides = switches && wanted.action == Action::Hide;
        let own = entry.is_some_and(|(name, _)| name == tool);
        let differs = !wanted.has_parts_of(&now);
        let is_implied = entry.is_some() || self.allows_others();
        let needs_entry = wanted.settings != now.settings
            || !hides && (differs || (switches && !is_implied) || !comments.is_empty());
        if needs_entry && !own {
            // The row has shown the pattern's rules, and goes on showing those that stay.
            text.extend(
                self.section.entries_path(),
                value::map([(tool, self.inherited_rules(tool))]),
                &comments,
            )?;
        }
        if needs_entry || own {
            self.write_settings(&mut text, tool, &now, &wanted)?;
            writer.write(&mut text)?;
        }
        let path = self.section.path(tool, &[]);
        if self.section == PolicySection::AllTools {
            remove_if_empty(&mut text, &path)?;
        }
        if hides {
            if text.get(&path).is_some_and(|e| e.entries().is_empty()) {
                comments = text.take(&path)?;
            }
            text.extend(&[HIDE], value::list([value::text(tool)]), &comments)?;
        }

        let mut changed = self.checked(&text, tool)?;
        if !hides {
            changed = changed.with_exceptions_since(self, tool)?;
        }
        match changed.row(tool).action {
            action if !switches || action == wanted.action => Ok(changed),
            Action::Hide => {
                let why = "A pattern hides this tool: change the pattern first.";
                Err(Refusal::new(Field::Row, why))
            }
            _ => Err(Obstacle::Layout.into()),
        }
    }

    /// Whether the row's new action takes away more than the parts that an action adds by itself.
    pub(super) fn switch_drops_work(&self, tool: &str, row: &Row) -> bool {
        let (entry, mut switched) = (self.entry(tool).map(|(_, entry)| entry), row.clone());
        switch(&mut switched, entry);
        let mut limits = row
            .limits
            .iter()
            .filter(|limit| !switched.limits.contains(limit));
        let mut rules = row
            .rules
            .iter()
            .filter(|rule| !switched.rules.contains(rule));
        limits.any(|limit| !is_plain_limit(limit, entry))
            || rules.any(|rule| !is_plain_rule(rule, entry))
    }

    /// The document that no longer names a tool.
    pub fn without(&self, tool: &str) -> Result<Self, Refusal> {
        let mut text = self.editable()?;
        self.unhide(&mut text, tool)?;
        text.take(&self.section.path(tool, &[]))?;
        self.checked(&text, tool)
    }

    /// Loads a changed text. An error in it is told beside `field`.
    pub(super) fn reread(&self, text: &Text, field: Field) -> Result<Self, Refusal> {
        let form = Self::read_by(self.load, &text.text)
            .map_err(|problems| innermost_error(field, &problems))?;
        Ok(form.in_section(self.section))
    }

    pub(super) fn editable(&self) -> Result<Text, Refusal> {
        let why = "Rows change only the native format: convert the policy, or change its text.";
        let text = self.is_native().then(|| Text::clone(&self.document));
        text.ok_or_else(|| Refusal::new(Field::Row, why))
    }

    /// Removes a name from `hide`, and returns its comments.
    pub(super) fn unhide(&self, text: &mut Text, tool: &str) -> Result<Vec<String>, Obstacle> {
        let mut comments = Vec::new();
        let hidden = self.hide().iter().enumerate().rev();
        for (at, _) in hidden.filter(|(_, hidden)| hidden.name == tool) {
            comments.extend(text.take(&[HIDE, Step::Item(at)])?);
            remove_if_empty(text, &[HIDE])?;
        }
        Ok(comments)
    }

    /// Loads the changed text, which must say the same as this one about everything but the tool.
    pub(super) fn checked(&self, text: &Text, tool: &str) -> Result<Self, Refusal> {
        let changed = self.reread(text, Field::Row)?;
        match self.meaning_of_rest(tool) == changed.meaning_of_rest(tool) {
            true => Ok(changed),
            false => Err(Obstacle::Shared.into()),
        }
    }
}

/// A rule with another effect is written anew from its fields.
fn would_lose_keys(rule: &Rule, entry: Option<(&str, &Node)>) -> bool {
    let moved = rule.source.filter(|(list, _)| *list != rule.effect);
    let node = moved.and_then(|(list, at)| items(entry?.1.field(list.key())).get(at));
    let has_field = |key: &str| {
        ["conditions", "reason", "on_deny", "message", "after"].contains(&&*key.to_lowercase())
    };
    node.is_some_and(|node| node.entries().iter().any(|entry| !has_field(&entry.key)))
}

fn has_only(entry: Option<&Node>, list: &str, index: Option<usize>, keys: &[&str]) -> bool {
    let node = index.and_then(|at| items(entry?.field(list)).get(at));
    node.map_or(&[][..], Node::entries)
        .iter()
        .all(|entry| keys.contains(&&*entry.key))
}

fn is_plain_limit(limit: &Limit, entry: Option<&Node>) -> bool {
    let is_as_offered = Limit {
        index: limit.index,
        ..Limit::new(30, "rolling minute")
    } == *limit;
    is_as_offered
        && has_only(
            entry,
            "limits",
            limit.index,
            &["counter", "window", "max", "scope"],
        )
}

fn is_plain_rule(rule: &Rule, entry: Option<&Node>) -> bool {
    if rule.approvers().is_some() {
        return false;
    }
    let index = rule.source.map(|(_, index)| index);
    rule.conditions.is_empty()
        && rule.message.is_empty()
        && rule.after.is_empty()
        && has_only(entry, rule.effect.key(), index, &["conditions"])
}

/// Gives a row what its new action needs, and takes away what contradicts it. Only Allow
/// contradicts a limit.
fn switch(row: &mut Row, entry: Option<&Node>) {
    let action = row.action;
    if action == Action::Allow {
        row.limits.clear();
    }
    row.rules.retain(|rule| {
        let is_plain = is_plain_rule(rule, entry);
        match (rule.effect, action) {
            (Effect::Approve, Action::Allow | Action::Limit) => false,
            (Effect::Approve, Action::Deny | Action::Hide) => !is_plain,
            (_, Action::Hide) if rule.always_denies() => !is_plain,
            _ => action == Action::Deny || !rule.always_denies(),
        }
    });
    match action {
        Action::Limit if row.limits.is_empty() => row.limits.push(Limit::new(30, "rolling minute")),
        Action::Approve if row.rules.iter().all(|rule| rule.effect != Effect::Approve) => {
            row.rules.push(Rule::new(Effect::Approve, Vec::new()));
        }
        Action::Deny if !row.rules.iter().any(Rule::always_denies) => {
            row.rules.push(Rule::new(Effect::Deny, Vec::new()));
        }
        _ => {}
    }
}

/// Writes the difference between two rows into the tool's own entry.
struct Writer<'a> {
    section: PolicySection,
    tool: &'a str,
    arguments: &'a [Argument],
    now: &'a Row,
    wanted: &'a Row,
}

impl<'a> Writer<'a> {
    /// Loads each changed part as a policy of its own, so that an error is told beside its field.
    fn check(&self) -> Result<(), Refusal> {
        let alone = |field: Field, list: &str, part: Result<Node, String>| {
            let part = part.map_err(|why| Refusal::new(field, why))?;
            let policy = value::map([
                ("version", value::text("1")),
                ("default", value::text("deny")),
                ("all_tools", value::map([(list, value::list([part]))])),
            ]);
            let loaded = dialect::load_node(&policy);
            loaded.map(drop).map_err(|all| innermost_error(field, &all))
        };
        for (at, limit) in self.wanted.limits.iter().enumerate() {
            if !self.now.limits.contains(limit) {
                alone(Field::Limit(at), "limits", limit_node(limit, "calls"))?;
            }
        }
        for (rule_at, rule) in self.wanted.rules.iter().enumerate() {
            let mut conditions = rule.conditions.iter().enumerate();
            if !self.now.rules.contains(rule) {
                conditions.try_for_each(|(at, condition)| {
                    let condition = self.condition_node(condition);
                    let rule = condition.map(|c| value::map([("conditions", value::list([c]))]));
                    alone(Field::Condition(rule_at, at), "require", rule)
                })?;
            }
        }
        Ok(())
    }

    /// Additions come before removals: a list that is never empty keeps its style, and indexes stay valid.
    fn write(&self, text: &mut Text) -> Result<(), Refusal> {
        let (now, wanted) = (self.now, self.wanted);
        for limit in &wanted.limits {
            let old = now.limits.iter().find(|old| old.index == limit.index);
            self.write_limit(text, old, limit)?;
        }
        let stays = |rule: &Rule| rule.source.filter(|(list, _)| *list == rule.effect);
        for rule in &wanted.rules {
            match now.rules.iter().find(|old| old.source == stays(rule)) {
                Some(old) => self.change_rule(text, old, rule)?,
                None => self.add_rule(text, rule)?,
            }
        }
        let limits = now.limits.iter().filter_map(|old| old.index);
        let limits = limits.filter(|at| wanted.limits.iter().all(|new| new.index != Some(*at)));
        let rules = now.rules.iter().filter_map(|old| old.source);
        let rules = rules.filter(|old| wanted.rules.iter().all(|new| stays(new) != Some(*old)));
        let gone =
            (limits.map(|at| ("limits", at))).chain(rules.map(|(list, at)| (list.key(), at)));
        for (list, at) in gone.rev() {
            match items(text.get(&self.path(list, &[]))).len() {
                1 => text.remove(&self.path(list, &[]))?,
                _ => text.remove(&self.path(list, &[Step::Item(at)]))?,
            }
        }
        Ok(())
    }

    fn path(&self, list: &'a str, rest: &[Step<'a>]) -> Vec<Step<'a>> {
        self.section
            .path(self.tool, &[&[Step::Field(list)], rest].concat())
    }

    fn write_limit(
        &self,
        text: &mut Text,
        old: Option<&Limit>,
        new: &Limit,
    ) -> Result<(), Refusal> {
        let list = self.path("limits", &[]);
        let name = free_counter_name(items(text.get(&list)), counter_word(new));
        let Some((old, at)) = old.zip(new.index) else {
            return Ok(text.add(&list, None, limit_node(new, &name).map_err(of_row)?)?);
        };
        let path = |key| self.path("limits", &[Step::Item(at), Step::Field(key)]);
        if old.max != new.max {
            text.set(&path("max"), row::number(&new.max).map_err(of_row)?)?;
        }
        let [(was, was_rolling), (window, rolling)] = [old, new].map(Limit::written_window);
        if was != window {
            text.set(&path("window"), value::text(window))?;
        }
        if (was, was_rolling) != (window, rolling) {
            // The text may say what was the default, which the new window may not have.
            let is_rolling = proto::doc::Value::Bool(new.window != window);
            text.set(&path("rolling"), value::node(is_rolling))?;
            if rolling.is_none() {
                text.remove(&path("rolling"))?;
            }
        }
        match new.wait.as_str() {
            wait if wait == old.wait => {}
            "" => text.remove(&path("wait"))?,
            wait => text.set(&path("wait"), value::text(wait))?,
        }
        match new.amount.as_str() {
            amount if amount == old.amount => {}
            "" => text.remove(&path("increment_from"))?,
            amount => text.set(&path("increment_from"), value::text(amount))?,
        }
        // Pages show the counter's name, so the names `calls` and `budget` change with what is counted.
        let named = text
            .get(&path("counter"))
            .and_then(Node::as_str)
            .unwrap_or_default();
        let word = named.trim_end_matches(|c: char| c == '_' || c.is_ascii_digit());
        if word == counter_word(old) && word != counter_word(new) {
            text.set(&path("counter"), value::text(&name))?;
        }
        if old.scope != new.scope {
            text.set(&path("scope"), value::text(&new.scope))?;
        }
        Ok(())
    }

    fn add_rule(&self, text: &mut Text, rule: &Rule) -> Result<(), Refusal> {
        let conditions = rule.conditions.iter().map(|c| self.condition_node(c));
        let conditions = conditions.collect::<Result<Vec<_>, _>>().map_err(of_row)?;
        let mut entries = vec![("conditions", value::list(conditions))];
        entries.extend(rule.marks().map(|marks| ("after", marks)));
        entries.extend(rule.approvers().map(|names| ("by", names)));
        if !rule.message.is_empty() {
            entries.push((rule.effect.message_keys()[0], value::text(&rule.message)));
        }
        let path = self.path(rule.effect.key(), &[]);
        Ok(text.add(&path, None, value::map(entries))?)
    }

    fn change_rule(&self, text: &mut Text, old: &Rule, new: &Rule) -> Result<(), Refusal> {
        let Some((effect, at)) = old.source else {
            return Ok(());
        };
        let path = |key: &'a str, rest: &[Step<'a>]| {
            let steps = [&[Step::Item(at), Step::Field(key)], rest].concat();
            self.path(effect.key(), &steps)
        };
        for condition in &new.conditions {
            let was = old.conditions.iter().find(|c| c.index == condition.index);
            if was == Some(condition) {
                continue;
            }
            let node = self.condition_node(condition).map_err(of_row)?;
            let Some(at) = was.and_then(|was| was.index) else {
                text.add(&path("conditions", &[]), None, node)?;
                continue;
            };
            for key in ["path", "op", "value"] {
                if let Some(value) = node.child(key) {
                    let path = path("conditions", &[Step::Item(at), Step::Field(key)]);
                    text.set(&path, value.clone())?;
                }
            }
        }
        for at in old.conditions.iter().rev().filter_map(|old| old.index) {
            if new.conditions.iter().all(|new| new.index != Some(at)) {
                text.remove(&path("conditions", &[Step::Item(at)]))?;
            }
        }
        match new.marks() {
            _ if old.after == new.after => {}
            Some(marks) => text.patch(&path("after", &[]), &marks)?,
            None => {
                // Only with `after` may a denial leave its conditions out.
                if new.conditions.is_empty() {
                    text.set(&path("conditions", &[]), value::list([]))?;
                }
                text.remove(&path("after", &[]))?;
            }
        }
        match new.approvers() {
            _ if old.by == new.by => {}
            Some(names) => text.patch(&path("by", &[]), &names)?,
            None => text.remove(&path("by", &[]))?,
        }
        if old.message != new.message {
            let keys = effect.message_keys();
            let mut paths = keys.iter().rev().map(|key| path(key, &[]));
            let found = paths.find(|path| text.get(path).is_some());
            let path = found.unwrap_or_else(|| path(keys[0], &[]));
            match new.message.is_empty() {
                true => text.remove(&path)?,
                false => text.set(&path, value::text(&new.message))?,
            }
        }
        Ok(())
    }

    fn condition_node(&self, condition: &Condition) -> Result<Node, String> {
        let is_text = match Kind::at(self.arguments, &condition.path) {
            Kind::List => Kind::at(self.arguments, &format!("{}[*]", condition.path)).is_text(),
            kind => kind.is_text(),
        };
        Ok(value::map([
            ("path", value::text(&condition.path)),
            ("op", value::text(&condition.op)),
            ("value", condition.operand(is_text)?),
        ]))
    }
}

fn counter_word(limit: &Limit) -> &'static str {
    if limit.amount.is_empty() {
        "calls"
    } else {
        "budget"
    }
}

/// The word, with a number if one of the limits has it for its counter already.
fn free_counter_name(limits: &[Node], word: &str) -> String {
    let taken: Vec<_> = limits
        .iter()
        .filter_map(|limit| limit.field("counter")?.as_str())
        .collect();
    let numbered = (2..taken.len() + 2).map(|n| format!("{word}_{n}"));
    let mut names = [word.to_owned()].into_iter().chain(numbered);
    names
        .find(|name| !taken.contains(&name.as_str()))
        .unwrap_or_default()
}

fn limit_node(limit: &Limit, counter: &str) -> Result<Node, String> {
    let (window, rolling) = limit.written_window();
    let mut entries = vec![
        ("counter", value::text(counter)),
        ("window", value::text(window)),
        ("max", row::number(&limit.max)?),
    ];
    entries.extend(rolling.map(|rolls| ("rolling", value::node(proto::doc::Value::Bool(rolls)))));
    if !limit.wait.is_empty() {
        entries.push(("wait", value::text(&limit.wait)));
    }
    if !limit.amount.is_empty() {
        entries.push(("increment_from", value::text(&limit.amount)));
    }
    if limit.scope != "grant" {
        entries.push(("scope", value::text(&limit.scope)));
    }
    Ok(value::map(entries))
}

fn remove_if_empty(text: &mut Text, path: &[Step<'_>]) -> Result<(), Obstacle> {
    match text
        .get(path)
        .is_none_or(|node| value::members(node).is_empty())
    {
        true => text.remove(path),
        false => Ok(()),
    }
}

fn of_row(message: String) -> Refusal {
    Refusal::new(Field::Row, message)
}

fn innermost_error(field: Field, problems: &[Problem]) -> Refusal {
    let errors = problems.iter().filter(|p| p.severity == Severity::Error);
    // A wrong item is left out, so its list may be reported as empty too. The innermost error names the cause.
    let error = errors.min_by_key(|p| std::cmp::Reverse(p.pointer.matches('/').count()));
    Refusal::new(field, error.map_or("", |problem| &problem.message))
}
