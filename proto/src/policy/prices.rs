//! What the calls of a server's tools cost (docs/src/budgets.md).

use super::{
    arguments::{Arguments, PathTree},
    missing::{StandIn, stand_in},
    path::Path,
    schema::ArgumentTypes,
};
use crate::{names::Names, scan::Value};
use proto_ledger::limit::{Scale, amount::UNITS_MAX};
use std::fmt;

/// The price of one tool, in millionths.
#[derive(Clone, Debug, PartialEq)]
pub struct Price {
    pub units: u64,
    pub times: Option<CountedArgument>,
}

/// The argument whose whole number multiplies a price.
#[derive(Clone, Debug, PartialEq)]
pub struct CountedArgument {
    pub path: Path,
    /// The number for a call without the argument, where the tool's schema does not tell it.
    pub default: Option<u64>,
}

impl Price {
    /// The price of each of the things that the argument at `path` counts.
    pub fn counted(units: u64, path: Path, default: Option<u64>) -> Self {
        let times = Some(CountedArgument { path, default });
        Self { units, times }
    }
}

impl CountedArgument {
    /// The number for a call that leaves the argument out, or gives null.
    fn if_missing(&self, arguments: Option<&[u8]>, types: Option<&ArgumentTypes>) -> Option<u64> {
        match types.map(|types| stand_in(types, &self.path, arguments)) {
            Some(StandIn::Default(declared)) => whole_number(declared).or(self.default),
            Some(StandIn::DefaultOrAnything(declared)) => {
                Some(self.default?.max(whole_number(declared).unwrap_or(0)))
            }
            Some(StandIn::Anything | StandIn::Undeclared) | None => self.default,
        }
    }
}

fn whole_number(value: Value<'_>) -> Option<u64> {
    Scale::Integer.units(value.as_number()?).ok()
}

/// The prices of one server, by the names and patterns of its tools.
#[derive(Debug)]
pub struct Prices {
    pub written: Vec<(String, Price)>,
    /// Each has its place in `written`, and the path of its `times` as the only one of a tree.
    by_tool: Names<(usize, PathTree)>,
}

/// Why the cost of a call is not known.
#[derive(Debug, PartialEq, Eq)]
pub struct UnknownCost {
    /// What it costs at least.
    pub least: u64,
    pub why: String,
    /// The call leaves out the counted argument, so a `default` in the price would settle the cost.
    pub lacks_default: bool,
}

impl Prices {
    pub fn new(written: Vec<(String, Price)>) -> Self {
        let entries = written.iter().enumerate().map(|(place, (name, price))| {
            let mut paths = PathTree::default();
            if let Some(times) = &price.times {
                paths.add(&times.path);
            }
            (name.as_str(), (place, paths))
        });
        Self {
            by_tool: Names::new(entries),
            written,
        }
    }

    /// A tool's own entry wins over a pattern, and a longer pattern over a shorter one.
    pub fn of(&self, tool: &str) -> Option<&Price> {
        Some(&self.written[self.by_tool.find(tool)?.0].1)
    }

    /// Whether an entry matches this name. The entry `*` does not show that it is a tool's.
    pub fn has_entry_for(&self, tool: &str) -> bool {
        (self.by_tool.find(tool)).is_some_and(|(place, _)| self.written[*place].0 != "*")
    }

    /// Whether a call leaves out the argument that multiplies its price, so that its cost depends
    /// on the tool's schema.
    pub fn needs_schema(&self, tool: &str, arguments: Option<&[u8]>) -> bool {
        self.by_tool.find(tool).is_some_and(|(_, paths)| {
            !paths.is_empty() && matches!(Arguments::new(arguments, None, paths).value(0), Ok(None))
        })
    }

