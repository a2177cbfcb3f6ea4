//! Judging a call: exact names, globs, conditions and limits, with 10 to 10,000 tools and 1 to 50 conditions.

use benches::policies::{
    PATHS, Unused, arguments, call, members as members_of, of_conditions, of_members, of_paths,
    of_tools,
};
use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use proto::policy::{self, ToolCall, Verdict, report};
use simd_json::prelude::*;
use std::{hint::black_box, path::Path};

/// The verdict must not cost more as the policy grows.
fn tools(c: &mut Criterion) {
    for (what, tool, admitted) in [
        ("one limit", "free_1", true),
        ("two limits", "rate_1", true),
        ("conditions and limits", "full_1", true),
        ("glob", "glob_0_x", true),
        ("default deny", "unknown", false),
    ] {
        let mut group = c.benchmark_group(format!("policy/{what}"));
        for tools in [10, 100, 1_000, 10_000] {
            let policy = of_tools(tools);
            let call = call(tool);
            let verdict = policy.evaluate(&call, &Unused);
            assert_eq!(matches!(verdict, Verdict::Admit { .. }), admitted, "{tool}");
            group.bench_function(BenchmarkId::new("tools", tools), |b| {
                b.iter(|| black_box(policy.evaluate(black_box(&call), &Unused)))
            });
        }
        group.finish();
    }
}

fn conditions(c: &mut Criterion) {
    let mut group = c.benchmark_group("policy/conditions");
    for conditions in [1, 5, 20, 50] {
        let policy = of_conditions(conditions);
        let call = call("conditional");
        let verdict = policy.evaluate(&call, &Unused);
        assert!(matches!(verdict, Verdict::Admit { .. }), "{conditions}");
        group.bench_function(BenchmarkId::from_parameter(conditions), |b| {
            b.iter(|| black_box(policy.evaluate(black_box(&call), &Unused)))
        });
    }
    group.finish();
}

/// Values by path over the validated bytes, beside a whole document by simd-json whose values are then looked up: which of
/// them should serve policies that look at many. Ours charges its limit besides; simd-json needs bytes that it may change.
fn paths(c: &mut Criterion) {
    for text_bytes in [15, 4_096, 65_536] {
        let arguments = arguments(text_bytes);
        let mut group = c.benchmark_group(format!("policy/paths in {} bytes", arguments.len()));
        for paths in [1, 5, 20, 50] {
            let policy = of_paths(paths);
            let call = ToolCall {
                arguments: Some(&arguments),
                ..call("reading")
            };
            let verdict = policy.evaluate(&call, &Unused);
            assert!(matches!(verdict, Verdict::Admit { .. }), "{paths}");
            group.bench_function(BenchmarkId::new("tollgate", paths), |b| {
                b.iter(|| black_box(policy.evaluate(black_box(&call), &Unused)))
            });
            let mut buffers = simd_json::Buffers::default();
            group.bench_function(BenchmarkId::new("simd-json", paths), |b| {
                b.iter(|| assert!(finds(black_box(&arguments), paths, &mut buffers)))
            });
        }
        group.finish();
    }
}

/// Whether simd-json finds so many values.
fn finds(arguments: &[u8], paths: usize, buffers: &mut simd_json::Buffers) -> bool {
    let mut copy = arguments.to_vec();
    let Ok(document) = simd_json::to_borrowed_value_with_buffers(&mut copy, buffers) else {
        return false;
    };
    PATHS.iter().cycle().take(paths).all(|path| {
        let found = path
            .split('.')
            .try_fold(&document, |value, key| match key.parse::<usize>() {
                Ok(index) => value.get_idx(index),
                Err(_) => value.get(key),
            });
        found.is_some()
    })
}

/// The arguments are read once: the time may depend on their bytes, but not on the conditions, the members or the depth.
fn members(c: &mut Criterion) {
    let mut group = c.benchmark_group("policy/arguments of 3.5 MiB");
    group.sample_size(10);
    for nested in [false, true] {
        for count in [200, 300] {
            let arguments = members_of(count, nested);
            for conditions in [10, 50] {
                let policy = of_members(conditions, nested);
                let call = ToolCall {
                    arguments: Some(&arguments),
                    ..call("large")
                };
                let verdict = policy.evaluate(&call, &Unused);
                assert!(matches!(verdict, Verdict::Admit { .. }), "{conditions}");
                let depth = if nested { "nested" } else { "flat" };
                let name = format!("{conditions} conditions, {count} members, {depth}");
                group.bench_function(name, |b| {
                    b.iter(|| black_box(policy.evaluate(black_box(&call), &Unused)))
                });
            }
        }
    }
    group.finish();
}

fn load(c: &mut Criterion) {
    let mut group = c.benchmark_group("policy/load and compile");
    group.sample_size(10);
    for tools in [10, 1_000] {
        group.bench_function(BenchmarkId::new("tools", tools), |b| {
            b.iter(|| black_box(of_tools(tools)))
        });
    }
    group.finish();
}

/// What a file or a server can make large is refused or done within a second.
fn large(c: &mut Criterion) {
    let mut group = c.benchmark_group("policy/large inputs");
    group.sample_size(10);
    let long = with_patterns([r"\w".repeat(300_000)].into_iter());
    let many = with_patterns((0..500).map(|i| format!(r"^\w{{1,16}}-{i}$")));
    let beyond = with_patterns((0..500).map(|i| format!(r"^.{{1,5000}}-{i}$")));
    for (name, text, loads) in [
        ("a pattern of 600 KB", long, false),
        ("500 patterns", many, true),
        ("patterns beyond their bound", beyond, false),
    ] {
        assert_eq!(policy::load(&text).is_ok(), loads, "{name}");
        group.bench_function(name, |b| b.iter(|| policy::load(black_box(&text)).is_ok()));
    }
    for count in [500, 3_000] {
        let names = || (0..count).map(|i| format!("list_the_records_of_kind_{i}"));
        let listed: String = names().map(|name| format!("  {name}: {{}}\n")).collect();
        let loaded = policy::load(&format!("version: '1'\ndefault: deny\ntools:\n{listed}"));
        let loaded = loaded.expect("invariant: the policy above is valid");
        let renamed: Vec<String> = names().map(|name| format!("v2_{name}")).collect();
        let tools = renamed.iter().map(String::as_str).collect();
        assert_eq!(report::unmatched(&loaded, &tools).len(), count);
        group.bench_function(BenchmarkId::new("renamed tools", count), |b| {
            b.iter(|| report::unmatched(black_box(&loaded), &tools))
        });
    }
    let endless = || daemon_base::file::document(Path::new("/dev/zero")).is_err();
    assert!(endless());
    group.bench_function("a file without an end", |b| b.iter(endless));
    group.finish();
}

/// A policy with a tool for each pattern.
fn with_patterns(patterns: impl Iterator<Item = String>) -> String {
    let tool = |(i, pattern)| {
        format!(
            "  t{i}: {{require: [{{conditions: [{{path: args.a, op: regex, value: '{pattern}'}}]}}]}}\n"
        )
    };
    let tools: String = patterns.enumerate().map(tool).collect();
    format!("version: '1'\ndefault: deny\ntools:\n{tools}")
}

criterion_group!(benches, tools, conditions, paths, members, load, large);
criterion_main!(benches);
