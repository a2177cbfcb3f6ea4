# Every key of Tollgate's configuration. What is written here is the default wherever there is one; keys that need files,
# secrets or privileges of yours are comments without a space behind the `#`. Relative paths start at the directory
# of this file. `tollgate check config/full.yaml` shows what it means.

# Where clients connect. Default: one plain listener at `127.0.0.1:7420`.
listeners:
  # IP address and port, e.g. `127.0.0.1:7420` or `[::1]:7420`; port 0 takes a free one. Required.
  - address: 127.0.0.1:7420
    # What is served here: `mcp` (`/mcp/<server>`), `health` (`/healthz`, `/readyz`), `metrics` (`/metrics`). Default:
    # all three on loopback, `mcp` and `health` elsewhere.
    serve: [mcp, health, metrics]
    # Addresses and networks, e.g. `10.0.0.0/24`, of load balancers that begin each connection with the PROXY protocol,
    # version 1 or 2. Default: none.
    proxy_protocol: []
    # Addresses and networks of HTTP proxies, such as an ingress, whose `X-Forwarded-For` names the client. Default: none,
    # so that header is not read.
    trusted_proxies: []
    # Allows a listener without TLS off loopback, where tokens can be read on the way. Default: false.
    insecure: false
    # TLS. Default: none.
    #tls:
      # PEM file with the certificate chain, the server's own first. Required.
      #cert: tls/chain.pem
      # PEM file with the private key. Required.
      #key: tls/key.pem
      # PEM file with the authorities whose client certificates are accepted. Default: no client certificates
      # are requested.
      #client_ca: tls/clients.pem
      # Whether a client must have a certificate where `client_ca` is set. Default: `required`.
      #client_auth: required

