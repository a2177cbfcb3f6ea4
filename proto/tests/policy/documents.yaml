# Whole documents and what they decide. `calls`: `[g=GRANT] [s=SESSION] [t=MS] [xTIMES] TOOL ARGUMENTS -> VERDICT`, where
# VERDICT is `admit` with the amounts that are not 1 and the keys, or CODE, or `CODE@RULE: TEXT`; `…` = and so on. Time
# starts 40 s into a minute, 2001-09-09T01:46:40Z.

- case: a listed tool is allowed, the default denies the others
  native: '{"version":"1","default":"deny","tools":{"a":{}}}'
  intercept: '{version: "1", default: deny, tools: {a: {rules: []}}}'
  catalogue: '{default: deny, tools: {a: {rules: []}}}'
  calls:
    - a -> admit
    - 'b -> default@(default deny): The policy does not list the tool "b" and denies by default'
    - 'A -> default'
    - '  -> default'

- case: the default allows what is not listed
  native: '{"version":"1","default":"allow","tools":{"a":{"deny_if":[{"conditions":[],"on_deny":"no"}]}}}'
  intercept: '{version: "1", tools: {a: {rules: [{name: n, action: deny, on_deny: "no"}]}}}'
  catalogue: '{tools: {a: {rules: [{action: deny, reason: "no"}]}}}'
  calls:
    - b -> admit
    - a -> rule

- case: hidden tools are denied
  native: '{"version":"1","default":"allow","hide":["a","x_*"],"tools":{"a":{}}}'
  intercept: '{version: "1", hide: [a, "x_*"], tools: {a: {rules: []}}}'
  calls:
    - 'a -> hidden@(hidden): The tool "a" is hidden by the policy'
    - x_1 -> hidden
    - x -> admit

- case: a star hides everything
  native: '{"version":"1","default":"allow","hide":["*"],"tools":{"a":{}}}'
  intercept: '{version: "1", hide: ["*"], tools: {a: {rules: []}}}'
  calls:
    - a -> hidden
    - b -> hidden

- case: the rules of all entries that match apply, and the most specific denial gives the message
  native: |
    {"version":"1","default":"deny","tools":{
      "get_*": {"deny_if":[{"conditions":[],"on_deny":"short"}]},
      "get_user_*": {"deny_if":[{"conditions":[],"on_deny":"long"}]},
      "get_user_a": {},
      "get_user_c": {"instead_of": "get_user_*"},
      "get_user_d": {"instead_of": ["get_*", "get_user_*"]}}}
  calls:
    - 'get_x -> rule@/tools/get_*/deny_if/0: short'
    - 'get_user_b -> rule@/tools/get_user_*/deny_if/0: long'
    - 'get_user_a -> rule@/tools/get_user_*/deny_if/0: long'
    - 'get_user_c -> rule@/tools/get_*/deny_if/0: short'
    - get_user_d -> admit
    - got -> default

- case: a pattern's counter is shared with the tools that have an entry, unless that makes an exception
  native: |
    {"version":"1","default":"allow","tools":{
      "a*": {"limits":[{"counter":"c","window":"day","max":3}]},
      "ab": {"limits":[{"counter":"c","window":"day","max":2}]},
      "ac": {"instead_of":"a*"}}}
  intercept: |
    version: "1"
    tools:
      "a*": {rules: [{name: n, rate_limit: 3/day}]}
      ab: {rules: [{name: n, rate_limit: 2/day}]}
      ac: {instead_of: "a*"}
  catalogue: |
    tools:
      "a*": {rules: [{rate_limit: {max: 3, window: 86400}}]}
      ab: {rules: [{rate_limit: {max: 2, window: 86400}}]}
      ac: {instead_of: ["a*"], rules: []}
  calls:
    - x2 ab -> admit
    - ab -> limit
    - ax -> admit
    - ax -> limit
    - x9 ac -> admit

