# What is told of documents: `SEVERITY LINE:COLUMN POINTER MESSAGE`, `-` for the document itself, `…` = and so on.

- case: nothing to tell
  document: '{"version":"1","default":"deny","tools":{"a":{}}}'
  told: []

- case: native and rules in one document
  document: |
    version: "1"
    default: deny
    tools:
      a: {limits: []}
      b: {rules: []}
  told:
    - 'Error 4:7 /tools/a/limits two dialects in one document: `limits` (4:7) is native, `rules` (5:7) is Intercept''s or the catalogue''s'

- case: all_tools beside rules
  document: |
    all_tools: {}
    tools:
      b: {rules: []}
  told:
    - 'Error 1:1 /all_tools two dialects in one document: `all_tools` (1:1) is native, `rules` (3:7) is Intercept''s or the catalogue''s'

- case: a misspelt default
  document: '{version: "1", defualt: deny, tools: {}}'
  told:
    - 'Error 1:16 - unknown key `defualt`; did you mean `default`?'

- case: no key that tells
  document: '{version: "1", tools: {}}'
  told:
    - 'Error 1:1 - the dialect is unclear: a native policy has `default`, the others have `rules` under their tools'

- case: not a mapping
  document: '[1]'
  told:
    - 'Error 1:1 - a policy is a mapping, this is a list'

- case: not a document
  document: '{"version":'
  told:
    - 'Error 1:12 /version not valid JSON: expected a value, found the end of the text'

- case: unknown keys, misfits and missing keys are told together
  document: |
    {"version": "2", "defualt": "deny", "default": "maybe", "hide": "x",
     "tools": {
       "a": {"limits": [{"counter": "c", "window": "fortnight", "max": -1}, {"scope": "grant"}, {"conter": "c"}]},
       "b": {"require": [{"conditions": [{"path": "args.a", "op": "near", "value": 1}]},
                         {"conditions": [{"path": "args.a", "op": "eq", "value": 1, "valeu": 2}, {"path": "amount", "op": "eq", "value": 1}]},
                         {"conditions": 7}, {"on_deny": "x"}, {"conditions": [{"path": "arg.b", "op": "eq", "value": 1}]}]},
       "c": 5, " ": {}
     }}
  told:
    - 'Error 1:13 /version the only version is "1"'
    - 'Error 1:18 /defualt unknown key `defualt`; known here: version, default, posture, hide, all_tools, tools, mode, methods, list_denied, denial_detail, resources, prompts, events, marks_last'
    - 'Error 1:48 /default `maybe` is none of allow, deny'
    - 'Error 1:65 /hide expected a list, found text'
    - 'Error 3:48 /tools/a/limits/0/window not a window: second, minute, hour, day, week, month or a duration such as 90s, 15m, 12h, 2d'
    - 'Error 3:68 /tools/a/limits/0/max `-1`: the amount is negative'
    - 'Error 3:73 /tools/a/limits/1 `counter` is missing'
    - 'Error 3:73 /tools/a/limits/1 `window` is missing'
    - 'Error 3:73 /tools/a/limits/1 `max` is missing'
    - 'Error 3:94 /tools/a/limits/2/conter unknown key `conter`; did you mean `counter`?'
    - 'Error 4:63 /tools/b/require/0/conditions/0/op `near` is none of eq, neq, in, not_in, lt, lte, gt, gte, regex, contains, exists, within, like, not_like'
    - 'Error 5:81 /tools/b/require/1/conditions/0/valeu unknown key `valeu`; known here: path, op, value'
    - 'Error 5:103 /tools/b/require/1/conditions/1/path `amount` is not a path: write args.amount, args.items.0, args.items[*].price or args["a.b"]'
    - 'Error 6:37 /tools/b/require/2/conditions expected a list, found 7'
    - 'Error 6:41 /tools/b/require/3 `conditions` is missing'
    - 'Error 6:84 /tools/b/require/4/conditions/0/path `arg.b` is not a path: write args.amount, args.items.0, args.items[*].price or args["a.b"]'
    - 'Error 7:9 /tools/c expected a mapping, found a number'
    - 'Error 7:12 /tools/  a tool''s name is empty or has spaces around it'

