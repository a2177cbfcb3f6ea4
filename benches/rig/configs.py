"""The fixed upstream, and the proxies that are measured: each with one thread, kept connections, no log but Tollgate's audit."""

import getpass
import http.client
import json
import re
import subprocess

from . import calls, person
from .install import ECHO_MODULE, find
from .process import Failed

# More than a run can use: no connection is closed for its number of requests.
MANY = 1_000_000_000
# Whatever the system's OpenSSL prefers.
CURVES = "X25519:prime256v1:secp384r1"
# A line of text as an issue tracker would return it.
RECORD = ("id: 4187723, title: The export of March fails for large accounts, state: open, author: ops@example.com, "
          "url: https://tracker.example.com/api/issues/4187723?page=2, created_at: 2031-03-01T10:15:00Z, labels: [key feature]; ")


def certificate(rig):
    """A self-signed P-256 certificate for localhost: (chain, key, both in one file)."""
    chain, key, both = rig.dir / "chain.pem", rig.dir / "key.pem", rig.dir / "both.pem"
    done = subprocess.run(
        [find("openssl"), "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes",
         "-days", "2", "-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1",
         "-keyout", key, "-out", chain],
        capture_output=True, text=True, check=False)
    if done.returncode:
        raise Failed(f"openssl made no certificate:\n{done.stderr}")
    both.write_text(chain.read_text() + key.read_text())
    return chain, key, both


def nginx_with(rig, name, on, http, ports, modules="", connections=4096):
    """One worker that logs nothing."""
    folder = rig.dir / name
    folder.mkdir()
    config = folder / "nginx.conf"
    config.write_text(f"""
{modules}
user {getpass.getuser()};
daemon off;
worker_processes 1;
pid {folder}/pid;
error_log stderr crit;
events {{ worker_connections {connections}; }}
http {{
    access_log off;
    keepalive_requests {MANY};
    keepalive_timeout 1h;
    client_max_body_size 16m;
    # Bodies stay in memory: a temporary file for each would be measured instead of the proxy.
    client_body_buffer_size 256k;
    client_body_temp_path {folder}/body;
    proxy_temp_path {folder}/proxy;
    fastcgi_temp_path {folder}/fastcgi;
    uwsgi_temp_path {folder}/uwsgi;
    scgi_temp_path {folder}/scgi;
{http}
}}
""")
    return rig.start(name, [find("nginx"), "-p", folder, "-c", config, "-e", "stderr"], on, ports)


class Upstream:
    """nginx that answers calls with fixed bytes and counts: /mcp JSON, /large 64 KiB of it, /stream server-sent events.

    /event has the reply of /mcp as one event, as the official SDKs send it.

    It serves both eras, and repeats the id of each request. /idle is a stream that stays silent. /records, /page and /export have
    about 3 KB, 256 KiB and 4 MB of ordinary text.
    """

    def __init__(self, rig, on, connections=4096, name="upstream"):
        self.port, self._status = rig.port(), rig.port()
        with_id = lambda text: text.replace(f'"id":{calls.ID}', '"id":$id')
        result = lambda value: f"""return 200 '{{"jsonrpc":"2.0","id":$id,"result":{json.dumps(value)}}}';"""
        head, tail = calls.reply()
        large = calls.LARGE_BYTES - len(head) - len(tail)
        events = "\n".join(
            f"            echo_flush;\n            echo 'data: {with_id(event)}'; echo '';" if at else
            f"            echo 'data: {event}'; echo '';" for at, event in enumerate(calls.events()))
        self.server = nginx_with(rig, name, on, f"""
    map $request_body $id {{ '~"id":("[^"]*"|[0-9]+)' $1; }}
    map $request_body $reply {{
        '~"method":"tools/call"' /call$uri;
        '~"method":"(initialize|server/discover|tools/list)"' /$1;
        default /notification;
    }}
    server {{
        listen 127.0.0.1:{self.port} backlog=4096;
        default_type application/json;
        location / {{ echo_read_request_body; echo_exec $reply; }}
        location /initialize {{ add_header Mcp-Session-Id $request_id; {result(calls.GREETING)} }}
        location /server/discover {{ {result(calls.DISCOVERY)} }}
        location /tools/list {{ {result(calls.TOOLS)} }}
        location /notification {{ return 202; }}
        location /idle {{ default_type text/event-stream; echo ': open'; echo ''; echo_flush; echo_sleep 7200; }}
        location /call/mcp {{ return 200 '{with_id(calls.reply_of(calls.SMALL_BYTES))}'; }}
        location /call/large {{ echo -n '{with_id(head)}'; echo_duplicate {large} 'A'; echo -n '{tail}'; }}
        location /call/records {{ echo -n '{with_id(head)}'; echo_duplicate 16 '{RECORD}'; echo -n '{tail}'; }}
        location /call/page {{ echo -n '{with_id(head)}'; echo_duplicate {(256 << 10) // len(RECORD)} '{RECORD}'; echo -n '{tail}'; }}
        location /call/export {{ echo -n '{with_id(head)}'; echo_duplicate 1000 '{RECORD * (4_000 // len(RECORD))}'; echo -n '{tail}'; }}
        location /call/event {{
            default_type text/event-stream;
            add_header Cache-Control no-cache;
            add_header X-Accel-Buffering no;
            echo 'event: message'; echo 'data: {with_id(calls.reply_of(calls.SMALL_BYTES))}'; echo '';
        }}
        location /call/stream {{
            default_type text/event-stream;
            add_header Cache-Control no-store;
{events}
        }}
    }}
    server {{
        listen 127.0.0.1:{self._status};
        location / {{ stub_status; }}
    }}""", (self.port, self._status), f"load_module {ECHO_MODULE}; pcre_jit on;", connections)
        self._connection = http.client.HTTPConnection("127.0.0.1", self._status, timeout=5)

    def requests(self):
        """How many requests it has read so far, those for this number left out."""
        self._asked = getattr(self, "_asked", 0) + 1
        self._connection.request("GET", "/")
        text = self._connection.getresponse().read().decode()
        # "accepts handled requests", three numbers on a line of their own.
        return int(re.search(r"^ \d+ \d+ (\d+)", text, re.M)[1]) - self._asked


