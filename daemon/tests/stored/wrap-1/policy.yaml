version: "1"
default: allow
tools:
  echo:
    limits:
      - { counter: calls, window: 366d, max: 5 }
      - { counter: each, window: month, max: 2, key: args.message }
