# The policy of demo.
# The baseline applies as well, and the running server follows a change at once.
version: "1"
default: allow
