# Samples for daemon/src/cli/check/every_key, which explains these keys.
harmless: [
  .grants.label, .log*, .runtimes, .telemetry*, .reload_interval, .baseline.audit_args, .grants.moved, .grants.hold_max,
  .bounds.*_timeout, .bounds.call_life, .bounds.drain_delay, .bounds.list_wait, .bounds.upstream_idle,
  .cluster.backups*, .endpoints*, .audit.queue, .servers.*timeout, .servers.*list_ttl, .servers.limits.on_deny, .servers.limits.wait,
]
not_compared: [
  # Where a node runs, how large it is, and whom it informs.
  .admin*, .approvals.dashboard, .approvals.notify*, .audit*, .bounds*, .data_dir, .hosts, .identity_secret*, .listeners*,
  .log*, .origins, .reload_interval, .runtimes, .telemetry*,
  # Its place in the cluster.
  .cluster.admit*, .cluster.advertise, .cluster.backups*, .cluster.commands_from_cluster, .cluster.data_dir,
  .cluster.freshness_max, .cluster.join*, .cluster.listen, .cluster.name, .cluster.remove_clients_after, .cluster.role,
  # The paths, secrets and sizes of its machine.
  "*.ca_file", "*.client_secret*", "*.proxy", .auth.jwks, .auth.vault_key*, .servers.calls, .servers.cert_file,
  .servers.client_key_file, .servers.cpu, .servers.dir, .servers.files, .servers.key_file, .servers.memory,
  .servers.processes_max, .servers.user*, "*.headers.env", "*.headers.file", "*.headers.prefix", "*.headers.sealed",
  .servers.env.*,
  # These decide no call.
  .grants.label, .grants.moved,
]
# Only a stored grant has `replaces`, `rank`, `extends`, `lifts` or `moved: true`.
fixed: [Grant.replaces, Grant.rank, Grant.extends, Grant.lifts]
values:
  address: ["127.0.0.1:7500"]
  certificate_sha256: ["sha256:9999999999999999999999999999999999999999999999999999999999999999"]
  token_sha256: ["sha256:9999999999999999999999999999999999999999999999999999999999999999"]
  expires: ["2020-01-01T00:00:00Z", "2040-01-01T00:00:00Z"]
  until: ["2040-01-01T00:00:00Z"]
  file: [files/open.yaml, { path: other.log }]
  syslog: [{ socket: /run/log }]
  secret: [{ env: OTHER }]
  policies: [{ p: { file: files/closed.yaml } }]
  ca_file: [ca.pem]
  proxy: ["http://user:hush@proxy.example.com:3128"]
  timeout: [7s]
  window: [week]
  times: [args.pages]