- case: what is read but means nothing is told together
  document: |
    {"version": "2", "default": "deny", "hide": [""],
     "tools": {
       "a": {"limits": [{"counter": "c", "window": "fortnight", "max": -1}, {"scope": "grant"},
                        {"counter": "d", "window": "400d", "max": 1e300, "increment": 0},
                        {"counter": "e", "window": "1s", "max": 2000000000, "increment_from": "args.x", "increment": 1},
                        {"counter": "", "window": "hour", "max": 1, "keys_max": 5}, {"counter": "f", "window": "hour", "max": 1, "key": "args.x[*]", "keys_max": 0},
                        {"max_in_flight": 0, "counter": "c", "window": "hour"}, {"counter": "g", "window": "hour", "max": "x", "increment": -1},
                        {"counter": "h", "window": "hour", "max": 1.0000001}]},
       "b": {"require": [{"conditions": [{"path": "amount", "op": "lte", "value": 1}, {"path": "args.a", "op": "lt", "value": "x"},
                                         {"path": "args.a", "op": "in", "value": []}, {"path": "args.a", "op": "in", "value": 1},
                                         {"path": "args.a", "op": "eq", "value": null}, {"path": "args.a", "op": "eq", "value": [1]},
                                         {"path": "args.a", "op": "exists", "value": 1}, {"path": "args.a", "op": "regex", "value": 1},
                                         {"path": "args.a", "op": "lt", "value": 0.10000000000000000555}, {"path": "args.a", "op": "eq"},
                                         {"path": "state.a.b", "op": "lt", "value": 1}]}]},
       " ": {}
     }}
  told:
    - 'Error 1:13 /version the only version is "1"'
    - 'Error 1:46 /hide/0 a tool''s name is empty or has spaces around it'
    - 'Error 3:48 /tools/a/limits/0/window not a window: second, minute, hour, day, week, month or a duration such as 90s, 15m, 12h, 2d'
    - 'Error 3:68 /tools/a/limits/0/max `-1`: the amount is negative'
    - 'Error 3:73 /tools/a/limits/1 `counter` is missing'
    - 'Error 3:73 /tools/a/limits/1 `window` is missing'
    - 'Error 3:73 /tools/a/limits/1 `max` is missing'
    - 'Error 4:48 /tools/a/limits/2/window a window is 1 second to 366 days long'
    - 'Error 4:63 /tools/a/limits/2/max `1e300`: the amount is too large'
    - 'Error 4:83 /tools/a/limits/2/increment an increment of 0 would never count anything'
    - 'Error 5:61 /tools/a/limits/3/max `2000000000`: the amount is too large'
    - 'Error 5:91 /tools/a/limits/3/increment_from either `increment` or `increment_from`, not both'
    - 'Error 6:33 /tools/a/limits/4/counter a counter''s name has 1 to 128 bytes'
    - 'Error 6:77 /tools/a/limits/4/keys_max `keys_max` bounds the values of `key`, which is missing'
    - 'Error 6:133 /tools/a/limits/5/key this must name one value: [*] names many'
    - 'Error 7:39 /tools/a/limits/6/max_in_flight write a number of calls from 1 to 4294967295'
    - 'Note 7:39 /tools/a/limits/6/max_in_flight calls in flight are counted on each node, not over the cluster'
    - 'Error 7:53 /tools/a/limits/6/counter `counter` does not go with `max_in_flight`: give a limit with a window an entry of its own'
    - 'Error 7:68 /tools/a/limits/6/window `window` does not go with `max_in_flight`: give a limit with a window an entry of its own'
    - 'Error 7:119 /tools/a/limits/7/max expected a number, found text'
    - 'Error 7:137 /tools/a/limits/7/increment `-1`: the amount is negative'
    - 'Error 8:63 /tools/a/limits/8/max `1.0000001`: the amount is too precise: at most 6 decimals and 15 significant digits'
    - 'Error 9:47 /tools/b/require/0/conditions/0/path `amount` is not a path: write args.amount, args.items.0, args.items[*].price or args["a.b"]'
    - 'Error 9:123 /tools/b/require/0/conditions/1/value this operator needs a number, found text'
    - 'Error 10:78 /tools/b/require/0/conditions/2/value an empty list: no value would ever fit'
    - 'Error 10:123 /tools/b/require/0/conditions/3/value this operator needs a list, found a number'
    - 'Error 11:38 /tools/b/require/0/conditions/4 `value` is missing (null is the same as absent: use `exists: false`)'
    - 'Error 11:125 /tools/b/require/0/conditions/5/value text, a number, true or false is compared with, not a list'
    - 'Error 12:82 /tools/b/require/0/conditions/6/value this operator needs true or false, found a number'
    - 'Error 12:129 /tools/b/require/0/conditions/7/value this operator needs text, found a number'
    - 'Error 13:78 /tools/b/require/0/conditions/8/value `0.10000000000000000555`: parsers disagree about this number: at most 15 significant digits, 1e-300 to 1e300'
    - 'Error 13:103 /tools/b/require/0/conditions/9 `value` is missing (null is the same as absent: use `exists: false`)'
    - 'Error 14:47 /tools/b/require/0/conditions/10/path conditions on counters exist only in Intercept''s dialect; here a limit denies calls itself'
    - 'Error 15:4 /tools/  a tool''s name is empty or has spaces around it'

