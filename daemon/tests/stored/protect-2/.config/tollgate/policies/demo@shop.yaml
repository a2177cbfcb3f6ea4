# The policy of demo in ~/shop, its worktrees and other clones.
# The baseline applies as well, and the running server follows a change at once.
version: "1"
default: allow
hide: [echo]