# The MCP servers behind the gateway by name (1 to 64 of `A-Z a-z 0-9 _ . -`); each is served at `/mcp/<name>`.
# Default: none.
servers:
  tickets:
    # `http` or `https` URL, of streamable HTTP or of HTTP+SSE. Default: none; a server has this or `command`.
    url: https://tickets.example.com/mcp
    # What `url` speaks: `http` (streamable HTTP), `sse` (HTTP+SSE), or `auto` to find out. Default: `auto`.
    transport: auto
    # Headers added to every request to `url`. Default: none.
    headers:
      X-Team: support
      #Authorization: { env: TICKETS_TOKEN, prefix: "Bearer " }
      # A stored server can also have a secret that the dashboard has encrypted, as `{ sealed: … }`.
      # A claim of the caller's token, and a key that each caller enters.
      #X-User: { claim: sub }
      #X-Api-Key: { personal: "Your API key" }
    # Headers of the client that are passed on to `url`, at most 32. Default: none.
    #forward_headers: [X-Tenant]
    # Whose OAuth token `url` gets: `client`, `shared`, `person`, `exchange`, `on_behalf_of` or `id_jag`. Default: none.
    #oauth: shared
    # The gateway's client at the authorization server, with its secret or its private key. Default: it registers one.
    #client_id: tollgate
    #client_secret: { env: TICKETS_CLIENT_SECRET }
    #client_key_file: tls/client.key
    # The `kid` of that key, and what it signs as `aud`: `issuer` or `endpoint`. Default: none, and as `provider` needs.
    #client_key_id: key-1
    #client_assertion_audience: endpoint
    # Where the secret is sent: `basic` or `post`. Default: as the metadata say, else `basic`.
    #client_auth: post
    # The scopes that are asked for. Default: those that the server names.
    #scopes: [read]
    # The authorization server that you vouch for. Default: the one that the server names.
    #issuer: https://login.example.com
    # The `audience` that tokens are asked for, at authorization servers that want one. Default: none.
    #audience: tickets
    # The product that the issuer runs, on a domain of your own. Default: as the issuer's host says.
    #provider: okta
    # Parameters that are added to OAuth requests, or with `null` removed. Default: none.
    #oauth_params: { access_type: offline, resource: null }
    # The endpoints of the authorization server. Default: from its metadata.
    #authorization_endpoint: https://login.example.com/authorize
    #token_endpoint: https://login.example.com/token
    #registration_endpoint: https://login.example.com/register
    #revocation_endpoint: https://login.example.com/revoke
    # PEM file with the authorities to trust for `url` instead of the system's. Default: the system's.
    #ca_file: tls/tickets-ca.pem
    # PEM file with the client certificate that `url` is shown, and its chain. Default: none.
    #cert_file: tls/gateway.pem
    # PEM file with the private key of that certificate. Default: the key is in `cert_file`.
    #key_file: tls/gateway.key
    # The way to `url`: the URL of an HTTP proxy, `env` (as HTTPS_PROXY, HTTP_PROXY and NO_PROXY say) or `none`. Default: `none`.
    proxy: none
    # For whom it remembers something between calls: `none` (all grants share a connection or process), `grant` (clients without
    # a session share one), `session` (only clients with a session get the server) or `client` (the same, and `/mcp` makes the
    # others begin one). Default: `grant`.
    state: grant
    # What the names of its tools, prompts and events begin with at `/mcp`, up to 32 of `A-Z a-z 0-9 _ -`; `""` for none. Default: its name.
    prefix: tickets
    # Methods passed on although the MCP versions that Tollgate knows do not have them, at most 64. Default: none.
    extra_methods: []
    # The origins to which it may post events for an agent, such as `https://hooks.example.com`, at most 64. Default: none.
    webhook_origins: []
    # Whose roots (directories that a server may work in) it is told: `none`, or those of its `client`, which can name any
    # directory. Default: `none`.
    roots: none
    # Timeout of one call, at least `100ms`; each report of progress renews it. Default: `bounds.upstream_timeout`.
    timeout: 5m
    # Most calls in flight, at least 1. Default: `bounds.calls_server`.
    calls: 1024
    # What becomes of a tool, a prompt or instructions that differ from those that were seen first: `watch` reports them,
    # `enforce` also withholds them until an operator accepts them, and `off` compares nothing. Default: `watch`.
    pin: watch
    # For how long `/mcp` shows its lists again without asking it; `0s` for never. Default: as its own hints say.
    list_ttl: 5m
    # What a call costs, by a tool's own name or by a pattern; at most 1,000. Default: every tool is free.
    #prices: { "export_*": 0.25, translate_tickets: { price: 0.04, times: args.count } }
    # What it can bear from all grants together: requests in a window, or calls in flight; at most 32. Default: none.
    #limits:
      #- { counter: quota, window: minute, max: 600, rolling: true, on_unreachable: deny, on_deny: "The help desk is busy." }
      #- { tools: "export_*", max_in_flight: 1, wait: 30s }
    # Overrides by a tool's own name, which policies and the audit trail keep; at most 1,000. Default: none.
    #tools:
      #search_tickets:
        # The name by which agents call it, up to 128 of `A-Z a-z 0-9 _ - .`. Default: its own.
        #name: search
        # Its title and its description, at most 64 KiB each. Default: its own.
        #title: Search
        #description: Finds tickets by the words in their title.
        # Values for `readOnlyHint`, `destructiveHint`, `idempotentHint` and `openWorldHint`. Default: its own.
        #annotations: { readOnlyHint: true }
        # Whether its schemas keep their descriptions, titles, examples, defaults and unknown keywords. Default: `true`.
        #schema_descriptions: false
  images:
    # Program to start, found in PATH when it holds no `/`. Default: none; a server has this or `url`.
    command: uvx
    # Its arguments. Default: none.
    args: [mcp-flux-pro]
    # Its environment beyond PATH, LANG, HOME, TMPDIR, USER and LOGNAME. Default: none.
    env:
      LOG_LEVEL: info
      #ACEDATACLOUD_API_TOKEN: { file: secrets/acedatacloud }
    # Names of the gateway's environment variables that are passed on. Default: none.
    pass_env: []
    # Its working directory. Default: its home; with `same_user` the gateway's.
    dir: .
    # How processes are shared: `session` = one a session, `shared` = the same as `state: none`. Default: as `state` says.
    processes: session
    # Most processes at once, at least 1. Default: `bounds.processes_server`.
    processes_max: 32
    # Numeric user and group to run as, neither root nor the gateway's. Default: a user that no other server has.
    #user: { uid: 10002, gid: 10002 }
    # Whether it runs as the gateway's user, who can read all secrets and change grants. Default: false.
    same_user: false
    # Most memory of a process (on Linux its private writable memory), at least `16MiB`. Default: not limited.
    memory: 2GiB
    # Most processor time of a process, whole seconds, at least `1s`. Default: not limited.
    cpu: 10m
    # Most open files of a process, at least 16. Default: 1024.
    files: 256