    /// The cost of a call whose `arguments` have passed the scanner. `None`: its tool has no price.
    pub fn cost(
        &self,
        tool: &str,
        arguments: Option<&[u8]>,
        types: Option<&ArgumentTypes>,
    ) -> Option<Result<u64, UnknownCost>> {
        let (place, paths) = self.by_tool.find(tool)?;
        let price = &self.written[*place].1;
        let Some(times) = &price.times else {
            return Some(Ok(price.units));
        };
        let path = &times.path;
        let unknown = |why| UnknownCost {
            least: price.units,
            why,
            lacks_default: false,
        };
        let count = match Arguments::new(arguments, types, paths).value(0) {
            Ok(None) => times
                .if_missing(arguments, types)
                .ok_or_else(|| UnknownCost {
                    lacks_default: true,
                    ..unknown(format!("the call leaves out {path}, so give that argument"))
                }),
            Ok(Some(value)) => whole_number(value).ok_or_else(|| {
                unknown(format!(
                    "{path} must be a whole number that is not negative"
                ))
            }),
            Err(why) => Err(unknown(why.explain(path.as_str()))),
        };
        Some(count.and_then(|count| {
            let cost = price.units.checked_mul(count.max(1));
            cost.filter(|cost| *cost <= UNITS_MAX)
                .ok_or_else(|| unknown(format!("{path} is too large")))
        }))
    }
}

impl PartialEq for Prices {
    fn eq(&self, other: &Self) -> bool {
        self.written == other.written
    }
}

/// `0.04 × args.count`, or `0.04 × args.count (default 4)`
impl fmt::Display for Price {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Scale::Micro.show(self.units))?;
        if let Some(CountedArgument { path, default }) = &self.times {
            write!(f, " × {path}")?;
            if let Some(default) = default {
                write!(f, " (default {default})")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_price_of_everything_does_not_show_that_a_text_names_a_tool() {
        let price = |name: &str| {
            (
                name.to_owned(),
                Price {
                    units: 1,
                    times: None,
                },
            )
        };
        let prices = Prices::new(vec![price("*"), price("draw_*")]);
        assert_eq!(
            ["draw_map", "/users"].map(|name| prices.has_entry_for(name)),
            [true, false]
        );
    }

    fn prices() -> Prices {
        let price = |name: &str, units, times: Option<&str>| {
            let times = times.map(|path| CountedArgument {
                path: Path::parse(path).unwrap(),
                default: None,
            });
            (name.to_owned(), Price { units, times })
        };
        Prices::new(vec![
            price("up*", 250, None),
            price("upload", 0, None),
            price("draw", 40, Some("args.count")),
        ])
    }

    #[test]
    fn a_tools_own_entry_wins_over_a_pattern() {
        let costs = ["upscale", "upload", "echo"].map(|tool| prices().cost(tool, None, None));
        assert_eq!(costs, [Some(Ok(250)), Some(Ok(0)), None]);
    }

    #[test]
    fn a_missing_count_has_the_default_of_the_schema_before_that_of_the_price() {
        for (declared, arguments, stated, expected) in [
            ("8", "{}", None, Some(8)),
            ("8", "{}", Some(2), Some(8)),
            ("null", "{}", None, None),
            ("null", "{}", Some(2), Some(2)),
            ("-1", "{}", None, None),
            (r#""auto""#, "{}", Some(2), Some(2)),
            // A server may take null for its default, or for anything else.
            ("8", r#"{"n":null}"#, None, None),
            ("8", r#"{"n":null}"#, Some(2), Some(8)),
            ("8", r#"{"n":null}"#, Some(9), Some(9)),
        ] {
            let schema = format!(r#"{{"properties":{{"n":{{"default":{declared}}}}}}}"#);
            let types = ArgumentTypes::read(Value::new(schema.as_bytes()), &mut 100);
            let price = Price::counted(1, Path::parse("args.n").unwrap(), stated);
            let prices = Prices::new(vec![("draw".to_owned(), price)]);
            let cost = prices.cost("draw", Some(arguments.as_bytes()), types.as_ref());
            assert_eq!(cost.unwrap().ok(), expected, "{schema} {arguments}");
        }
    }

    #[test]
    fn a_count_is_a_whole_number_that_every_server_reads_alike() {
        for (arguments, expected) in [
            ("{}", None),
            (r#"{"count":null}"#, None),
            (r#"{"count":0}"#, Some(40)),
            (r#"{"count":3.0}"#, Some(120)),
            (r#"{"count":1e2}"#, Some(4_000)),
            (r#"{"count":1.5}"#, None),
            (r#"{"count":-1}"#, None),
            (r#"{"count":"3"}"#, None),
            (r#"{"count":1e15}"#, None),
            (r#"{"Count":9}"#, None),
        ] {
            let cost = prices().cost("draw", Some(arguments.as_bytes()), None);
            assert_eq!(cost.unwrap().ok(), expected, "{arguments}");
        }
    }
}
