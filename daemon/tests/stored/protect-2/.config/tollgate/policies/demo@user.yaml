# The policy of demo.
# The baseline applies as well, and the running server follows a change at once.
version: "1"
default: allow
exceptions:
- tool: delete_customer
  client: Cursor
  target:
    entry: b6808d89c8cecbc1dbbed8ee6ff8c441
    values: 3228323c67bed5c1dcb9f2c8d1d71bd0