ROUTES = {"images": "/mcp", "large": "/large", "stream": "/stream"}
EVENT_ROUTES = {**ROUTES, "event": "/event"}
# The route on which nginx and haproxy limit as they can.
LIMITED = "limited"


class Target:
    """A proxy before the upstream: what runs, and where it answers without and with TLS. A Tollgate has an audit `trail`."""

    def __init__(self, name, servers, plain, tls=None, trail=None):
        self.name, self.servers, self.plain, self.tls, self.trail = name, servers, plain, tls, trail

    def url(self, route, tls=False):
        """Without a route, the endpoint of all servers; nginx and haproxy forward it as it is."""
        scheme, port = ("https", self.tls) if tls else ("http", self.plain)
        return f"{scheme}://127.0.0.1:{port}/mcp" + (f"/{route}" if route else "")

    def cpu_seconds(self):
        return sum(server.cpu_seconds() for server in self.servers)

    def memory_bytes(self):
        return sum(server.memory_bytes() for server in self.servers)


def _limit_req(route):
    return f"limit_req zone=exact burst={calls.EXACT_MAX - 1} nodelay; limit_req_status 429;" if route == LIMITED else ""


def nginx(rig, on, upstream_port, certs, routes=None, name="nginx", access=_limit_req, modules="", ports=None):
    """`proxy_pass` over kept connections; JSON is buffered (nginx's default, and cheaper), streams are not.

    `access` gives the directives that decide who may pass on a route. `ports` names the routes that have a server of their own.
    """
    plain, tls = rig.port(), rig.port()
    routes, ports = routes or ROUTES, ports or {}
    upstreams = "".join(f"""
    upstream {upstream} {{
        server 127.0.0.1:{port};
        keepalive 256;
        keepalive_requests {MANY};
        keepalive_time 1h;
    }}""" for upstream, port in {"upstream": upstream_port, **ports}.items())
    locations = "\n".join(f"""
        location = /mcp{f"/{route}" if route else ""} {{
            proxy_pass http://{route if route in ports else "upstream"}{path};
            proxy_http_version 1.1;
            proxy_set_header Connection "";
            proxy_set_header Authorization "";
            proxy_buffers 8 128k;
            proxy_buffer_size 64k;
            proxy_busy_buffers_size 128k;
            proxy_buffering {"off" if route == "stream" else "on"};
            {access(route)}
        }}""" for route, path in {**routes, None: "/mcp"}.items())
    server = nginx_with(rig, name, on, f"""
    # A bucket that holds a window's calls and is refilled evenly: nginx has no windows.
    limit_req_zone $http_authorization zone=exact:1m rate={calls.EXACT_MAX // calls.EXACT_SECONDS}r/s;
    {upstreams}
    server {{
        listen 127.0.0.1:{plain} backlog=4096;
        listen 127.0.0.1:{tls} ssl http2 backlog=4096;
        ssl_certificate {certs[0]};
        ssl_certificate_key {certs[1]};
        ssl_protocols TLSv1.2 TLSv1.3;
        ssl_ecdh_curve {CURVES};
        {locations}
    }}""", (plain, tls), modules)
    return Target(name, [server], plain, tls)