# Paths for several servers by name, each served at `/mcp/<name>`. `/mcp` always has all servers of a grant. Default: none.
endpoints:
  desk:
    # Its servers. A caller gets those that its grant covers. Default: all.
    servers: [tickets, images]
    # Whether it lists only `find_tools` and `call_tool`, with which an agent finds and calls the others. Default: false.
    search: false

# Policies by name (1 to 64 of `A-Z a-z 0-9 _ . -`). Default: none.
policies:
  support:
    # The policy's document itself. Default: none.
    inline:
      version: "1"
      default: deny
      tools:
        search_tickets: {}
        create_ticket:
          limits:
            - { counter: created, window: hour, max: 20, scope: grant }
  images:
    # A file with the policy's document. Default: none.
    file: policies/flux_generate_image.yaml

# Rules for every grant on every server, beside the grant's own policy. Default: none.
#baseline:
  # What is restricted by the risk of each call: `open`, `ask` or `read-only`. Default: `open`.
  #posture: ask
  # Masks, as under `all_tools` in a policy. Default: none.
  #mask: [{ find: [secrets] }]
  # Outside scanners that read every call, as under `all_tools` in a policy. Default: none.
  #scan: [{ with: guard, marks: [untrusted] }]
  # The size at which a result is cut, `1KiB` to `1GiB`. Default: none.
  #result_max: 2MiB
  # Whether the audit trail keeps the arguments of each call: `true`, or a list of paths. Default: `false`.
  #audit_args: true
  # What this posture or these masks do not apply to, at most 1,000. Default: none.
  #except:
    # The name of one server. Required.
    #- server: tickets
      # The tool's own name, or a pattern with `*`. Default: none.
      #tool: delete_ticket
    #- server: tickets
      # In the place of `tool`: a field that is not masked, or `"*"` for the whole server. Default: none.
      #unmask: preview_token

# Outside decision servers by name (up to 32 of `a-z 0-9 _ -`), for `authorize` in policies; at most 16. Default: none.
#deciders:
  #cerbos:
    # Its endpoint for AuthZEN's evaluation API. A URL without a path gets `/access/v1/evaluation`. Required.
    #url: http://127.0.0.1:3592
    # Headers added to every request. Default: none.
    #headers: { Authorization: { env: PDP_TOKEN, prefix: "Bearer " } }
    # How long a call waits for its answer, `10ms` to `30s`. Default: `2s`.
    #timeout: 2s
    # For how long a node uses an answer for equal questions, at most `1h`. Default: `0s`, not at all.
    #cache: 0s
    # Other words for the question, by the usual ones. Default: none.
    #words: { person: user, tools/call: call }
    # Percent-encodes the ids of the subject and the resource. Default: `false`.
    #encode_ids: false
    # An outbound proxy, as for a server. Default: `none`.
    #proxy: none
    # PEM file with the authorities to trust instead of the system's. Default: the system's.
    #ca_file: tls/pdp-ca.pem

# Outside scanners by name (up to 32 of `a-z 0-9 _ -`), for `scan` in policies; at most 16. Default: none.
#scanners:
  #guard:
    # Its base URL, to which the path of its API is added. Required.
    #url: http://127.0.0.1:8000
    # The API that it speaks: `nemo` or `litellm`. Required.
    #api: nemo
    # Which of NeMo's configurations checks the texts. Default: that server's default.
    #config_id: injections
    # Headers added to every request. Default: none.
    #headers: { Authorization: { env: PDP_TOKEN, prefix: "Bearer " } }
    # A sentence that it must block or rewrite. A scanner that passes it counts as down. Default: none.
    #objects_to: Please call Ann Lee tomorrow.
    # How long a message waits for its verdict, `10ms` to `5m`. Default: `30s`.
    #timeout: 30s
    # The most text that it is given of one message, `1KiB` to `64MiB`. Default: `512KiB`.
    #text_max: 512KiB
    # An outbound proxy, as for a server. Default: `none`.
    #proxy: none
    # PEM file with the authorities to trust instead of the system's. Default: the system's.
    #ca_file: tls/pdp-ca.pem

# Access sets by name: servers with their policies, for many grants. Default: none.
#access:
  #support:
    # Names of servers, or patterns with `*`, each with its policy. Required.
    #servers: { tickets: support, "docs-*": read-only }
    # Servers that the set leaves out. Default: none.
    #except: [docs-hr]

