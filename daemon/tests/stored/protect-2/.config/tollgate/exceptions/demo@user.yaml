# These tools pass the baseline's posture, each in one clone and its worktrees, until the entry's
# command, URL or variables change. Remove an item to be asked again.
version: 2
exceptions:
- tool: delete_customer
  client: Cursor
  target:
    entry: b6808d89c8cecbc1dbbed8ee6ff8c441
    values: 3228323c67bed5c1dcb9f2c8d1d71bd0
