"""A company's network: an HTTPS server with a self-signed certificate, behind a tinyproxy that wants a password."""

import secrets
from collections.abc import Iterator
from pathlib import Path

import peers
from harness import Failed, free_port
from stage import Case, Stage, Target, expect

CLIENT = "TypeScript SDK 1"
# `proxy: env` leaves out localhost, so the server has another name, which nss_wrapper resolves to loopback.
HOST = "remote.test"
SDK_CLIENT = """
import asyncio, sys, mcp
async def main():
    async with mcp.Client(sys.argv[1]) as client:
        print(await client.call_tool("greet", {"name": "Ada"}))
asyncio.run(main())
"""


class Network:
    def __init__(self, stage: Stage) -> None:
        library = next(Path("/usr/lib").glob("*/libnss_wrapper.so"), None)
        if not library:
            raise Failed("Debian's libnss-wrapper is missing")
        (stage.folder / "hosts").write_text(f"127.0.0.1 {HOST}\n")
        self.resolver = {"LD_PRELOAD": str(library), "NSS_WRAPPER_HOSTS": str(stage.folder / "hosts")}
        self.stage, self.password = stage, secrets.token_hex(12)
        self.server_port, self.proxy_port = free_port(), free_port()
        self.url, self.certificate = f"https://{HOST}:{self.server_port}/mcp", stage.folder / "certificate.pem"
        # OpenSSL's defaults mark the certificate as an authority, as in most that people make.
        stage.output("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "1", "-subj", f"/CN={HOST}",
                     "-addext", f"subjectAltName=DNS:{HOST}", "-keyout", "key.pem", "-out", self.certificate)
        stage.spawn("server", self.server_port, peers.PYTHON_MCP2, peers.HERE / "tls_server.py", HOST, self.server_port,
                    self.certificate, stage.folder / "key.pem")
        config = stage.folder / "tinyproxy.conf"
        config.write_text(f"Listen 127.0.0.1\nPort {self.proxy_port}\nTimeout 60\nConnectPort {self.server_port}\n"
                          f'BasicAuth gateway {self.password}\nLogLevel Connect\nLogFile "{stage.folder}/connections.log"\n')
        stage.spawn("tinyproxy", self.proxy_port, "tinyproxy", "-d", "-c", config, **self.resolver)

    def proxy_url(self, password: str) -> str:
        return f"http://gateway:{password}@127.0.0.1:{self.proxy_port}"

    def greet(self, proxy: str | None, **variables: str) -> None:
        server = {"url": self.url, "ca_file": str(self.certificate)} | ({"proxy": proxy} if proxy else {})
        url = self.stage.gateway({"remote": server}, self.resolver | variables)
        with self.stage.agent(CLIENT, Target(f"{url}/remote")) as agent:
            expect("Hello Ada", agent.call("greet", name="Ada"), "the call")

    def expect_in_log(self, was_asked: bool, has_connected: bool) -> None:
        log = (self.stage.folder / "connections.log").read_text()
        for line, is_expected in ((f"CONNECT {HOST}:{self.server_port}", was_asked), ("Established connection", has_connected)):
            if (line in log) != is_expected:
                raise Failed(f"the proxy's log {'lacks' if is_expected else 'has'} {line!r}")

    def expect_unsaid(self, password: str, reply: str = "") -> None:
        if password in reply + (self.stage.folder / "gateway.log").read_text():
            raise Failed("the proxy's password is in the gateway's log or reply")


def directly(stage: Stage) -> None:
    network = Network(stage)
    variables = network.resolver | {"HTTPS_PROXY": network.proxy_url(network.password), "SSL_CERT_FILE": str(network.certificate)}
    expect("Hello Ada", stage.output(peers.PYTHON_MCP2, "-c", SDK_CLIENT, network.url, **variables), "the call")
    network.expect_in_log(was_asked=True, has_connected=True)


def by_url(stage: Stage) -> None:
    network = Network(stage)
    network.greet(network.proxy_url("${PROXY_PASSWORD}"), PROXY_PASSWORD=network.password)
    network.expect_in_log(was_asked=True, has_connected=True)
    network.expect_unsaid(network.password)


def by_environment(stage: Stage, proxy: str | None) -> None:
    network = Network(stage)
    network.greet(proxy, HTTPS_PROXY=network.proxy_url(network.password))
    network.expect_in_log(was_asked=proxy == "env", has_connected=proxy == "env")
    network.expect_unsaid(network.password)


def wrong_password(stage: Stage) -> None:
    network, password = Network(stage), secrets.token_hex(12)
    try:
        network.greet(network.proxy_url("${PROXY_PASSWORD}"), PROXY_PASSWORD=password)
    except Failed as failure:
        network.expect_in_log(was_asked=True, has_connected=False)
        network.expect_unsaid(password, str(failure))
        expect("proxy", str(failure) + (stage.folder / "gateway.log").read_text(), "the reply or the gateway's log")
    else:
        raise Failed("the call succeeded")


def cases() -> Iterator[Case]:
    yield Case("the Python SDK goes through the proxy, directly", directly, is_direct=True)
    yield Case("`proxy: URL` goes through the proxy", by_url)
    yield Case("`proxy: env` follows HTTPS_PROXY", lambda stage: by_environment(stage, "env"))
    yield Case("`proxy: none` ignores HTTPS_PROXY", lambda stage: by_environment(stage, "none"))
    yield Case("a server without `proxy` ignores HTTPS_PROXY", lambda stage: by_environment(stage, None))
    yield Case("a wrong password fails the call, and the failure names the proxy", wrong_password)
