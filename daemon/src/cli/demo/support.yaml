version: "1"
default: deny
tools:
  list_customers:
    limits:
      - { counter: calls, window: minute, max: 240, scope: grant }
  delete_customer:
    approve:
      - message: A customer would be deleted