- case: overlapping patterns add up, and nobody is asked about a call that one of them denies
  native: |
    {"version":"1","default":"allow","tools":{
      "delete_*": {"approve":[{}]},
      "*_prod": {"require":[{"conditions":[{"path":"args.n","op":"lte","value":5}]}]},
      "*_tmp": {"instead_of":"delete_*"},
      "delete_old_*": {"instead_of":"delete_*"},
      "delete_db_prod": {"confirm":[{"conditions":[{"path":"args.m","op":"eq","value":1}]}]}}}
  calls:
    - 'delete_a_prod {"n":5} -> hold@/tools/delete_*/approve/0'
    - 'delete_a_prod {"n":6} -> rule'
    - 'delete_db_prod {"m":1,"n":5} -> hold@/tools/delete_db_prod/confirm/0+/tools/delete_*/approve/0'
    - 'delete_db_prod {"m":1,"n":6} -> rule'
    - delete_a_tmp -> admit
    - 'delete_old_a_prod {"n":5} -> admit'
    - 'delete_old_a_prod {"n":6} -> rule'

- case: the rules for all tools count once, also where the most specific entry is lifted
  native: |
    {"version":"1","default":"deny","all_tools":{"limits":[{"counter":"c","window":"day","max":2}]},"tools":{
      "delete_*": {"deny_if":[{"conditions":[]}]},
      "*_tmp": {"instead_of":"delete_*"},
      "d*": {"limits":[{"counter":"d","window":"day","max":9}]}}}
  calls:
    - x2 delete_a_tmp -> admit
    - delete_a_tmp -> limit

- case: names are escaped in rule ids
  native: '{"version":"1","default":"deny","tools":{"a/b~c":{"deny_if":[{"conditions":[],"on_deny":"no"}]}}}'
  calls:
    - 'a/b~c -> rule@/tools/a~1b~0c/deny_if/0: no'

- case: deny_if comes before require, all_tools where it is written
  native: |
    {"version":"1","default":"allow",
     "tools":{"t":{"require":[{"conditions":[{"path":"args.a","op":"exists","value":true}],"on_deny":"need a"}],
                   "deny_if":[{"conditions":[{"path":"args.b","op":"exists","value":true}],"on_deny":"no b"}]}},
     "all_tools":{"require":[{"conditions":[{"path":"args.c","op":"exists","value":true}],"on_deny":"need c"}],
                  "deny_if":[{"conditions":[{"path":"args.d","op":"exists","value":true}],"on_deny":"no d"}]}}
  calls:
    - 't {"b":1,"d":1} -> rule@/tools/t/deny_if/0: no b'
    - 't {"d":1} -> rule@/all_tools/deny_if/0: no d'
    - 't {} -> rule@/tools/t/require/0: need a'
    - 't {"a":1} -> rule@/all_tools/require/0: need c'
    - 't {"a":1,"c":1} -> admit'
    - 'u {} -> rule@/all_tools/require/0: need c'

- case: all_tools first
  native: |
    {"version":"1","default":"allow",
     "all_tools":{"deny_if":[{"conditions":[{"path":"args.d","op":"exists","value":true}],"on_deny":"no d"}]},
     "tools":{"t":{"deny_if":[{"conditions":[{"path":"args.b","op":"exists","value":true}],"on_deny":"no b"}]}}}
  calls:
    - 't {"b":1,"d":1} -> rule@/all_tools/deny_if/0: no d'

- case: the document of the native form's description
  native: |
    { "version": "1", "default": "deny", "hide": ["delete_account"],
      "all_tools": { "limits": [ {"counter": "calls", "window": "minute", "max": 600, "scope": "grant"} ] },
      "tools": {
        "img2img": { "limits": [ {"counter": "img2img_rate", "window": "minute", "max": 30, "scope": "grant"} ] },
        "create_charge": {
          "require": [ {"conditions": [{"path": "args.currency", "op": "in", "value": ["usd","eur"]}], "on_deny": "USD or EUR only"} ],
          "deny_if": [ {"conditions": [{"path": "args.amount", "op": "gt", "value": 50000}], "on_deny": "Over $500"} ],
          "limits":  [ {"counter": "daily_spend", "window": "day", "max": 1000000, "scope": "grant", "increment_from": "args.amount", "on_deny": "Daily budget spent"} ] },
        "list_customers": {} } }
  calls:
    - list_customers -> admit
    - 'create_charge {"currency":"gbp","amount":1} -> rule@/tools/create_charge/require/0: USD or EUR only'
    - 'create_charge {"currency":"gbp","amount":50001} -> rule@/tools/create_charge/deny_if/0: Over $500'
    - 'create_charge {"currency":"usd","amount":"50001"} -> rule@/tools/create_charge/deny_if/0: Over $500. args.amount is a string; the policy needs a number here'
    - 'x20 create_charge {"currency":"usd","amount":50000} -> admit 50000'
    - 'create_charge {"currency":"usd","amount":0.01} -> limit@/tools/create_charge/limits/daily_spend: Daily budget spent. Try again in 80000 s (about 22 hours).'
    - 'create_charge {"currency":"usd","amount":0} -> admit 0'
    - 'create_charge {"currency":"usd"} -> rule@/tools/create_charge/deny_if/0: Over $500. The call leaves out args.amount, so this rule applies: give that argument'
    - 'g=g2 create_charge {"currency":"usd","amount":0.000001} -> admit 0.000001'
    - 't=80000000 create_charge {"currency":"usd","amount":50000} -> admit 50000'
    - 'x30 img2img -> admit'
    - 'img2img -> limit@/tools/img2img/limits/img2img_rate: Limit of 30 per minute reached (grant). Try again in 20 s.'
    - 'x548 list_customers -> admit'
    - 'list_customers -> limit@/all_tools/limits/calls: Limit of 600 per minute reached (grant). Try again in 20 s.'
    - delete_account -> hidden

