# A gateway that joins the three voters of a.yaml, b.yaml and c.yaml as a lease client. docs/src/cluster.md, "Three nodes, one limit", has the commands.
# Everything is on loopback, and the grant's token is known to everybody: tg_dGhpcyB0b2tlbiBpcyBrbm93biB0byBldmVyeWJvZHk

listeners:
  - address: 127.0.0.1:7414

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
      path: ../../target/cluster-client.jsonl

admin:
  socket: ../../target/cluster/client.sock

# No load balancer needs time to notice that this node stops. Behind one, leave this out.
bounds:
  drain_delay: 0s

cluster:
  data_dir: ../../target/cluster/client
  name: client
  role: client
  join:
    peers: [127.0.0.1:7421, 127.0.0.1:7422, 127.0.0.1:7423]
    token: { file: ../../target/cluster/client.token }