- case: a pattern that cannot be compiled or is too large
  document: |
    version: "1"
    default: deny
    tools:
      a:
        require:
        - conditions:
          - {path: args.a, op: regex, value: "(a"}
          - {path: args.b, op: regex, value: "(((a{100}){100}){100})"}
          - {path: args.c, op: regex, value: "(a)\\1"}
  told:
    - 'Error 7:9 /tools/a/require/0/conditions/0 not a pattern (https://docs.rs/regex#syntax): unclosed group'
    - 'Error 8:9 /tools/a/require/0/conditions/1 the pattern needs more than 4194304 bytes when compiled…'
    - 'Error 9:9 /tools/a/require/0/conditions/2 not a pattern (https://docs.rs/regex#syntax): backreferences are not supported'

- case: a directory that servers could read differently is none
  document: |
    version: "1"
    default: deny
    tools:
      a:
        require:
        - conditions:
          - {path: args.path, op: within, value: ""}
          - {path: args.path, op: within, value: docs/../..}
          - {path: args.path, op: within, value: 'C:docs'}
          - {path: args.path, op: within, value: ~/docs}
          - {path: args.path, op: within, value: [docs]}
  told:
    - 'Error 7:46 /tools/a/require/0/conditions/0/value `` is not a directory that every server reads alike: write docs/, /srv/docs, ''C:\docs'' or, for all relative paths, `.`'
    - 'Error 8:46 /tools/a/require/0/conditions/1/value `docs/../..` is not a directory…'
    - 'Error 9:46 /tools/a/require/0/conditions/2/value `C:docs` is not a directory…'
    - 'Error 10:46 /tools/a/require/0/conditions/3/value `~/docs` is not a directory…'
    - 'Error 11:46 /tools/a/require/0/conditions/4/value this operator needs text, found a list'

- case: a pattern for the directory of a path
  document: |
    version: "1"
    default: deny
    tools:
      a: {require: [{conditions: [{path: args.path, op: regex, value: "^docs/"}]}]}
      b: {require: [{conditions: [{path: "args.filePaths[*]", op: regex, value: "^docs/"}]}]}
      c: {require: [{conditions: [{path: args.path, op: regex, value: "[.]md$"}, {path: args.url, op: regex, value: "^https://"}]}]}
      d: {require: [{conditions: [{path: args.path, op: within, value: docs}, {path: args.path, op: regex, value: "^docs/[^/]+$"}]}]}
      e: {require: [{conditions: [{path: args.path, op: regex, value: '^C:\\Users\\'}]}]}
  told:
    - 'Note 4:31 /tools/a/require/0/conditions/0 if this is a path, `..` in it gets past a pattern for its directory: `op: within` resolves it'
    - 'Note 5:31 /tools/b/require/0/conditions/0 if this is a path…'
    - 'Note 8:31 /tools/e/require/0/conditions/0 if this is a path…'

