# The second of three voters on one machine: it joins the first. docs/src/cluster.md, "Three nodes, one limit", has the commands.
# Everything is on loopback, and the grant's token is known to everybody: tg_dGhpcyB0b2tlbiBpcyBrbm93biB0byBldmVyeWJvZHk

listeners:
  - address: 127.0.0.1:7412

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
      path: ../../target/cluster-b.jsonl

admin:
  socket: ../../target/cluster/b.sock

# No load balancer needs time to notice that this node stops. Behind one, leave this out.
bounds:
  drain_delay: 0s

cluster:
  data_dir: ../../target/cluster/b
  name: b
  listen: 127.0.0.1:7422
  join:
    peers: [127.0.0.1:7421, 127.0.0.1:7423]
    token: { file: ../../target/cluster/b.token }