- case: the document of Intercept's description
  intercept: |
    version: "1"
    description: text
    default: allow            # allow (default) | deny
    hide: [delete_customer]
    tools:
      create_charge:
        rules:
          - name: max single charge          # required
            conditions: [{path: args.amount, op: lte, value: 50000}]
            on_deny: Single charge cannot exceed $500.00
          - name: daily cap
            conditions: [{path: state.create_charge.daily_spend, op: lte, value: 1000000}]
            state: {counter: daily_spend, window: day, increment_from: args.amount}
          - {name: hourly, rate_limit: 5/hour}
      drop: { rules: [{name: no, action: deny, on_deny: never}] }
      "*": { rules: [{name: global, rate_limit: 60/minute}] }
  calls:
    - 'create_charge {"amount":50001} -> rule@/tools/create_charge/rules/0: Single charge cannot exceed $500.00'
    - 'create_charge {} -> rule@/tools/create_charge/rules/0…'
    - 'x5 create_charge {"amount":50000} -> admit 50000'
    - 'g=other create_charge {"amount":1} -> limit@/tools/create_charge/rules/2: Rate limit of 5 per hour reached. Try again in 800 s (about 13 minutes).'
    - 'create_charge {"amount":-1} -> rule@/tools/create_charge/rules/1/state/increment_from: The policy''s rule "daily cap" refuses this call. args.amount cannot be counted: the amount is negative'
    - drop -> rule
    - 'x55 anything -> admit'
    - 'g=other else -> limit@/tools/*/rules/0: Rate limit of 60 per minute reached. Try again in 20 s.'
    - delete_customer -> hidden

- case: the document of the catalogue's description
  catalogue: |
    tools:
      flux_edit_image:
        rules:
          - action: allow            # allow | deny
            rate_limit: {max: 30, window: 60}     # window in SECONDS
      delete_everything:
        rules: [{action: deny, reason: Not for agents}]
  calls:
    - s=a x30 flux_edit_image -> admit
    - 's=a flux_edit_image -> limit@/tools/flux_edit_image/rules/0: Limit of 30 per minute reached (grant). Try again in 20 s.'
    - s=b flux_edit_image -> limit
    - g=other s=c flux_edit_image -> admit
    - 'delete_everything -> rule@/tools/delete_everything/rules/0: Not for agents'
    - other -> admit

- case: a rule whose limit is used up fails at its place
  intercept: |
    version: "1"
    tools:
      t:
        rules:
          - {name: rate, rate_limit: 1/minute, on_deny: slowly}
          - {name: shape, conditions: [{path: args.x, op: eq, value: 1}], on_deny: wrong x}
  catalogue: |
    default: deny
    tools:
      t:
        rules:
          - {rate_limit: {max: 1, window: 60}, reason: slowly}
          - {conditions: [{path: args.x, op: eq, value: 1}], reason: wrong x}
  calls:
    - 't {"x":2} -> rule@/tools/t/rules/1: wrong x'
    - 't {"x":1} -> admit'
    - 't {"x":2} -> limit@/tools/t/rules/0: slowly. Try again in 20 s.'