- case: equal identities
  document: |
    version: "1"
    default: allow
    all_tools:
      limits:
      - {counter: c, window: minute, max: 1}
      - {counter: c, window: 60s, max: 2}
    tools:
      "*": {limits: [{counter: c, window: 1m, max: 3}, {counter: c, window: hour, max: 3}, {counter: c, window: minute, max: 3, scope: server}]}
      a: {limits: [{counter: c, window: minute, max: 1, scope: session}, {counter: c (all sessions), window: minute, max: 1}, {max_in_flight: 1}, {max_in_flight: 2}]}
  told:
    - 'Error 6:5 /all_tools/limits/1 the same counter as at 5:5: `c`, scope grant; give one of them another `counter`, window or scope'
    - 'Error 8:18 /tools/*/limits/0 the same counter as at 6:5: `c`, scope grant; give one of them another `counter`, window or scope'
    - 'Error 9:70 /tools/a/limits/1 the same counter as at 9:16: `c (all sessions)`, scope grant; give one of them another `counter`, window or scope'
    - 'Note 9:139 /tools/a/limits/2/max_in_flight calls in flight are counted on each node, not over the cluster'
    - 'Error 9:143 /tools/a/limits/3 the same counter as at 9:123: `_in_flight`, scope grant; give one of them another `counter`, window or scope'
    - 'Note 9:159 /tools/a/limits/3/max_in_flight calls in flight are counted on each node, not over the cluster'

- case: duplicate keys
  document: |
    version: "1"
    default: deny
    tools: {a: {}, a: {}}
  told:
    - 'Error 3:16 /tools/a the key `a` is already at 3:9'

- case: a bound needs no warning, but a requirement needs a condition
  document: |
    version: "1"
    default: deny
    all_tools: {require: [{conditions: [{path: args.d, op: neq, value: 1}]}]}
    tools:
      a:
        deny_if:
        - conditions: [{path: args.a, op: gt, value: 1}]
        - conditions: [{path: 'args["b.c"]', op: gt, value: 1}]
        - conditions: [{path: args.d, op: gt, value: 1}]
        - conditions: [{path: args.e, op: exists, value: true}]
        - conditions: [{path: args.f, op: eq, value: x}]
        - conditions: [{path: args.f, op: exists, value: false}]
        require:
        - conditions: [{path: args.a, op: exists, value: true}]
        - conditions: []
  told:
    - 'Error 15:7 /tools/a/require/1 without conditions this requires nothing: add a condition, remove the rule, or move it to `deny_if` to deny every call'

- case: keys without a limit on their sum
  document: |
    version: "1"
    default: deny
    tools:
      a: {limits: [{counter: c, window: minute, max: 1, key: args.id}]}
      b: {limits: [{counter: c, window: minute, max: 1, key: args.id}, {counter: d, window: minute, max: 9}]}
  told:
    - 'Warning 4:16 /tools/a/limits/0 each value of `key` has `max` of its own, up to 1000 values: add a limit without `key` for all of them together'
    - 'Note 5:16 /tools/b/limits/0 `a` has a counter `c` too, but each tool counts by itself…'

- case: in flight is counted per node
  document: '{"version":"1","default":"deny","tools":{"a":{"limits":[{"max_in_flight":3}]}}}'
  told:
    - 'Note 1:74 /tools/a/limits/0/max_in_flight calls in flight are counted on each node, not over the cluster'

- case: methods
  document: |
    version: "1"
    default: deny
    methods: {allow: [tools/list, tools/call, tolls/list, "resources/*"]}
  told:
    - 'Error 3:31 /methods/allow/1 tools/call is controlled by `tools`, `default` and `hide`'
    - 'Warning 3:43 /methods/allow/2 MCP knows no method `tolls/list`'

- case: methods both ways
  document: '{"version":"1","default":"deny","methods":{"allow":[],"deny":[]}}'
  told:
    - 'Error 1:43 /methods `methods` has either `allow` or `deny`'

- case: hidden rules and a star under deny
  document: |
    version: "1"
    default: deny
    hide: [a, "b*"]
    tools: {a: {}, bc: {}, "*": {}}
  told:
    - 'Note 3:8 /hide/0 hides `a`, whose rules under `tools` are never reached'
    - 'Note 3:11 /hide/1 hides `bc`, whose rules under `tools` are never reached'
    - 'Warning 4:24 /tools/* lists every tool: `default: deny` denies none'

