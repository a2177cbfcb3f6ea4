version: "1"
default: allow
tools:
  list_orders: { limits: [{ max_in_flight: 1 }] }
exceptions:
  - tool: delete_order
    client: "Claude Code"
    target:
      entry: "54e227b01fe2ff6d8d4da0bb2e8afcc2"
      values: "hook plugin plugin:shop:till"