documents:
  # Tokens, sets and marks. A changed text gets a 1 at its end, so the policy p becomes p1.
  - servers: { s: { url: "https://s.example.com" }, st: { url: "https://t.example.com" } }
    policies:
      p: { inline: { version: "1", default: allow, all_tools: { deny_if: [{ after: untrusted }] } } }
      p1: { file: files/open.yaml }
    access: { a: { servers: { "s*": p, "*s": p1 }, except: [st] } }
    grants:
      - { id: reader, label: Reader, client: laptop, token_sha256: "sha256:1111111111111111111111111111111111111111111111111111111111111111", access: a, servers: { s: null } }
      - { id: writer, client: laptop, token_sha256: "sha256:2222222222222222222222222222222222222222222222222222222222222222", access: a, expires: "2035-01-01T00:00:00Z" }
  - servers: { s: { url: "https://s.example.com" } }
    policies: { p: { file: files/open.yaml } }
    grants:
      - id: g
        token_sha256: "sha256:1111111111111111111111111111111111111111111111111111111111111111"
        former_tokens: [{ token_sha256: "sha256:2222222222222222222222222222222222222222222222222222222222222222", until: "2020-01-01T00:00:00Z" }]
        servers: { s: p }
    grants_files: [files/grants.yaml]
    baseline:
      posture: ask
      except: [{ server: s, tool: delete }, { server: s, unmask: preview }]
      mask: [{ in: args, find: card, action: deny }]
      scan: [{ with: g }]
      result_max: 1MiB
      audit_args: true
  # People, who pass on from one grant to the next.
  - auth: { issuer: "https://id.example.com" }
    servers: { s: { url: "https://s.example.com" }, t: { url: "https://t.example.com" } }
    policies: { p: { file: files/closed.yaml }, p1: { file: files/open.yaml } }
    grants:
      - { id: left, who: { sub: ann }, revoked: true }
      - { id: interns, who: { groups: interns }, servers: { s: p, t: null }, expires: "2035-01-01T00:00:00Z" }
      - { id: staff, who: { groups: staff }, servers: { s: p1, t: p1 } }
  # A server's own limits.
  - servers:
      s:
        url: "https://s.example.com"
        limits:
          - { tools: [send], counter: quota, window: minute, max: 60, rolling: true, wait: 5s, on_unreachable: deny, on_deny: Later. }
          - { max_in_flight: 4 }
  # Budgets and restrictions.
  - auth: { issuer: "https://id.example.com", url: "https://gate.example.com", client_id: gate, own_tokens: true, clients: [loopback] }
    servers: { s: { url: "https://s.example.com", prices: { send: { price: 2, times: args.count, default: 2 } } } }
    policies: { p: { file: files/open.yaml }, p1: { file: files/closed.yaml } }
    grants:
      - { id: staff, who: { groups: staff }, servers: { s: p }, budget: { max: 50, per_person: 5, window: day } }
      - { id: interns, who: { groups: interns }, restricts: true, servers: { "*": p1 } }
  - auth:
      issuer: https://id.example.com
      url: https://gate.example.com
      audience: gate
      scopes: mcp
      subject: email
      client_id: gate
      client_secret: hush
      lend: { client_id: shared, client_secret: hush }
      oauth_params: { key: hush }
      vault_key: { env: VAULT_KEY }
  - auth: { issuer: "https://id.example.com", jwks: "https://id.example.com/keys" }
  - auth: { issuer: "https://id.example.com", url: "https://gate.example.com", client_id: gate }
    admin:
      socket: /run/tollgate/admin.sock
      tcp: { address: "127.0.0.1:7421", token_sha256: "sha256:1111111111111111111111111111111111111111111111111111111111111111", tls: { cert: a.crt, key: a.key, client_ca: ca.pem } }
      people:
        - { name: ann, role: approver, token_sha256: "sha256:2222222222222222222222222222222222222222222222222222222222222222" }
        - { name: staff, role: viewer, who: { groups: staff } }
  - auth: { issuer: "https://id.example.com", url: "https://gate.example.com", client_id: gate, vault_key: { env: KEY } }
    servers:
      s:
        url: https://s.example.com/mcp?key=hush
        headers:
          X-Plain: hush
          X-Sealed: { sealed: hush, prefix: "Bearer " }
          X-File: { file: key }
          X-User: { claim: email, prefix: user- }
          X-Own: { personal: key }
        forward_headers: [X-Trace]
        cert_file: s.crt
        key_file: s.key
  - auth: { issuer: "https://id.example.com", url: "https://gate.example.com", client_id: gate, vault_key: { env: KEY } }
    servers:
      s:
        url: https://s.example.com
        oauth: person
        client_id: gate
        client_secret: hush
        scopes: read
        issuer: https://login.example.com
        audience: s
        oauth_params: { key: hush }
        authorization_endpoint: https://login.example.com/authorize
        token_endpoint: https://login.example.com/token
        registration_endpoint: https://login.example.com/register
        revocation_endpoint: https://login.example.com/revoke
  - servers:
      s: { url: "https://s.example.com", oauth: client, issuer: "https://login.example.com", client_id: gate, client_key_file: s.key, client_key_id: one }
  - servers:
      s:
        command: cat
        args: [hush]
        env: { KEY: hush }
        pass_env: [TZ]
        dir: work
        user: { uid: 1000, gid: 1000 }
        processes_max: 4
        memory: 1GiB
        cpu: 1h
        files: 100
        calls: 10
        list_ttl: 1m
        prefix: own
        extra_methods: [own/ping]
        webhook_origins: ["https://hooks.example.com"]
        tools: { send: { name: post, title: Post, description: Posts, schema_descriptions: false, annotations: { readOnlyHint: true } } }
    endpoints: { some: { servers: [s] } }
  - listeners:
      - address: 127.0.0.1:7420
        tls: { cert: l.crt, key: l.key, client_ca: ca.pem }
        serve: [mcp]
        proxy_protocol: [10.0.0.0/8]
        trusted_proxies: [10.0.0.0/8]
    hosts: [gate.example.com]
    origins: ["https://app.example.com"]
    identity_secret: { env: IDENTITY }
    data_dir: data
    runtimes: 2
    reload_interval: 5s
    log: { level: info }
  - approvals:
      hold: 10s
      dashboard: https://admin.example.com
      notify: [{ url: "https://hooks.example.com/hush", secret: { env: HOOK }, events: [approvals] }]
    deciders:
      d: { url: "https://d.example.com/hush", headers: { X-Key: hush }, cache: 5s, words: { tool: action } }
    scanners:
      g: { url: "https://g.example.com/hush", api: nemo, config_id: names, objects_to: Call Ann Lee., headers: { X-Key: hush }, timeout: 5s, text_max: 1MiB }
      h: { url: "https://h.example.com", api: litellm }
    telemetry: { otlp: "https://spans.example.com/hush", sample: 0.5, service: gate, headers: { X-Key: hush }, queue: 1000 }
  - cluster:
      data_dir: data
      name: a
      listen: 127.0.0.1:7422
      advertise: a.example.com:7422
      join: { peers: ["b.example.com:742"], secret: { env: JOIN } }
      admit: { voters: { env: VOTERS }, clients: { env: CLIENTS } }
      remove_clients_after: 1h
      freshness_max: 1m
      when_silent: deny
      backups: { dir: backups, every: 2h, keep: 3 }
  - cluster: { listen: "127.0.0.1:7422", join: { peers: ["b.example.com:742"], token: { env: JOIN } } }
  - audit: { queue: 5000, sink: { file: { path: audit.log, rotate_bytes: 16MiB, rotate_age: 1h, keep: 3, min_free: 1GiB } } }
  - audit: { sink: { syslog: { socket: /dev/log } } }
  - audit: { sink: { syslog: { udp: "127.0.0.1:514" } } }
  - audit: { sink: { syslog: { tcp: "127.0.0.1:514" } } }
  - cluster: { listen: "127.0.0.1:7422", advertise: "a:7422", join: { peers: ["a:7422", "b:7422", "c:7422"], secret: { env: JOIN } } }
  - access: { a: { servers: { "*": null } } }
  - bounds: { batch: 10 }