- case: Intercept, everything wrong
  document: |
    version: "1"
    spend: {}
    tools:
      a:
        rules:
        - {name: n}
        - {conditions: [{path: args.x, op: eq, value: 1}]}
        - {name: n, action: deny, conditions: [{path: args.x, op: eq, value: 1}]}
        - {name: n, action: require_approval}
        - {name: n, action: allow}
        - {name: n, action: log}
        - {name: n, rate_limit: 5/second}
        - {name: n, rate_limit: 0/hour}
        - {name: n, rate_limit: {max: 1, window: 60}}
        - {name: n, rate_limit: 5/hour, action: deny}
        - {name: n, rate_limit: 5/day, state: {counter: c, window: day}}
        - {name: n, conditions: [{path: state.a.missing, op: lt, value: 1}]}
        - {name: n, conditions: [{path: state.a.b.c, op: lt, value: 1}]}
        - {name: n, conditions: [{path: state.a.k, op: lt, value: 0}], state: {counter: k, window: week}}
        - {name: n, conditions: [{path: state.a.l, op: lt, value: 0}], state: {counter: l, window: day, increment_from: x}}
        - {name: n, conditions: [{path: state.a.m, op: lte, value: 1.0000005}], state: {counter: m, window: day}}
        - {name: n, conditions: [{path: state.a.m, op: regex, value: x}], state: {counter: m, window: day}}
        - {name: n, conditions: [{path: state.a.m, op: lte, value: 1}], state: {counter: m, window: hour}}
        - {name: n, conditions: [{path: args.x, op: eq, value: 1}], approvals: 2}
  told:
    - 'Error 2:1 /spend `spend` is not supported yet'
    - 'Error 6:7 /tools/a/rules/0 at least one condition is needed (or `action: deny`, or `rate_limit`)'
    - 'Error 7:7 /tools/a/rules/1 `name` is missing'
    - 'Error 8:44 /tools/a/rules/2/conditions `action: deny` has no conditions'
    - 'Error 10:25 /tools/a/rules/4/action `action: allow` is the catalogue''s form, which has no `version`; here it is `evaluate`, `deny` or `require_approval`'
    - 'Error 11:25 /tools/a/rules/5/action the action is `evaluate`, `deny` or `require_approval`'
    - 'Error 12:29 /tools/a/rules/6/rate_limit `5/second` is not a rate: write N/minute, N/hour or N/day'
    - 'Error 13:29 /tools/a/rules/7/rate_limit `0/hour` is not a rate: write N/minute, N/hour or N/day'
    - 'Error 14:29 /tools/a/rules/8/rate_limit {max, window} is the catalogue''s form, which has no `version`; here it is N/minute'
    - 'Error 15:29 /tools/a/rules/9/rate_limit `rate_limit` cannot be combined with `conditions`, `state` or `action: deny`'
    - 'Error 16:29 /tools/a/rules/10/rate_limit `rate_limit` cannot be combined with `conditions`, `state` or `action: deny`'
    - 'Error 18:37 /tools/a/rules/12/conditions/0/path not a counter: write state.<tool>.<counter>, or state["a.b"].<counter> for a tool with dots'
    - 'Error 19:96 /tools/a/rules/13/state/window the window is minute, hour or day, not `week`'
    - 'Error 20:117 /tools/a/rules/14/state/increment_from `x` is not a path: write args.amount, args.items.0, args.items[*].price or args["a.b"]'
    - 'Error 21:30 /tools/a/rules/15/conditions/0 `1.0000005`: the amount is too precise: at most 6 decimals and 15 significant digits'
    - 'Error 22:30 /tools/a/rules/16/conditions/0 a counter is a number: compare it with lt, lte, gt, gte, eq, neq, in or not_in'
    - 'Warning 22:78 /tools/a/rules/16/state counts and never denies: no condition of this rule is `lte` or `lt` on its own counter'
    - 'Error 23:86 /tools/a/rules/17/state/counter another rule of this tool counts `m` in another window'
    - 'Error 24:65 /tools/a/rules/18/approvals `approvals` is no key here…'

