# The revision that release 597c760 gives each policy, as its `tollgate check FILE` prints it. Audit lines name a policy
# by its revision, so a value here changes only when the document changes or its meaning is corrected.
# The policies with a window of a minute or less have the revision of their rolling form, and the
# catalogue's have that of limits for each grant. A native limit with `scope: server` or `all` has its earlier
# meaning, and so its revision, with `refund_on: [rejected]`.
# A case is a `file` of config/policies or a `document`; together the documents have every key of the three formats.

- {file: flux_edit_image.yaml, revision: "a07d5a491dffe080"}
- {file: flux_generate_image.yaml, revision: "0c15ae1a0fd8276c"}
- {file: generate_image.yaml, revision: "c569f16bf85be8c0"}
- {file: img2img.json, revision: "a25991e1062013b1"}
- {file: inpaint.json, revision: "6b6602d6968bf793"}
- {file: payments.json, revision: "d85964ac7d81de11"}
- {file: payments.yaml, revision: "52cc1ef71482cda8"}
# Release 0.3.0 is the first that reads this one.
- {file: rolling.yaml, revision: "22514e652781e2c0"}

- case: native, nothing but what is required
  revision: "b4957ebbc17958d6"
  document: '{"version": "1", "default": "deny"}'

- case: native, every operator and form of path
  revision: "8f0321bc89c81723"
  document: |
    version: "1"
    default: allow
    tools:
      t:
        require:
          - on_deny: "Équal \"only\""
            conditions:
              - {path: args.a, op: eq, value: text}
              - {path: args.b.c, op: neq, value: true}
              - {path: args.items.0, op: in, value: [1, 2.5, x, false]}
              - {path: 'args.items[*].price', op: not_in, value: [-3, 1e3]}
              - {path: 'args["a.b"]', op: exists, value: true}
          - conditions:
              - {path: args.n, op: lt, value: 100}
              - {path: args.n, op: gt, value: -0.125}
              - {path: args.m, op: lte, value: 123456789012345}
              - {path: args.m, op: gte, value: 1.50}
        deny_if:
          - conditions:
              - {path: args.s, op: regex, value: '(?i)^drop\s+table'}
              - {path: args.s, op: contains, value: secret}
              - {path: args.list, op: contains, value: 7}
              - {path: args.force, op: exists, value: false}
          - conditions: [{path: args.file, op: within, value: /srv/data/}]
      never:
        deny_if: [{conditions: [], on_deny: Never}]

- case: native, every kind of limit
  revision: "c89fa6adde4e20a5"
  document: |
    version: "1"
    default: deny
    all_tools:
      require: [{conditions: [{path: args.user, op: exists, value: true}]}]
      limits:
        - {counter: calls, window: second, max: 10}
        - {max_in_flight: 4}
    tools:
      "read_*": {}
      t:
        limits:
          - {counter: a, window: minute, max: 5, scope: session, on_deny: Slow down}
          - {counter: b, window: hour, max: 50, scope: grant, increment: 2}
          - {counter: c, window: day, max: 12.5, scope: server, increment_from: args.amount, refund_on: [rejected]}
          - {counter: d, window: week, max: 7, scope: all, increment: 0.25, refund_on: [rejected]}
          - {counter: e, window: month, max: 3, key: args.account}
          - {counter: f, window: 90s, max: 3, key: args.account, keys_max: 10, on_unreachable: allow}
          - {counter: g, window: 15m, max: 0, on_unreachable: deny, refund_on: []}
          - {counter: h, window: 12h, max: 9, refund_on: [invalid_params, tool_error], refund_max: 2}
          - {counter: i, window: 2d, max: 9, refund_on: [rpc_error, http_5xx]}
          - {max_in_flight: 2, scope: server, on_deny: Busy}

- case: native, the switches that are not the default, and all_tools last
  revision: "382119ea67156837"
  document: |
    version: "1"
    default: deny
    mode: shadow
    list_denied: show
    denial_detail: code
    hide: [drop, "admin_*"]
    methods: {allow: ["resources/*", prompts/list]}
    tools: {t: {}}
    all_tools: {deny_if: [{conditions: [{path: args.force, op: eq, value: true}]}]}

- case: native, the defaults written out, and denied methods
  revision: "6cecf5ba2e387b74"
  document: |
    version: "1"
    default: allow
    mode: enforce
    list_denied: hide
    denial_detail: full
    methods: {deny: [resources/read, "prompts/*"]}

- case: Intercept, every kind of rule
  revision: "9f0be25111700361"
  document: |
    version: "1"
    description: Every kind of rule
    default: deny
    hide: [drop, "admin_*"]
    tools:
      "*":
        rules:
          - {name: global, rate_limit: 60/minute}
          - name: in all
            conditions: [{path: state._global.total, op: lt, value: 500}]
            state: {counter: total, window: hour}
      free: {rules: []}
      never:
        rules: [{name: never, action: deny, on_deny: Never}]
      t:
        rules:
          - {name: daily, rate_limit: 5/day, on_deny: Tomorrow}
          - name: arguments
            action: evaluate
            conditions:
              - {path: args.a, op: eq, value: text}
              - {path: args.b, op: neq, value: 1}
              - {path: args.c, op: in, value: [x, 2]}
              - {path: args.d, op: not_in, value: [true]}
              - {path: args.e, op: lt, value: 10}
              - {path: args.e, op: gt, value: 0}
              - {path: args.f, op: gte, value: 0.5}
              - {path: args.g, op: regex, value: '^a+$'}
              - {path: args.h, op: contains, value: b}
              - {path: args.i, op: exists, value: true}
              - {path: args.j, op: within, value: /srv}
          - name: spend
            conditions: [{path: state.t.spend, op: lte, value: 99.5}]
            state: {counter: spend, window: day, increment_from: args.amount}
          - name: weight
            conditions: [{path: state.t.weight, op: lte, value: 30}]
            state: {counter: weight, window: minute, increment: 3}
      other:
        rules:
          - name: after spending
            conditions: [{path: state.t.spend, op: gte, value: 1}]

- case: Intercept, the default left out and the rules for every tool last
  revision: "4e63faf46c860016"
  document: |
    version: "1"
    tools:
      t: {rules: [{name: hourly, rate_limit: 100/hour}]}
      "*": {rules: [{name: user, conditions: [{path: args.user, op: exists, value: true}]}]}

- case: catalogue, every kind of rule
  revision: "f710b9b8e757fa5a"
  document: |
    default: deny
    tools:
      "*":
        rules: [{rate_limit: {max: 100, window: 3600}}]
      never:
        rules: [{action: deny, reason: Never}]
      "read_*":
        rules: [{action: allow}]
      t:
        rules:
          - action: allow
            reason: Small ones only
            rate_limit: {max: 30, window: 1.5}
            conditions:
              - {path: args.amount, op: lte, value: 500}
              - {path: args.currency, op: in, value: [usd, eur]}

- case: catalogue, a fragment without `tools` and with a rate as text
  revision: "b8b7f8cf0fc38bf1"
  document: |
    t:
      rules:
        - {action: allow, rate_limit: 30/hour}