- case: in the native form rules come before limits
  native: |
    {"version":"1","default":"allow","tools":{"t":{
      "limits":[{"counter":"c","window":"minute","max":1,"on_deny":"slowly"}],
      "require":[{"conditions":[{"path":"args.x","op":"eq","value":1}],"on_deny":"wrong x"}]}}}
  calls:
    - 't {"x":1} -> admit'
    - 't {"x":2} -> rule@/tools/t/require/0: wrong x'
    - 't {"x":1} -> limit@/tools/t/limits/c: slowly. Try again in 20 s.'

- case: a deny wins in the catalogue wherever it stands, and every rate limit applies
  catalogue: |
    default: allow
    tools:
      a: {rules: [{rate_limit: {max: 1, window: 60}}, {action: deny, reason: never}]}
      b: {rules: [{rate_limit: {max: 3, window: 60}}, {rate_limit: {max: 2, window: 1}}]}
      "*": {rules: [{rate_limit: {max: 5, window: 3600}, reason: enough}]}
  calls:
    - 'a -> rule@/tools/a/rules/1: never'
    - x2 b -> admit
    - 'b -> limit@/tools/b/rules/1: Limit of 2 per second reached (grant). Try again in 1 s.'
    - t=1000 b -> admit
    - 't=2000 b -> limit@/tools/b/rules/0: Limit of 3 per minute reached (grant). Try again in 18 s.'
    - x2 c -> admit
    - 'c -> limit@/tools/*/rules/0: enough. Try again in 800 s (about 13 minutes).'

- case: a star's rules never rescue a tool that the default denies
  intercept: '{version: "1", default: deny, tools: {a: {rules: []}, "*": {rules: [{name: g, rate_limit: 2/minute}]}}}'
  catalogue: '{default: deny, tools: {a: {rules: []}, "*": {rules: [{rate_limit: {max: 2, window: 60}}]}}}'
  calls:
    - b -> default
    - x2 a -> admit
    - a -> limit

- case: fragments of older pages are read as what they mean
  catalogue: |
    petri_extend:
      rules:
      - rate_limit: 30/hour
    drop:
      rules:
      - action: deny
  calls:
    - s=1 x30 petri_extend -> admit
    - 's=1 petri_extend -> limit@/petri_extend/rules/0: Limit of 30 per hour reached (grant). Try again in 800 s (about 13 minutes).'
    - 'drop -> rule@/drop/rules/0: The policy denies this tool'
    - other -> admit

- case: state bounds, lte and lt
  intercept: |
    version: "1"
    tools:
      a: {rules: [{name: n, conditions: [{path: state.a.c, op: lte, value: 3}], state: {counter: c, window: hour}}]}
      b: {rules: [{name: n, conditions: [{path: state.b.c, op: lt, value: 3}], state: {counter: c, window: hour}}]}
      c: {rules: [{name: n, conditions: [{path: state.c.c, op: lt, value: 3}], state: {counter: c, window: hour, increment_from: args.n}}]}
      d: {rules: [{name: n, conditions: [{path: state.d.c, op: lte, value: 7}], state: {counter: c, window: hour, increment: 3}}]}
      e: {rules: [{name: n, conditions: [{path: state.e.c, op: lt, value: 1.5}, {path: state.e.c, op: lte, value: 9}], state: {counter: c, window: hour}}]}
      a.b: {rules: [{name: n, conditions: [{path: 'state["a.b"].c', op: lte, value: 1}], state: {counter: c, window: hour}}]}
  calls:
    - x3 a -> admit
    - 'a -> limit@/tools/a/rules/0: Limit of 3 per hour reached (server). Try again in 800 s (about 13 minutes).'
    - x2 b -> admit
    - 'b -> limit@/tools/b/rules/0: Limit of 2 per hour reached (server). Try again in 800 s (about 13 minutes).'
    - 'c {"n":2.999999} -> admit 2.999999'
    - 'c {"n":0.000001} -> limit'
    - x2 d -> admit 3
    - d -> limit
    - e -> admit
    - 'e -> limit@/tools/e/rules/0: Limit of 1.499999 per hour reached (server). Try again in 800 s (about 13 minutes).'
    - a.b -> admit
    - a.b -> limit

- case: the conditions around a counter keep their order
  intercept: |
    version: "1"
    tools:
      t:
        rules:
          - name: n
            on_deny: no
            conditions:
              - {path: args.x, op: exists, value: true}
              - {path: state.t.c, op: lte, value: 1}
              - {path: args.y, op: exists, value: true}
            state: {counter: c, window: hour}
  calls:
    - 't {"x":1} -> rule'
    - 't {"x":1,"y":1} -> admit'
    - 't {"y":1} -> rule'
    - 't {"x":1} -> limit'