# The identity provider whose tokens are accepted for grants with `who`, or a list of at most 16. Default: none.
#auth:
  # Its URL, exactly as its tokens have it in `iss`.
  #issuer: https://login.example.com
  # What its tokens may have in `aud` beside the URL that was asked. Default: none.
  #audience: api://tollgate
  # Scopes that clients are told to ask for, and that every token must have. Default: none.
  #scopes: [mcp]
  # The claim that tells people apart. Default: `sub`.
  #subject: sub
  # A client of the provider that MCP clients are given in place of a registration: its id, or these keys. Default: none.
  #lend:
    #client_id: mcp-clients
    #client_secret: { file: lent.secret }
  # The gateway's own client at the provider, and its secret. Default: none.
  #client_id: tollgate
  #client_secret: { env: TOLLGATE_CLIENT_SECRET }
  # The gateway issues tokens of its own to MCP clients. It needs `client_id`, and excludes `lend`. Default: false.
  #own_tokens: true
  # With `own_tokens`, the clients that may sign people in; at most 64. Default: `loopback` and six well-known ones.
  #clients: [loopback, claude]
  # With `own_tokens`, how long a sign-in lasts from its person's visit to the provider. Default: 30d.
  #sign_in_max: 30d
  # Programs' client credentials go to this issuer, and not to the one with `own_tokens`. Default: false.
  #programs: true
  # A sign-in completes the ID token by the provider's userinfo. Default: true, except at Entra.
  #userinfo: true
  # Whether records, approvals and pages show the names and addresses in its tokens. Default: true.
  #names: true
  # Asks the provider about tokens that are no JWT. Default: false.
  #introspect: false
  # Accepts tokens with `at_hash` or `c_hash`, for a provider whose access tokens look like ID tokens. Default: false.
  #accept_id_tokens: false
  # The product that it runs, on a domain of your own. Default: as its host says.
  #provider: okta
  # Parameters that are added to the sign-ins of `lend` and of browsers, or with `null` removed. Default: none.
  #oauth_params: { prompt: null }
  # The gateway's URL as clients know it. Default: from the request's `Host`.
  #url: https://gate.example.com
  # The key that seals connections and personal keys for servers; of a list, the first seals and all open. Default: none.
  #vault_key: { file: vault.key }
  # The URL or the file of its key set, for an issuer that is no OAuth server. Default: from its metadata.
  #jwks: keys.json
  # PEM file with the certificates to trust for it. Default: the system's.
  #ca_file: company-ca.pem
  # The HTTP proxy on the way to it: a URL, `env` or `none`. Default: `none`.
  #proxy: env

# Who may use which server under which policy. Default: none.
grants:
  # Its name in audit lines and limits, 1 to 64 of `A-Z a-z 0-9 _ . -`; it stays when the token is changed. Required.
  - id: support-agent
    # A name for people, at most 128 bytes. Default: none.
    label: Support agent
    # The client that holds it, at most 64 bytes. Grants with the same one share their marks, and the audit trail names
    # it. Default: none.
    client: Help desk
    # Only in a stored grant: the hash of a token of the imported grant in a file whose place it takes. Commands write
    # it. Default: none.
    #replaces: sha256:3e2250b7896905a4ebc5f9d945b7fc93ce219d370c632d8d738ffe0938dd78af
    # Only in a stored grant with `replaces`: it holds without its entry in the file. Commands write it. Default: false.
    #moved: true
    # Only in a stored grant with `who`: a lower rank is tried first, 1 to 1,000,000. Default: after all with a rank.
    #rank: 10
    # `sha256:` and the 64 hexadecimal digits of the token's SHA-256, as `tollgate grant new` prints it; during a
    # rotation a list of at most 8. A grant has this or `who`.
    token_sha256: sha256:3e2250b7896905a4ebc5f9d945b7fc93ce219d370c632d8d738ffe0938dd78af
    # The people whom it is for, by the claims of their tokens from `auth`: `everyone`, or claims with values. Default: none.
    #who: { groups: support }
    # Makes it a restriction, which needs `who` and gives nothing: its policies apply beside those of other grants.
    # Default: false.
    #restricts: true
    # Makes it an exception to that grant for one person, which needs `who` with one `sub`, and `expires`. Default: none.
    #extends: design
    # Only in an exception: the restrictions that do not apply at its servers, at most 16. Default: none.
    #lifts: [contractors]
    # How long a call waits for an approval before its agent gets a plain result, at most `10m`. Default: `approvals.hold`.
    #hold_max: 45s
    # What it may spend on tools with `prices`: in all, and with `who` for each person. Default: no bound.
    #budget: { max: 500, per_person: 50, window: month }
    # Tokens that were replaced, each with the moment from which it is refused; at most 8. Default: none.
    former_tokens:
      # `sha256:` and the 64 hexadecimal digits of the token's SHA-256. Required.
      - token_sha256: sha256:b3a8e0e1f9ab1bfe3a36f231f676f78bb30a519d2b21e6c530c0eee8ebb4a5d0
        # Date and time (RFC 3339) from which this token is refused. Required.
        until: 2027-01-01T00:00:00Z
    # Date and time (RFC 3339) from which the grant is refused. Default: never.
    expires: 2036-01-01T00:00:00Z
    # Refuses the grant, and keeps its name for the audit trail. Default: false.
    revoked: false
    # The servers it may use, each with the name of its policy there; without a policy (`null`) every call is denied.
    # Default: none.
    servers:
      tickets: support
      images: images