- case: Intercept, what is read and still wrong
  document: |
    version: "1"
    idempotency: {}
    tools:
      a:
        rules:
        - {name: n}
        - {name: n, action: deny, conditions: [{path: args.x, op: eq, value: 1}]}
        - {name: n, action: require_approval}
        - {name: n, action: allow}
        - {name: n, rate_limit: 5/second}
        - {name: n, rate_limit: 0/hour}
        - {name: n, rate_limit: {max: 1, window: 60}}
        - {name: n, rate_limit: 5/hour, action: deny}
        - {name: n, rate_limit: 5/day, state: {counter: c, window: day}}
        - {name: n, conditions: [{path: state.a.missing, op: lt, value: 1}]}
        - {name: n, conditions: [{path: state.a.b.c, op: lt, value: 1}]}
        - {name: n, conditions: [{path: state.a.k, op: lt, value: 0}], state: {counter: k, window: week}}
        - {name: n, conditions: [{path: state.a.l, op: lt, value: 0}], state: {counter: l, window: day, increment_from: x}}
        - {name: n, conditions: [{path: state.a.m, op: lte, value: 1.0000005}], state: {counter: m, window: day}}
        - {name: n, conditions: [{path: state.a.m, op: regex, value: x}], state: {counter: m, window: day}}
        - {name: n, conditions: [{path: state.a.m, op: lte, value: 1}], state: {counter: m, window: hour}}
  told:
    - 'Error 2:1 /idempotency `idempotency` is not supported yet'
    - 'Error 6:7 /tools/a/rules/0 at least one condition is needed (or `action: deny`, or `rate_limit`)'
    - 'Error 7:44 /tools/a/rules/1/conditions `action: deny` has no conditions'
    - 'Error 9:25 /tools/a/rules/3/action `action: allow` is the catalogue''s form, which has no `version`; here it is `evaluate`, `deny` or `require_approval`'
    - 'Error 10:29 /tools/a/rules/4/rate_limit `5/second` is not a rate: write N/minute, N/hour or N/day'
    - 'Error 11:29 /tools/a/rules/5/rate_limit `0/hour` is not a rate: write N/minute, N/hour or N/day'
    - 'Error 12:29 /tools/a/rules/6/rate_limit {max, window} is the catalogue''s form, which has no `version`; here it is N/minute'
    - 'Error 13:29 /tools/a/rules/7/rate_limit `rate_limit` cannot be combined with `conditions`, `state` or `action: deny`'
    - 'Error 14:29 /tools/a/rules/8/rate_limit `rate_limit` cannot be combined with `conditions`, `state` or `action: deny`'
    - 'Error 16:37 /tools/a/rules/10/conditions/0/path not a counter: write state.<tool>.<counter>, or state["a.b"].<counter> for a tool with dots'
    - 'Error 17:96 /tools/a/rules/11/state/window the window is minute, hour or day, not `week`'
    - 'Error 18:117 /tools/a/rules/12/state/increment_from `x` is not a path: write args.amount, args.items.0, args.items[*].price or args["a.b"]'
    - 'Error 19:30 /tools/a/rules/13/conditions/0 `1.0000005`: the amount is too precise: at most 6 decimals and 15 significant digits'
    - 'Error 20:30 /tools/a/rules/14/conditions/0 a counter is a number: compare it with lt, lte, gt, gte, eq, neq, in or not_in'
    - 'Warning 20:78 /tools/a/rules/14/state counts and never denies: no condition of this rule is `lte` or `lt` on its own counter'
    - 'Error 21:86 /tools/a/rules/15/state/counter another rule of this tool counts `m` in another window'

- case: Intercept, remarks
  document: |
    version: "1"
    tools:
      a:
        rules:
        - {name: bound, conditions: [{path: state.a.c, op: lte, value: 5}], state: {counter: c, window: day}}
        - {name: only counts, conditions: [{path: args.x, op: exists, value: true}], state: {counter: d, window: day, increment: 0}}
        - {name: reads, conditions: [{path: state.a.d, op: lt, value: 5}]}
        - {name: loose, conditions: [{path: args.x, op: eq, value: "5"}]}
        - {name: strict, conditions: [{path: args.x, op: eq, value: x}]}
      "get_*": {rules: []}
  told:
    - 'Note 5:7 /tools/a/rules/0 counters of this dialect belong to the policy on its server: one grant can use up what the others need'
    - 'Warning 6:89 /tools/a/rules/1/state counts and never denies: no condition of this rule is `lte` or `lt` on its own counter'
    - 'Warning 6:126 /tools/a/rules/1/state/increment an increment of 0 counts as 1'
    - 'Warning 7:34 /tools/a/rules/2/conditions/0 reads a counter without reserving: approximate, up to 1 s old, and calls at the same time pass together'
    - 'Note 8:34 /tools/a/rules/3/conditions/0 in this dialect a number equals its text: 5 and "5" are the same'
    - 'Note 10:3 /tools/get_* read as a glob; other programs read it literally'