- case: other rules' counters are read
  intercept: |
    version: "1"
    tools:
      order: {rules: [{name: n, conditions: [{path: state.order.n, op: lte, value: 100}], state: {counter: n, window: day}}]}
      ship: {rules: [{name: n, conditions: [{path: state.order.n, op: gte, value: 2}], on_deny: order first}]}
      stop: {rules: [{name: n, conditions: [{path: state._global.all, op: lt, value: 6}], on_deny: enough}]}
      "*": {rules: [{name: g, conditions: [{path: state._global.all, op: lte, value: 1000}], state: {counter: all, window: day}}]}
  calls:
    - order -> admit
    - 'ship -> rule@/tools/ship/rules/0: order first'
    - order -> admit
    - x3 ship -> admit
    - stop -> admit
    - 'stop -> rule@/tools/stop/rules/0: enough'

- case: a counter without a bound counts and never refuses
  intercept: |
    version: "1"
    tools:
      t: {rules: [{name: n, conditions: [{path: args.x, op: exists, value: true}], state: {counter: n, window: day}}]}
      u: {rules: [{name: n, conditions: [{path: state.t.n, op: lt, value: 3}]}]}
  calls:
    - 'x3 t {"x":1} -> admit'
    - u -> rule

- case: an amount over max can never fit and has no hint
  native: |
    {"version":"1","default":"allow","tools":{"t":{"limits":[
      {"counter":"c","window":"minute","max":10,"increment_from":"args.n","on_deny":"Too much"}]}}}
  intercept: |
    version: "1"
    tools:
      t:
        rules:
          - {name: n, conditions: [{path: state.t.c, op: lte, value: 10}], state: {counter: c, window: minute, increment_from: args.n}, on_deny: Too much}
  calls:
    - 't {"n":10.5} -> limit@/tools/t/…'
    - 't {"n":10} -> admit 10'
    - 't {"n":0.5} -> limit@/tools/t/…'

- case: an amount over max is told so
  native: |
    {"version":"1","default":"allow","tools":{"t":{"limits":[{"counter":"c","window":"minute","max":10,"increment_from":"args.n"}]}}}
  calls:
    - 't {"n":11} -> limit@/tools/t/limits/c: Limit of 10 per minute reached (grant). This amount can never fit into the limit of 10.'

- case: amounts that cannot be counted exactly are refused, never rounded, and charge nothing
  native: |
    {"version":"1","default":"allow","tools":{"t":{"limits":[{"counter":"c","window":"minute","max":10,"increment_from":"args.n","on_deny":"no"}]}}}
  calls:
    - 't {"n":-1} -> rule@/tools/t/limits/c/increment_from: no. args.n cannot be counted: the amount is negative'
    - 't {"n":-0.000001} -> rule'
    - 't {"n":0.0000001} -> rule'
    - 't {"n":1e400} -> rule'
    - 't {"n":1e-400} -> rule'
    - 't {"n":99999999999999999999} -> rule'
    - 't {"n":"5"} -> rule'
    - 't {"n":true} -> rule'
    - 't {"n":[5]} -> rule'
    - 't {"n":null} -> rule'
    - 't {} -> rule'
    - 't {"n":-0} -> admit 0'
    - 't {"n":9.999999} -> admit 9.999999'
    - 't {"n":0.000001} -> admit 0.000001'
    - 't {"n":0.000001} -> limit'

- case: an increment, whole or not
  native: |
    {"version":"1","default":"allow","tools":{
      "a":{"limits":[{"counter":"c","window":"minute","max":7,"increment":3}]},
      "b":{"limits":[{"counter":"c","window":"minute","max":1,"increment":0.4}]}}}
  calls:
    - x2 a -> admit 3
    - a -> limit
    - x2 b -> admit 0.4
    - 'b -> limit@/tools/b/limits/c: Limit of 1 per minute reached (grant). Try again in 20 s.'

