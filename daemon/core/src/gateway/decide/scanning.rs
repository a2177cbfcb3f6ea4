//! Has outside scanners read a call's arguments or one message of its server, and carries out what
//! they find (docs/src/scanners.md).
//!
//! The scanners are asked one after the other, each about the texts as the previous one has left
//! them. Marks are stored before the report is returned, so no later call can overtake them.

use super::marking;
use crate::{
    gateway::request::{
        access::Caller,
        scan_report::{RefusalCause, ScanRefusal, ScanReport},
        state::Worker,
    },
    rules::{
        outages::Outsider,
        scanners::{self, NoVerdict, QuestionHash, Verdict},
    },
};
use bytes::Bytes;
use daemon_base::{
    clock,
    view::{Scanner, View},
};
use proto::{
    audit::{ScanNote, ScanVerdict},
    mask::{
        MaskSide, PLACEHOLDER_NOTE, TextSource, Unscannable, edit_texts, texts_in, with_note,
        with_placeholder,
    },
    policy::{Code, Policy, Scan},
};
use proto_ledger::id::RequestId;
use std::{collections::HashMap, sync::Arc};

/// The call whose texts are scanned.
pub struct Scanning<'a> {
    pub worker: &'a Worker,
    pub view: &'a View,
    pub caller: &'a Caller,
    pub policy: &'a Policy,
    /// The name of the tool, the resource or the prompt, for those who look at a mark.
    pub target: &'a str,
    pub request: RequestId,
    /// The message is progress or a log line. A call may have many, so they do not each wait for a
    /// scanner that has just failed.
    pub is_incidental: bool,
}

/// Why a scanner has given no verdict, as the end of a sentence.
struct Unscanned {
    why: String,
    cause: RefusalCause,
}