- case: catalogue, wrong
  document: |
    hide: [x]
    tools:
      a:
        rules:
        - {action: deny, rate_limit: {max: 1, window: 60}}
        - {action: deny, conditions: [{path: args.x, op: exists, value: true}]}
        - {rate_limit: {max: 1, window: 0}}
        - {rate_limit: {max: 1, window: 0.5}}
        - {rate_limit: {max: 1.5, window: 60}}
        - {rate_limit: 30/week}
        - {rate_limit: 5}
        - {action: log}
        - {rate_limit: {max: 2, window: 2}}
        - {rate_limit: {max: 3, window: 2.0}}
  told:
    - 'Error 1:1 /hide unknown key `hide`; known here: default, tools'
    - 'Note 3:3 - tools that are not listed are allowed: write `default: deny` to refuse them'
    - 'Error 5:34 /tools/a/rules/0/rate_limit `action: deny` with a `rate_limit`: no call passes that could be counted'
    - 'Error 6:35 /tools/a/rules/1/conditions `action: deny` has no conditions: conditions describe calls that are allowed'
    - 'Error 7:37 /tools/a/rules/2/rate_limit/window the window is a number of seconds, 1 to 31622400, at most three decimals'
    - 'Error 8:37 /tools/a/rules/3/rate_limit/window the window is a number of seconds, 1 to 31622400, at most three decimals'
    - 'Error 9:26 /tools/a/rules/4/rate_limit/max `1.5`: the amount is too precise: at most 6 decimals and 15 significant digits'
    - 'Error 10:20 /tools/a/rules/5/rate_limit `30/week` is not a rate: write N/minute, N/hour or N/day'
    - 'Error 11:20 /tools/a/rules/6/rate_limit expected a mapping, found a number'
    - 'Error 12:16 /tools/a/rules/7/action `log` is none of allow, deny, require_approval'
    - 'Error 14:7 /tools/a/rules/9 the same counter as at 13:7: `_rate_2s`, scope grant; give one of them another `counter`, window or scope'

- case: catalogue, read and still wrong
  document: |
    tools:
      a:
        rules:
        - {action: deny, rate_limit: {max: 1, window: 60}}
        - {action: deny, conditions: [{path: args.x, op: exists, value: true}]}
        - {rate_limit: {max: 1, window: 0}}
        - {rate_limit: {max: 1, window: 0.5}}
        - {rate_limit: {max: 1, window: 99999999}}
        - {rate_limit: {max: 1, window: 1.5}}
        - {rate_limit: {max: 1.5, window: 60}}
        - {rate_limit: {max: 2, window: 2}}
        - {rate_limit: {max: 3, window: 2.0}}
  told:
    - 'Note 2:3 - tools that are not listed are allowed: write `default: deny` to refuse them'
    - 'Error 4:34 /tools/a/rules/0/rate_limit `action: deny` with a `rate_limit`: no call passes that could be counted'
    - 'Error 5:35 /tools/a/rules/1/conditions `action: deny` has no conditions: conditions describe calls that are allowed'
    - 'Error 6:37 /tools/a/rules/2/rate_limit/window the window is a number of seconds, 1 to 31622400, at most three decimals'
    - 'Error 7:37 /tools/a/rules/3/rate_limit/window the window is a number of seconds, 1 to 31622400, at most three decimals'
    - 'Error 8:37 /tools/a/rules/4/rate_limit/window the window is a number of seconds, 1 to 31622400, at most three decimals'
    - 'Error 10:26 /tools/a/rules/6/rate_limit/max `1.5`: the amount is too precise: at most 6 decimals and 15 significant digits'
    - 'Error 12:7 /tools/a/rules/8 the same counter as at 11:7: `_rate_2s`, scope grant; give one of them another `counter`, window or scope'