- case: scopes
  native: |
    {"version":"1","default":"allow","tools":{
      "session":{"limits":[{"counter":"c","window":"hour","max":2,"scope":"session"}]},
      "grant":{"limits":[{"counter":"c","window":"hour","max":2}]},
      "server":{"limits":[{"counter":"c","window":"hour","max":2,"scope":"server"}]},
      "all":{"limits":[{"counter":"c","window":"hour","max":2,"scope":"all"}]}}}
  calls:
    - g=a s=1 x2 session -> admit
    - g=a s=1 session -> limit
    - g=a s=2 x2 session -> admit
    - g=a x2 session -> admit
    - g=a session -> limit
    - g=a s=1 x2 grant -> admit
    - g=a s=2 grant -> limit
    - g=b x2 grant -> admit
    - g=a server -> admit
    - g=b server -> admit
    - g=c server -> limit
    - g=a all -> admit
    - g=b all -> admit
    - 'g=c all -> limit@/tools/all/limits/c: Limit of 2 per hour reached (gateway). Try again in 800 s (about 13 minutes).'

- case: windows
  native: |
    {"version":"1","default":"allow","tools":{
      "s":{"limits":[{"counter":"c","window":"second","max":1}]},
      "n":{"limits":[{"counter":"c","window":"90s","max":1}]},
      "w":{"limits":[{"counter":"c","window":"week","max":1}]},
      "m":{"limits":[{"counter":"c","window":"month","max":1}]}}}
  calls:
    - s -> admit
    - 's -> limit@/tools/s/limits/c: Limit of 1 per second reached (grant). Try again in 1 s.'
    - t=1000 s -> admit
    - n -> admit
    - 't=79999 n -> limit@/tools/n/limits/c: Limit of 1 in 90s reached (grant). Try again in 1 s.'
    - t=80000 n -> admit
    - w -> admit
    - 'w -> limit@/tools/w/limits/c: Limit of 1 per week reached (grant). Try again in 80000 s (about 22 hours).'
    - t=80000000 w -> admit
    - m -> admit
    - 't=1808000000 m -> limit'

- case: a key splits a counter by value and type
  native: |
    {"version":"1","default":"allow","tools":{"t":{"limits":[
      {"counter":"each","window":"minute","max":1,"key":"args.id","keys_max":6,"on_deny":"one each"},
      {"counter":"sum","window":"minute","max":100}]}}}
  calls:
    - 't {"id":"5"} -> admit s:5'
    - 't {"id":"\u0035"} -> limit@/tools/t/limits/each: one each. Try again in 20 s.'
    - 't {"id":5} -> admit n:5'
    - 't {"id":5.0} -> limit'
    - 't {"id":50e-1} -> limit'
    - 't {"id":true} -> admit b:true'
    - 't {"id":"true"} -> admit s:true'
    - 't {"id":""} -> admit s:'
    - 't {"id":0.50} -> admit n:0.5'
    - 't {"id":"seventh"} -> rule@/tools/t/limits/each/key: one each. The limit has reached its number of different keys in this window'
    - 'g=g2 t {"id":"seventh"} -> admit s:seventh'
    - 't {"id":null} -> rule@/tools/t/limits/each/key: one each. args.id is missing, and the policy counts by it'
    - 't {} -> rule'
    - 't {"id":{}} -> rule'
    - 't {"id":["5"]} -> rule'
    - 't {"id":9007199254740993} -> rule'
    - 't {"id":"x","ID":"y"} -> rule'

- case: calls in flight
  native: |
    {"version":"1","default":"allow","tools":{"t":{"limits":[{"max_in_flight":2,"scope":"server"}]}}}
  calls:
    - x2 t -> admit
    - 't -> limit@/tools/t/limits/0: Limit of 2 calls in flight reached (server)'

- case: two counters of one name have ids by place
  native: |
    {"version":"1","default":"allow","tools":{"t":{"limits":[
      {"counter":"c","window":"minute","max":1},{"counter":"c","window":"hour","max":5},{"counter":"7","window":"hour","max":5}]}}}
  calls:
    - t -> admit
    - 't -> limit@/tools/t/limits/0: …'

- case: shadow records and forwards, and counts apart
  native: |
    {"version":"1","default":"deny","mode":"shadow","hide":["h"],"tools":{"t":{
      "deny_if":[{"conditions":[{"path":"args.x","op":"eq","value":1}],"on_deny":"no"}],
      "limits":[{"counter":"c","window":"minute","max":2}]}}}
  calls:
    - 't {"x":1} -> shadow rule@/tools/t/deny_if/0: no'
    - x2 t -> admit
    - 't -> shadow limit@/tools/t/limits/c: Limit of 2 per minute reached (grant). Try again in 20 s.'
    - 't -> shadow limit@/tools/t/limits/c: Limit of 2 per minute reached (grant). Try again in 20 s.'
    - 'h -> shadow hidden…'
    - 'u -> shadow default…'

