version: "1"
default: deny
tools:
  create_charge:
    require:
      - conditions: [{ path: args.currency, op: in, value: [usd, eur] }]
        on_deny: USD or EUR only
      - conditions: [{ path: args.amount, op: exists, value: true }]
        on_deny: A charge needs an amount
    deny_if:
      - conditions: [{ path: args.amount, op: gt, value: 50000 }]
        on_deny: Over $500
    approve:
      - conditions: [{ path: args.amount, op: gt, value: 20000 }]
        message: Charge over $200
    limits:
      - { counter: spend, window: minute, max: 110000, scope: grant, increment_from: args.amount }
  list_customers:
    limits:
      - { counter: exports, window: day, max: 5, scope: grant, on_deny: Five exports a day }