def haproxy(rig, on, upstream_port, certs, routes=None, ports=None):
    """One thread, connections to the upstream shared by all clients. `ports` names the routes that have a server of their own."""
    plain, tls = rig.port(), rig.port()
    ports = ports or {}
    choices = "\n".join(f"    use_backend {route} if {{ path {routes[route]} }}" for route in ports)
    backends = "\n".join(f"backend {name}\n    http-reuse always\n    server {name} 127.0.0.1:{port} pool-max-conn 256"
                         for name, port in {"upstream": upstream_port, **ports}.items())
    rules = "\n".join(
        f"    http-request set-path {path} if {{ path /mcp/{name} }}" for name, path in (routes or ROUTES).items())
    limited = f"{{ path /mcp/{LIMITED} }}"
    config = rig.dir / "haproxy.cfg"
    config.write_text(f"""
global
    nbthread 1
    maxconn 4096
    ssl-default-bind-options ssl-min-ver TLSv1.2
    ssl-default-bind-curves {CURVES}
defaults
    mode http
    timeout connect 5s
    timeout client 1h
    timeout server 1h
frontend calls
    bind 127.0.0.1:{plain} backlog 4096
    bind 127.0.0.1:{tls} ssl crt {certs[2]} alpn h2,http/1.1 backlog 4096
    # A rate over a sliding period, of what was let through: haproxy has no windows.
    http-request track-sc0 req.hdr(Authorization) table exact if {limited}
    http-request deny deny_status 429 if {limited} {{ sc_gpc0_rate(0) ge {calls.EXACT_MAX} }}
    http-request sc-inc-gpc0(0) if {limited}
{rules}
    http-request del-header Authorization
{choices}
    default_backend upstream
{backends}
backend exact
    stick-table type string len 128 size 10k expire 1m store gpc0,gpc0_rate({calls.EXACT_WINDOW})
""")
    server = rig.start("haproxy", [find("haproxy"), "-db", "-f", config], on, (plain, tls))
    return Target("haproxy", [server], plain, tls)


def tollgate_config(rig, name, upstream_url, listeners, policies, audit, routes=None, cluster=None, grants=1, runtimes=1,
                    bounds=None, has_people=False, has_access_set=False):
    """A configuration file of a gateway; `policies` maps a server's name to a policy document.

    The first grant is the one that calls; the others only make the table longer. A route leads to a path of the
    upstream, or is a whole server.
    """
    folder = rig.dir / name
    folder.mkdir()
    servers = {server: {"url": upstream_url + route} if isinstance(route, str) else route
               for server, route in (routes or ROUTES).items()}
    document = {
        "listeners": listeners,
        "servers": servers,
        "policies": {server: {"inline": policy} for server, policy in policies.items()},
        "grants": [{"id": grant, "token_sha256": digest, "servers": {server: server for server in servers}}
                   for grant, digest in calls.grants(grants)],
        # The audit trail cannot be turned off: without `audit` its lines go to a standard output that is thrown away.
        "audit": {"sink": {"file": {"path": str(folder / "audit.jsonl"), "keep": 1}} if audit else "stdout"},
        "admin": {"socket": str(folder / "a.sock")},
        "cluster": {"data_dir": str(folder / "data"), "name": name, **(cluster or {})},
        "runtimes": runtimes,
        "bounds": {"drain_delay": "0s", "drain_timeout": "1s", "calls_grant": 4096, "body_bytes": "16MiB", **(bounds or {})},
        "log": {"level": "warn"},
    }
    if has_access_set:
        # Written out for each grant, the servers of a large node would exceed the size of a configuration.
        document["access"] = {"all": {"servers": {server: server for server in servers}}}
        document["grants"] = [{"id": grant, "token_sha256": digest, "access": "all"} for grant, digest in calls.grants(grants)]
    if has_people:
        document["auth"] = person.auth(folder)
        document["grants"].append({"id": "people", "who": {"groups": person.GROUP}, "servers": {server: server for server in servers}})
    path = folder / "tollgate.yaml"
    # Every JSON document is YAML.
    path.write_text(json.dumps(document, indent=1))
    return path


def tollgate(rig, on, upstream_port, certs, binary, name="tollgate", policies=None, routes=None, env=None, **settings):
    """One gateway; by default with one runtime and everything on: policy with conditions, limits, audit to a file, metrics."""
    plain, tls = rig.port(), rig.port()
    listeners = [{"address": f"127.0.0.1:{plain}"}]
    if certs:
        listeners.append({"address": f"127.0.0.1:{tls}", "tls": {"cert": str(certs[0]), "key": str(certs[1])}})
    routes = routes or ROUTES
    policies = policies or {server: calls.POLICY for server in routes}
    path = tollgate_config(rig, name, f"http://127.0.0.1:{upstream_port}", listeners, policies, True, routes, **settings)
    server = rig.start(name, [binary, "serve", "--config", path], on, (plain, tls) if certs else (plain,), env)
    return Target(name, [server], plain, tls, path.with_name("audit.jsonl"))