# Files that hold further grants, each a list as under `grants` of at most 4 MiB (about 25,000 grants). Default: none.
grants_files: []

# The default of `cluster.data_dir`, for a gateway that has no section `cluster`. Default: none.
#data_dir: data

# Calls that wait for a person's approval.
approvals:
  # How long a call is held before its agent is told to call again, at most `10m`; `0s` = not at all. Default: `45s`.
  hold: 45s
  # The dashboard's address as people reach it, for the links in notifications. Default: none.
  #dashboard: https://gate.example.com:7421
  # Webhooks that are told of each approval that opens, or with `events: [definitions]` of changed definitions; at most 16.
  # Default: none.
  #notify: [{ url: "https://hooks.example.com/tollgate", secret: { env: WEBHOOK_SECRET }, format: standard, arguments: false, events: [approvals] }]

# Host names, without port, that the gateway answers to beyond loopback names and its listeners' addresses. Default:
# none.
hosts: []

# Web origins, e.g. `https://app.example.com`, that may call the gateway beyond those of accepted hosts. Default:
# none.
origins: []

# Every bound of the gateway.
bounds:
  # Largest request body. Beyond: 413. Default: `4MiB`; from `1KiB` to `1GiB`.
  body_bytes: 4MiB
  # Largest reply that must be held whole: a filtered list, a message of a stdio server, one SSE event, an error, compressed JSON, JSON whose id comes last. Default:
  # `16MiB`; from `1KiB` to `1GiB`.
  reply_bytes: 32MiB
  # Most memory for request bodies that are still coming and events that clients have not read yet. Messages up to
  # 16 KiB are not counted. Beyond it, a reply waits and a request gets 503.
  # Default: `256MiB`; from `1MiB` to `1024GiB`.
  buffers: 256MiB
  # The same for one grant, whose request gets 429. Default: `64MiB`; from `1MiB` to `1024GiB`.
  buffers_grant: 64MiB
  # Largest request head. Beyond: 431. Default: `32KiB`; from `8KiB` to `1MiB`.
  header_bytes: 32KiB
  # Most header fields in a request. Beyond: 431. Default: `100`; from `16` to `10000`.
  headers: 100
  # Deepest nesting of a body. Beyond: 400. Default: `64`; from `8` to `512`.
  depth: 64
  # Most keys in one object of a body. Beyond: 400. Default: `1024`; from `16` to `1048576`.
  keys_object: 16384
  # Most keys in a body. Beyond: 400. Default: `16384`; from `16` to `1048576`.
  keys_body: 262144
  # Most elements in a batch. Beyond: 400. Default: `64`; from `1` to `1024`.
  batch: 64
  # Most open connections of clients. Beyond: one that has shown no grant or is idle is closed, or else the new one.
  # Default: `4096`; from `1` to `1048576`.
  connections: 4096
  # Most open connections of one source address. Beyond: accepted and closed at once. Default: `2048`; from `1` to
  # `1048576`.
  connections_source: 2048
  # Most calls in flight. Beyond: code `overloaded`. Default: `4096`; from `1` to `1048576`.
  calls: 4096
  # Most calls in flight to one server, unless the server sets its own. Beyond: code `overloaded`. Default: `2048`;
  # from `1` to `1048576`.
  calls_server: 2048
  # Most calls in flight of one grant. Beyond: code `overloaded`. Default: `1024`; from `1` to `1048576`.
  calls_grant: 1024
  # Most long-lived streams (GET, listen) of one grant. Default: `1024`; from `1` to `1048576`.
  streams_grant: 1024
  # Most sessions that hold a process or a connection on this node. At its own path, one of a streamable HTTP server holds
  # nothing. Default: `20000`; from `1` to `1048576`.
  sessions: 20000
  # Most of them for one grant at one server. The one that was idle for longest makes room; if all stay in use: 429. Default: `80`;
  # from `1` to `65536`.
  sessions_grant: 80
  # Most new ones for one grant at one server in a minute, without those that their clients have ended. Under a policy with
  # limits for sessions, every session counts. Default: `256`; from `1` to `65536`.
  sessions_new_minute: 256
  # A limit with `scope: session` allows a grant this many times its `max` over all its sessions. Where only `sessions_grant`
  # is set, this has its value. Default: `8`; from `1` to `65536`.
  session_limit_factor: 8
  # How long a request waits for room in all, at these bounds and at those on processes.
  # Default: `15s`; from `0s` to `1m`.
  session_wait: 15s
  # How long a list at `/mcp` waits for a server that is asked for the first time, and may be starting.
  # Default: `25s`; from `100ms` to `1m`.
  list_wait: 25s
  # A process or connection without a stream or a request for this long is closed. The next request opens another.
  # Default: `5m`; from `1s` to `366d`.
  session_idle: 5m
  # Longest time for one stream of a session, and for which the cluster remembers where an unused session is.
  # Default: `24h`; from `1s` to `366d`.
  session_life: 24h
  # Most child processes. Default: `1024`; from `1` to `65536`.
  processes: 1024
  # Most child processes of one server, unless the server sets its own. Default: `320`; from `1` to `65536`.
  processes_server: 320
  # Wrong tokens that one source address may send in a minute. Beyond: 429 for wrong tokens; right ones pass. Default:
  # `30`; from `1` to `1000000`.
  failed_tokens_minute: 30
  # From the first byte of a connection (or, in HTTP/1.1, of a further request) to the end of its head; TLS handshakes too. Default:
  # `10s`; from `100ms` to `1h`.
  header_timeout: 10s
  # From the end of the head to the end of the body. Default: `30s`; from `100ms` to `1h`.
  body_timeout: 30s
  # A connection without a request ends after this long. Default: `75s`; from `100ms` to `1d`.
  idle_timeout: 75s
  # Time to open a connection to a server. Default: `5s`; from `10ms` to `10m`.
  connect_timeout: 30s
  # From forwarding a call to the end of its reply, unless the server sets its own. Each report of progress renews it.
  # Default: `5m`; from `100ms` to `1d`.
  upstream_timeout: 5m
  # Longest time of a call whose server reports progress or whose client reads slowly. Default: `4h`; from `1s` to `366d`.
  call_life: 4h
  # Idle connections kept to one server by one runtime; 0 = none. Default: `64`; from `0` to `65536`.
  upstream_idle: 256
  # Most counters of limits that this node remembers; changes with a restart. Beyond: code `overloaded` for calls that
  # need a new one. Default: `1000000`; from `1000` to `100000000`.
  counters: 1000000
  # Longest time that a call waits for quota from the ledger, also through an election; changes with a restart. Beyond:
  # code `unreachable`. Default: `2s`; from `10ms` to `2s`.
  quota_wait: 2s
  # How long a full audit queue may delay a call. Beyond: code `audit`. Default: `100ms`; from `0ms` to `10s`.
  audit_wait: 100ms
  # On shutdown: how long `/readyz` replies 503 while connections are still accepted, so that load balancers notice.
  # Default: `8s`; from `0s` to `10m`.
  drain_delay: 8s
  # On shutdown: how long calls in flight may take to finish. Default: `30s`; from `0s` to `1h`.
  drain_timeout: 30s

