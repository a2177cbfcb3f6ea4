# The first of three voters on one machine: `tollgate cluster init` makes it the first node. docs/src/cluster.md, "Three nodes, one limit", has the commands.
# Everything is on loopback, and the grant's token is known to everybody: tg_dGhpcyB0b2tlbiBpcyBrbm93biB0byBldmVyeWJvZHk

listeners:
  - address: 127.0.0.1:7411

# `tollgate demo server --listen 127.0.0.1:7430` starts it.
servers:
  images:
    url: http://127.0.0.1:7430/mcp

# 30 calls a minute and grant, on all nodes together.
policies:
  images:
    file: ../policies/img2img.json

grants:
  - id: agent
    token_sha256: sha256:34cc093394432653d77dc953c60b922c4fad4b952fa963d2ed79343b6d957540
    servers:
      images: images

# The terminal shows what happens to the node.
audit:
  sink:
    file:
      path: ../../target/cluster-a.jsonl

admin:
  socket: ../../target/cluster/a.sock

# No load balancer needs time to notice that this node stops. Behind one, leave this out.
bounds:
  drain_delay: 0s

cluster:
  data_dir: ../../target/cluster/a
  name: a
  listen: 127.0.0.1:7421
  # Not used by `tollgate cluster init`: it is how this node comes back should its data be lost, and it keeps an empty
  # data directory from becoming a cluster of its own.
  join:
    peers: [127.0.0.1:7422, 127.0.0.1:7423]
    token: { file: ../../target/cluster/a.token }
