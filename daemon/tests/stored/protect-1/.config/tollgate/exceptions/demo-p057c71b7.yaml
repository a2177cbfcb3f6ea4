# These tools pass the baseline's posture, each until the server's command or URL changes.
# Remove an item to be asked again.
version: 1
exceptions:
- tool: delete_customer
  command: c10a4a8d90c278fc