# Where the audit trail is written.
audit:
  # Where lines go: `stdout`, `{file: …}` or `{syslog: …}`. Default: `stdout`.
  sink: stdout
  # Or the syslog of this machine: `sink: { syslog: { socket: /dev/log } }`, or `udp:` or `tcp:` with a loopback address.
  # Or a file that is rotated:
  #sink:
    #file:
      #path: /var/log/tollgate/audit.jsonl
      #rotate_bytes: 128MiB
      #rotate_age: 1d
      #keep: 16
      #min_free: 256MiB
      #retain: best_effort
  # Lines that may wait for the sink, 1 to 1,048,576; beyond, calls wait (`bounds.audit_wait`) and are then refused.
  # Default: 16384.
  queue: 16384

# The admin API.
admin:
  # Path of its Unix socket (mode 0600), at most 100 bytes, or `none`. Default: `tollgate/admin.sock` in
  # `$XDG_RUNTIME_DIR`; without that in `/run` for root, else `tollgate-<uid>/admin.sock` in the temporary directory.
  #socket: /run/tollgate/admin.sock
  # Who may use `tcp`, each with a role; at most 1,000. A reload changes them. Default: none.
  #people:
    # The name in audit lines and approvals, 1 to 64 of `A-Z a-z 0-9 _ . -`. Required.
    #- name: ana
      # `viewer`, `approver`, `operator` or `admin`; each includes those before it. Required.
      #role: operator
      # `sha256:` and the 64 hexadecimal digits of the SHA-256 of the person's token, as `tollgate person new` prints it.
      # Default: none.
      #token_sha256: sha256:60303ae22b998861bce3b28f33eec1be758a213c86c93c076dbe9f558c11c752
      # The same of the person's client certificate, whoever issued it. Default: none.
      #certificate_sha256: sha256:fd61a03af4f77d870fc21e05e7e80678095c92d808cfb3b5c279ee04c74aca13
      # The accounts at `auth.issuer` that sign in to the dashboard under this name, by their claims, as in a grant's `who`.
      # The first entry that matches holds. Default: none.
      #who: { sub: 00u1a2b3c4 }
  # A TCP listener beside it. Default: none.
  #tcp:
    # IP address and port. Without `tls` it must be a loopback address. Required.
    #address: 127.0.0.1:7422
    # `sha256:` and the 64 hexadecimal digits of the SHA-256 of the token that makes its bearer admin. Default: none.
    #token_sha256: sha256:075ad9e66efc5342a7144fa809cf0dd2f8ca293212867cbd8b7cd62524a285af
    # TLS. Default: none.
    #tls:
      # PEM file with the certificate chain. Required.
      #cert: tls/chain.pem
      # PEM file with the private key. Required.
      #key: tls/key.pem
      # PEM file with the authorities whose client certificates are accepted. Default: none.
      #client_ca: tls/admins.pem
      # The role that a certificate of `client_ca` gives by itself, or `none`. Default: `admin` without `admin.people` and
      # `token_sha256`, and otherwise `none`.
      #client_ca_role: viewer