- case: catalogue fragments of older pages
  document: |
    a:
      rules:
      - rate_limit: 30/hour
      - rate_limit: 3/fortnight
    b:
      rules: []
      rulez: []
  told:
    - 'Warning 1:1 - a fragment is the form of older pages: put the tools under a `tools:` key'
    - 'Note 1:1 - tools that are not listed are allowed: write `default: deny` to refuse them'
    - 'Warning 3:17 /a/rules/0/rate_limit `30/hour` is the form of older pages: write `rate_limit: {max: 30, window: 3600}`'
    - 'Error 4:17 /a/rules/1/rate_limit `3/fortnight` is not a rate: write N/minute, N/hour or N/day'
    - 'Error 7:3 /b/rulez unknown key `rulez`; known here: rules, instead_of, unchecked_calls'

- case: catalogue fragment, usable
  document: |
    a:
      rules:
      - rate_limit: 30/hour
  told:
    - 'Warning 1:1 - a fragment is the form of older pages: put the tools under a `tools:` key'
    - 'Note 1:1 - tools that are not listed are allowed: write `default: deny` to refuse them'
    - 'Warning 3:17 /a/rules/0/rate_limit `30/hour` is the form of older pages: write `rate_limit: {max: 30, window: 3600}`'

- case: catalogue with a default says nothing
  document: '{default: allow, tools: {a: {rules: []}}}'
  told: []

- case: a catalogue policy that lost its indentation on a page
  document: |
    tools:
    flux_generate_image:
    rules:
    - action: allow
    rate_limit:
    max: 30
    window: 60
  told:
    - 'Warning 1:1 - the indentation is missing; one reading fits the format, and `tollgate check` shows it'
    - 'Note 2:1 - tools that are not listed are allowed: write `default: deny` to refuse them'

- case: rules that slipped out of their tool
  document: |
    tools:
      a:
    rules:
      - action: deny
  told:
    - 'Error 3:1 /rules `rules` belongs under a tool''s name, and that under `tools`: indent each by two more spaces'

- case: a file's name above its text
  document: |
    policy.yaml
    tools:
      a: {rules: []}
  told:
    - 'Error 1:1 - `policy.yaml` is a file''s name and no part of its text: remove this line'

- case: rules of the native form without their policy
  document: '{"generate_image": {"limits": [{"counter": "c", "window": "minute", "max": 30}]}}'
  told:
    - 'Error 1:2 /generate_image the rules of `generate_image` without their policy: write {"version": "1", "default": "deny", "tools": {"generate_image": …}}, or `allow` for tools that are not listed'

- case: rules of Intercept without its version
  document: |
    tools:
      a:
        rules:
          - {name: cap, rate_limit: 5/hour, on_deny: Not now}
  told:
    - 'Error 1:1 - `version` is missing'

- case: tools that slipped out of `tools`
  document: |
    version: "1"
    default: deny
    tools:
    read_file: {}
    list_files: {}
  told:
    - 'Error 4:1 /read_file `read_file`, `list_files`: beside `tools` and not in it: indent the lines by two spaces'

- case: words of other programs
  document: |
    version: "1"
    default: deny
    tools:
      a: {limits: [{counter: c, per: minute, limit: 3}]}
  told:
    - 'Error 4:29 /tools/a/limits/0/per unknown key `per`; did you mean `window`?'
    - 'Error 4:42 /tools/a/limits/0/limit unknown key `limit`; did you mean `max`?'

- case: rolling and waiting limits that cannot work
  document: |
    version: "1"
    default: deny
    all_tools:
      limits:
        - {counter: a, window: month, max: 1, rolling: true}
        - {counter: b, window: day, max: 1, wait: 2m}
        - {max_in_flight: 1, rolling: true}
  told:
    - 'Error 5:52 /all_tools/limits/0/rolling a month has no fixed length…'
    - 'Error 6:47 /all_tools/limits/1/wait a call can wait from 1 to 50 seconds…'
    - 'Note 7:23 /all_tools/limits/2/max_in_flight calls in flight are counted on each node…'
    - 'Error 7:35 /all_tools/limits/2/rolling `rolling` does not go with `max_in_flight`: give a limit with a window an entry of its own'

- case: a rolling or waiting limit without the value
  document: |
    version: "1"
    default: deny
    all_tools:
      limits:
        - {counter: a, window: day, max: 1, rolling: null}
  told:
    - 'Error 5:50 /all_tools/limits/0/rolling …'