- case: denial_detail keeps numbers out of sentences too
  native: |
    {"version":"1","default":"allow","denial_detail":"code","tools":{"t":{
      "limits":[{"counter":"c","window":"minute","max":1,"increment_from":"args.n"}],
      "deny_if":[{"conditions":[{"path":"args.x","op":"gt","value":41}]}]}}}
  calls:
    - 't {"n":2,"x":1} -> limit@/tools/t/limits/c: A limit of the policy is reached. This amount can never fit into the limit.'
    - 't {"n":1,"x":1} -> admit'
    - 't {"n":1,"x":1} -> limit@/tools/t/limits/c: A limit of the policy is reached. Try again in 20 s.'
    - 't {"x":42} -> rule@/tools/t/deny_if/0: A rule of the policy refuses this call'

- case: a rule without a message says what it wants
  native: |
    {"version":"1","default":"allow","tools":{"t":{
      "require":[{"conditions":[{"path":"args.c","op":"in","value":["usd","eur"]},{"path":"args.n","op":"lte","value":5}]}],
      "deny_if":[{"conditions":[{"path":"args.s","op":"regex","value":"^x"}]}]}}}
  calls:
    - 't {} -> rule@/tools/t/require/0: The policy requires that args.c is one of "usd", "eur" and args.n is at most 5'
    - 't {"s":"x"} -> rule@/tools/t/deny_if/0: The policy denies calls where args.s matches ^x'

- case: a number for which parsers differ is asked for as text
  native: |
    {"version":"1","default":"allow","tools":{"t":{"require":[{"conditions":[{"path":"args.n","op":"gt","value":0}],"on_deny":"no"}]}}}
  calls:
    - 't {"n":9007199254740993} -> rule@/tools/t/require/0: no. args.n is a number that parsers read differently (more than 15 digits, or too large): send it as a string'

- case: a denial says how the argument has to be sent
  native: |
    {"version":"1","default":"allow","tools":{
      "rules":{"deny_if":[{"conditions":[{"path":"args.opts.force","op":"eq","value":true}],"on_deny":"No force"},
                          {"conditions":[{"path":"args.items[*].price","op":"gt","value":9}],"on_deny":"Too dear"},
                          {"conditions":[{"path":"args.roles","op":"contains","value":"admin"}],"on_deny":"No admins"}]},
      "limits":{"limits":[{"counter":"sum","window":"hour","max":9,"increment_from":"args.order.n","on_deny":"Spent"},
                          {"counter":"each","window":"hour","max":9,"key":"args.order.id","on_deny":"Once"}]}}}
  calls:
    - 'rules {"opts":"{\"force\":true}"} -> rule@/tools/rules/deny_if/0: No force. args.opts.force leads through a string; send an object there'
    - 'rules {"Opts":{"force":true}} -> rule@/tools/rules/deny_if/0: No force. `Opts` differs from a key of args.opts.force only in case, `_` or `-`, and some servers read it: send the key once, spelled as in the path'
    - 'rules {"items":"[{\"price\":10}]"} -> rule@/tools/rules/deny_if/1: Too dear. args.items[*].price leads through a string; send an array there'
    - 'rules {"roles":"[\"admin\"]"} -> rule@/tools/rules/deny_if/2: No admins. args.roles is a string that servers may parse as an array; send an array instead'
    - 'limits {"order":"{\"n\":1}"} -> rule@/tools/limits/limits/sum/increment_from: Spent. args.order.n leads through a string; send an object there'
    - 'limits {"order":{"N":1,"id":"a"}} -> rule@/tools/limits/limits/sum/increment_from…'
    - 'limits {"order":{"n":1,"ID":"a"}} -> rule@/tools/limits/limits/each/key…'
    - 'limits {"order":{"n":1,"id":"[\"a\"]"}} -> rule@/tools/limits/limits/each/key: Once. args.order.id is a string that servers may parse as an array; send an array instead'
    - 'limits {"order":{"n":1,"id":"null"}} -> rule@/tools/limits/limits/each/key…'
    - 'limits {"order":{"n":1,"id":"a"}} -> admit s:a'