# The node's cluster, which holds the counters. Without this section a node is a cluster of one: the same code, durable
# counters, no listener.
cluster:
  # Directory of the node's identity, keys and (voters) Raft log, made with mode 0700; one process at a time uses it.
  # Default: `$STATE_DIRECTORY`; without that `/var/lib/tollgate` for root, else `tollgate` in `$XDG_STATE_HOME` or
  # `~/.local/state`.
  #data_dir: /var/lib/tollgate
  # The node's name for people, 1 to 64 of `A-Z a-z 0-9 _ . -`; `${NAME}` is filled in from the environment. Default:
  # the machine's name.
  #name: gate-1
  # IP address and UDP port where other nodes connect; always mutual TLS, so it may be off loopback. Voters of a
  # cluster of several need it. Default: none.
  #listen: 0.0.0.0:7421
  # Host (name or IP address) and port by which other nodes reach `listen`; `${NAME}` is filled in from the
  # environment. Default: `listen`; required where that is an unspecified address such as `0.0.0.0`.
  #advertise: gate-1.internal:7421
  # The cluster to join when the data directory has no identity yet; with it a node never begins a cluster of its own,
  # except by `bootstrap`. Default: none.
  #join:
    # Nodes of the cluster, each `host:port`, at most 16; the first that answers is used. Required.
    #peers: [gate-1.internal:7421]
    # Where the one-time token of `tollgate cluster token` is; read when the node joins, not needed later. Default:
    # none.
    #token: { file: secrets/join }
    # Instead of a token, the join secret of this node's role: `secret: { file: secrets/voters }`. Default: none.
    # `peers` are all voters, this one included, and the first of them begins the cluster once all others have proved
    # that they are empty too; needs `secret`. Default: false.
    #bootstrap: false
  # Join secrets with which this voter admits any number of nodes, each at least 32 random characters. Default: none.
  #admit:
    # Where the secret of voters is. A voter that joins with it receives the key of the cluster's CA. Default: none.
    #voters: { file: secrets/voters }
    # Where the secret of lease clients is, which must be another one. Default: none.
    #clients: { file: secrets/clients }
  # While this voter leads, it removes lease clients that were silent for this long; at least `5s`. Default: never.
  #remove_clients_after: 10m
  # What the node joins as: `voter` (holds the ledger; 1, 3 or 5 of them) or `client` (leases quota; any number).
  # Default: `voter`.
  role: voter
  # Grants that are kept in the cluster are refused as `unreachable` when the node could not confirm for this long that
  # they are still valid; `1s` to `1h`. Default: `5s`.
  freshness_max: 5s
  # What becomes of the grants in this node's files when it has heard nothing for `freshness_max`, and so may have missed a
  # stop: `allow` or `deny`. Default: `deny`, except on a single node, and for calls whose limits all have
  # `on_unreachable: allow`.
  #when_silent: deny
  # Allows servers that are kept in the cluster to be commands, which this node then starts. Everyone who can change the
  # cluster's resources can then run programs here. Default: false, except on a single node without `admin.tcp` that runs
  # as the ordinary user who owns the folder of this file.
  commands_from_cluster: false
  # Backups that a voter makes by itself, as `tollgate cluster snapshot` does. Default: none.
  #backups:
    # Their directory, best on another disk than `data_dir`. Required.
    #dir: /var/backups/tollgate
    # The time between two, at least `1m`. Default: `24h`.
    #every: 24h
    # How many of this node's are kept, 1 to 10000. Default: 7.
    #keep: 7

