//! The risks of the tools that a caller has called, so that a posture takes no lock for them again.

use proto::policy::{Rating, ToolRisk};
use std::{cell::RefCell, sync::Arc};

/// Most tools that are remembered for one caller at one server.
const TOOLS_MAX: usize = 32;

/// What the risks depend on. Each count must be read before the list or the pins that it covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RiskVersion {
    pub declarations: u64,
    pub pins: u64,
}

#[derive(Debug, Default)]
pub struct RecentRisks(RefCell<Risks>);

#[derive(Debug, Default)]
struct Risks {
    version: RiskVersion,
    /// When their list becomes too old, by the boot clock.
    until_ns: u64,
    tools: Vec<(Box<str>, Arc<ToolRisk>)>,
}

impl Risks {
    #[inline]
    fn are_current(&self, version: RiskVersion, now_ns: u64) -> bool {
        self.version == version && now_ns < self.until_ns
    }
}

impl RecentRisks {
    #[inline]
    pub fn rating(
        &self,
        tool: &str,
        arguments: Option<&[u8]>,
        version: RiskVersion,
        now_ns: u64,
    ) -> Option<Rating> {
        let risks = self.0.borrow();
        if !risks.are_current(version, now_ns) {
            return None;
        }
        let (_, risk) = risks.tools.iter().find(|(name, _)| **name == *tool)?;
        Some(risk.of_call(arguments))
    }

    /// `valid` is the time in which the tool's list may rate calls, by the boot clock.
    pub fn keep(
        &self,
        tool: &str,
        risk: &Arc<ToolRisk>,
        version: RiskVersion,
        valid: std::ops::Range<u64>,
    ) {
        let mut risks = self.0.borrow_mut();
        if !risks.are_current(version, valid.start) || risks.tools.len() == TOOLS_MAX {
            risks.tools.clear();
            risks.version = version;
            risks.until_ns = valid.end;
        }
        risks.until_ns = risks.until_ns.min(valid.end);
        risks.tools.push((tool.into(), risk.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: RiskVersion = RiskVersion {
        declarations: 1,
        pins: 1,
    };

    fn knows(risks: &RecentRisks, tool: &str, version: RiskVersion, now_ns: u64) -> bool {
        risks.rating(tool, None, version, now_ns).is_some()
    }

    #[test]
    fn a_risk_ends_with_its_list_and_with_any_change() {
        let risks = RecentRisks::default();
        let risk = Arc::new(ToolRisk::unlisted());
        risks.keep("a", &risk, FIRST, 0..10);
        risks.keep("b", &risk, FIRST, 5..20);
        assert!(knows(&risks, "a", FIRST, 9));
        assert!(!knows(&risks, "a", FIRST, 10));
        assert!(!knows(&risks, "c", FIRST, 9));

        let listed = RiskVersion {
            declarations: 2,
            ..FIRST
        };
        let pinned = RiskVersion { pins: 2, ..FIRST };
        assert!(!knows(&risks, "a", listed, 9));
        assert!(!knows(&risks, "a", pinned, 9));
        risks.keep("b", &risk, pinned, 9..20);
        assert!(!knows(&risks, "a", pinned, 9));
        assert!(knows(&risks, "b", pinned, 19));
    }

    #[test]
    fn the_number_of_tools_is_bounded() {
        let risks = RecentRisks::default();
        let risk = Arc::new(ToolRisk::unlisted());
        for number in 0..=TOOLS_MAX {
            risks.keep(&number.to_string(), &risk, FIRST, 0..10);
        }
        assert!(!knows(&risks, "0", FIRST, 0));
        assert!(knows(&risks, &TOOLS_MAX.to_string(), FIRST, 0));
    }
}