impl Scanning<'_> {
    pub async fn read(&self, json: &[u8], source: TextSource, scans: &[Arc<Scan>]) -> ScanReport {
        let side = source.side();
        let mut report = ScanReport::default();
        // The texts as the server or the agent wrote them, and as the scanners have left them, with
        // the rule of the last that has changed them.
        let mut original = None;
        let mut rewritten = None;
        for (index, scan) in scans.iter().enumerate() {
            let is_same = |other: &&Arc<Scan>| other.scanner == scan.scanner;
            if scans[..index].iter().any(|other| is_same(&other)) {
                continue;
            }
            let asked = self.ask(
                &scan.scanner,
                json,
                source,
                &mut original,
                rewritten.as_ref().map(|(texts, _)| texts),
            );
            let Some(verdict) = asked.await.transpose() else {
                break;
            };
            self.note(&scan.scanner, side, &verdict, &mut report);
            let mut acts = false;
            for rule in scans.iter().filter(is_same) {
                acts |= self.apply(rule, &verdict, &mut report);
            }
            if report.refusal.is_some() {
                report.marks.clear();
                return report;
            }
            if acts && let Ok(Verdict::Rewrite(texts)) = verdict {
                rewritten = Some((texts, scan));
            }
        }
        if let Some((original, (rewritten, scan))) = original.zip(rewritten) {
            match self.with_rewrites(json, source, original.into_iter().zip(rewritten)) {
                Ok(edited) => report.rewritten = edited,
                Err(why) => {
                    report.marks.clear();
                    report.refusal = Some(ScanRefusal {
                        code: Code::Undecided,
                        rule: scan.rule.clone(),
                        why: format!("the rewrite of the scanner {} {why}", scan.scanner),
                        cause: RefusalCause::Text,
                    });
                }
            }
        }
        self.store_marks(&mut report).await;
        report
    }

    /// `None`: there is no text to ask about.
    async fn ask(
        &self,
        name: &str,
        json: &[u8],
        source: TextSource,
        original: &mut Option<Vec<String>>,
        rewritten: Option<&Vec<String>>,
    ) -> Result<Option<Verdict>, Unscanned> {
        let lasting = |why| Unscanned {
            why,
            cause: RefusalCause::Text,
        };
        let scanner = self.view.scanners.get(name);
        let bytes_max = scanner.map_or(usize::MAX, |scanner| scanner.text_bytes_max);
        let is_full = || Unscanned {
            why: "this node is busy with other long scans".to_owned(),
            cause: RefusalCause::Outage,
        };
        let room = &self.worker.shared.scan_room;
        let _room = match scanner {
            Some(scanner) => Some(room.take(scanner, json.len()).await.ok_or_else(is_full)?),
            None => None,
        };
        let unreadable =
            |why| lasting(format!("the scanner {name} cannot read it whole, as {why}"));
        let texts = texts_in(json, source, bytes_max).map_err(unreadable)?;
        if texts.is_empty() {
            return Ok(None);
        }
        let scanner = scanner.ok_or_else(|| Unscanned {
            why: format!("the configuration lacks the scanner {name}"),
            cause: RefusalCause::Outage,
        })?;
        let texts = rewritten.unwrap_or(original.insert(texts));
        // An earlier scanner may have made the texts longer.
        if scanners::bytes_of(texts) > bytes_max {
            return Err(unreadable(Unscannable::TooLong(bytes_max)));
        }
        let outages = &self.worker.shared.outages;
        let outsider = Outsider::Scanner(name.into());
        if self.is_incidental && outages.has_failed_within(&outsider, scanner.timeout) {
            return Err(lasting(format!("the scanner {name} is failing")));
        }
        let verdict = self.verdict(name, scanner, source, texts).await;
        verdict.map(Some).map_err(|why| Unscanned {
            why: format!("the scanner {name} {}", why.for_agent()),
            cause: if why.may_concern_text() {
                RefusalCause::Unknown
            } else {
                RefusalCause::Outage
            },
        })
    }

    async fn verdict(
        &self,
        name: &str,
        scanner: &Scanner,
        source: TextSource,
        texts: &[String],
    ) -> Result<Verdict, NoVerdict> {
        let shared = &self.worker.shared;
        self.worker.ensure_reading(self.view, name, scanner).await?;
        let of_event = (source == TextSource::Event).then(|| QuestionHash::of(scanner, texts));
        if let Some(question) = of_event
            && let Some(known) = shared.event_verdicts.get(question, clock::instant())
        {
            return Ok(known);
        }
        let client = &self.worker.upstreams.http;
        let verdict = scanners::ask(scanner, texts, client, &self.view.bounds).await;
        let failure = verdict.as_ref().err().map(NoVerdict::for_operator);
        let outsider = Outsider::Scanner(name.into());
        shared.outages.note(outsider, self.view, failure.as_deref());
        let kept = &shared.event_verdicts;
        match (&verdict, of_event) {
            (Ok(verdict), Some(question)) => kept.insert(question, verdict, clock::instant()),
            (Err(why), _) if why.casts_doubt() => kept.clear(),
            (Ok(_), None) | (Err(_), _) => {}
        }
        verdict
    }

    fn note(
        &self,
        scanner: &str,
        side: MaskSide,
        verdict: &Result<Verdict, Unscanned>,
        report: &mut ScanReport,
    ) {
        let (verdict, label) = match verdict {
            Ok(Verdict::Pass) => (ScanVerdict::Pass, "scan_pass"),
            Ok(Verdict::Rewrite(_)) => (ScanVerdict::Rewrite, "scan_rewrite"),
            Ok(Verdict::Block) => (ScanVerdict::Block, "scan_block"),
            Err(_) => (ScanVerdict::Unscanned, "scan_unscanned"),
        };
        self.caller.metrics.rule_applied(label);
        report.notes.push(ScanNote {
            scanner: scanner.to_owned(),
            side,
            verdict,
        });
    }

    /// Adds to the report what one rule makes of a verdict. Returns `false` in shadow mode.
    fn apply(
        &self,
        rule: &Scan,
        verdict: &Result<Verdict, Unscanned>,
        report: &mut ScanReport,
    ) -> bool {
        let acts = !rule.only_records && !self.policy.shadows_guards();
        let (code, why, cause) = match verdict {
            Ok(Verdict::Block) if rule.marks.is_empty() => {
                let why = format!("the scanner {} has objected to its text", rule.scanner);
                (Code::Scanner, why, RefusalCause::Text)
            }
            Err(Unscanned { why, cause }) => (Code::Undecided, why.clone(), *cause),
            Ok(Verdict::Block | Verdict::Rewrite(_)) if acts => {
                report.marks.extend_from_slice(&rule.marks);
                return true;
            }
            Ok(Verdict::Pass | Verdict::Block | Verdict::Rewrite(_)) => return acts,
        };
        let slot = if acts {
            &mut report.refusal
        } else {
            &mut report.shadow
        };
        slot.get_or_insert(ScanRefusal {
            code,
            rule: rule.rule.clone(),
            why,
            cause,
        });
        acts
    }

    /// The JSON in which the second of each pair of texts has taken the place of the first. A text
    /// may stand in it many times, so it is bounded like a body that has come from outside. An
    /// error ends a sentence about the rewrite.
    fn with_rewrites(
        &self,
        json: &[u8],
        source: TextSource,
        pairs: impl Iterator<Item = (String, String)>,
    ) -> Result<Option<Bytes>, String> {
        let side = source.side();
        let (bytes_max, bound) = match side {
            MaskSide::Args => (self.view.bounds.body_bytes, "bounds.body_bytes"),
            MaskSide::Result => (self.view.bounds.reply_bytes, "bounds.reply_bytes"),
        };
        let changes: HashMap<_, _> = pairs.filter(|(old, new)| old != new).collect();
        let edited = edit_texts(json, source, bytes_max, |old| {
            let new = changes.get(old)?;
            Some(match side {
                MaskSide::Args => new.clone(),
                MaskSide::Result => with_placeholder(new, old, &self.policy.mask_key),
            })
        });
        // The same JSON has just given its texts, so only its new length can be wrong.
        let edited = edited.map_err(|_| format!("makes it longer than `{bound}`"))?;
        let Some(mut edited) = edited else {
            return Ok(None);
        };
        let has_note = memchr::memmem::find(&edited, PLACEHOLDER_NOTE.as_bytes()).is_some();
        if side == MaskSide::Result && !has_note {
            edited = with_note(&edited);
        }
        Ok(Some(self.caller.bytes.counted(edited.into())))
    }

    async fn store_marks(&self, report: &mut ScanReport) {
        report.marks.sort_unstable();
        report.marks.dedup();
        let names: Vec<&str> = report.marks.iter().map(String::as_str).collect();
        if names.is_empty() {
            return;
        }
        let shared = &self.worker.shared;
        let call = (self.target, self.request);
        match marking::store(shared, self.view, self.caller, self.policy, &names, call).await {
            Ok(_) => (names.iter()).for_each(|_| self.caller.metrics.rule_applied("mark")),
            Err(why) => {
                report.marks.clear();
                report.refusal = Some(ScanRefusal {
                    code: Code::Unreachable,
                    rule: "(marks)".to_owned(),
                    why: format!(
                        "a scanner's finding gives the caller a mark, which cannot be stored now: {why}"
                    ),
                    cause: RefusalCause::Outage,
                });
            }
        }
    }
}