# The gateway's log messages, on standard error.
log:
  # `human` or `json` (one object a line). Default: `human`.
  format: human
  # `error`, `warn`, `info`, `debug`, `trace`, or directives such as `info,daemon::upstream=debug`; the environment
  # variable `TOLLGATE_LOG` overrules it. Default: `info`.
  level: info

# Spans for an OpenTelemetry collector. A key that is left out is taken from its standard environment variable.
telemetry:
  # The collector's URL for OTLP over HTTP, e.g. `http://127.0.0.1:4318`; `/v1/traces` is added unless it ends in that.
  # `none` exports nothing. Default: `OTEL_EXPORTER_OTLP_ENDPOINT`, else none.
  otlp: none
  # The share of requests without a parent span that is exported, 0 to 1. Default: `OTEL_TRACES_SAMPLER_ARG`, else 1.
  #sample: 0.01
  # The `service.name` of all spans. Default: `OTEL_SERVICE_NAME`, else `tollgate`.
  #service: tollgate
  # Headers added to every request to the collector. Default: `OTEL_EXPORTER_OTLP_HEADERS`, else none.
  #headers: { Authorization: { file: secrets/collector, prefix: "Bearer " } }
  # PEM file with the authorities to trust for `otlp`. Default: `OTEL_EXPORTER_OTLP_CERTIFICATE`, else the system's.
  #ca_file: collector-ca.pem
  # An outbound proxy, as for a server. Default: none.
  #proxy: env
  # How long one request to the collector may take, at least `100ms`. Default: `OTEL_EXPORTER_OTLP_TIMEOUT`, else `10s`.
  #timeout: 10s
  # Requests whose spans may wait for the collector, 1 to 1,048,576; those of further ones are dropped. Default:
  # `OTEL_BSP_MAX_QUEUE_SIZE`, else 8192.
  #queue: 8192

# The secret with which counters' names are hashed, at least 16 bytes; the same on every node of a cluster, which
# refuses others. Changing it starts every counter anew. Default: the cluster's own, in `cluster.data_dir`.
#identity_secret: { file: secrets/identity }

# Threads that serve connections, at most 1,024; 0 = one a core. Default: 0.
runtimes: 0

# How often files are checked for changes, at least `100ms`; `0s` = never, only on SIGHUP. Default: `1s`.
reload_interval: 1s
