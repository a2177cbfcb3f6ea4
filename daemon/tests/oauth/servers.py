"""Sign-in, renewal and a forgotten registration at real servers, by `tollgate login` and by `tollgate server connect`."""

import re
import secrets
import subprocess
import urllib.error
import urllib.request

import programs
from harness import Client, Failed, Stage, allowing, free_port, text_of

# For a server in Python: the major version of the SDK, and the argument of python_server.py.
KINDS = {
    "python1": (1, "sdk"), "python1-default-scopes": (1, "sdk-default-scopes"),
    "python2": (2, "sdk"), "python2-default-scopes": (2, "sdk-default-scopes"),
    "fastmcp": (2, "fastmcp"), "typescript": None,
}


def browse(link: str) -> str:
    """Follows a link as a browser does, and returns the last page."""
    try:
        with urllib.request.build_opener(urllib.request.HTTPCookieProcessor()).open(link, timeout=60) as page:
            return page.read().decode()
    except urllib.error.HTTPError as error:
        text = re.sub(r"(?s)<style.*</style>|<[^>]*>", "", error.read().decode())
        raise Failed(f"the browser got {error.code} at {error.url.split('?')[0]}: {text[:400]}") from None


class Server:
    def __init__(self, stage: Stage, kind: str) -> None:
        self.stage = stage
        self.port = free_port()
        self.origin = f"http://localhost:{self.port}"
        self.url = f"{self.origin}/mcp"
        # The example of the TypeScript SDK issues no refresh tokens.
        self.renews = KINDS[kind] is not None
        if python := KINDS[kind]:
            self.command = [programs.python(python[0]), programs.HERE / "python_server.py", python[1], self.port]
        else:
            example = programs.npm_folder() / "node_modules/@modelcontextprotocol/sdk/dist/esm/examples/server/simpleStreamableHttp.js"
            self.command = ["env", f"MCP_PORT={self.port}", f"MCP_AUTH_PORT={free_port()}", programs.node(), example,
                            "--oauth", "--oauth-strict"]
        self.start()

    def start(self) -> None:
        self.process = self.stage.spawn("server", self.port, *self.command)

    def forget(self) -> None:
        """Restarts the server, which has its registrations and tokens only in memory."""
        self.process.kill()
        self.process.wait()
        self.start()


class Account:
    """Tollgate's account at a server."""

    def __init__(self, stage: Stage, url: str) -> None:
        self.stage = stage
        self.url = url

    def sign_in(self) -> None:
        raise NotImplementedError

    def sign_out(self) -> None:
        raise NotImplementedError

    def client(self) -> Client:
        raise NotImplementedError

    def expect_ended(self) -> None:
        """A call meets the dead credential, and Tollgate then shows that a sign-in is needed."""
        raise NotImplementedError

    def greeting(self) -> str:
        try:
            return text_of(self.client().call("greet", name="you"))
        except Failed as problem:
            return str(problem)

    def expect_call(self, step: str) -> None:
        if (answer := self.greeting()) != "Hello, you!":
            raise Failed(f"after {step}: {answer}")
        self.stage.report(f"a call runs after {step}")


class Login(Account):
    def sign_in(self) -> None:
        command = [self.stage.tollgate, "login", self.url, "--no-browser"]
        with subprocess.Popen(command, env=self.stage.variables, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as login:
            try:
                assert login.stdout
                if link := login.stdout.readline().strip():
                    browse(link)
                said = login.communicate(timeout=60)[1]
            finally:
                login.kill()
        if login.returncode:
            raise Failed(f"`login` failed: {said}")

    def sign_out(self) -> None:
        self.stage.output(self.stage.tollgate, "logout", self.url)

    def client(self) -> Client:
        return self.stage.wrap(allowing(), "--upstream", self.url, "--no-browser")

    def expect_ended(self) -> None:
        answer = self.greeting()
        self.stage.expect("/authorize?" in answer, f"a call with a dead credential got no link: {answer}")


class SharedConnection(Account):
    def __init__(self, stage: Stage, url: str) -> None:
        super().__init__(stage, url)
        stage.variables["VAULT_KEY"] = secrets.token_urlsafe(32)
        stage.grant("agent", {"s": "open"})
        self.port = stage.serve({"auth": {"vault_key": "${VAULT_KEY}"}, "servers": {"s": {"url": url, "oauth": "shared"}},
                                 "policies": {"open": {"inline": allowing()}}})

    def server_command(self, *words: str) -> str:
        return self.stage.output(self.stage.tollgate, "server", *words, "s", "-c", "gateway.json")

    def is_connected(self) -> bool:
        return '"connected"' in self.server_command("connections", "--json")

    def sign_in(self) -> None:
        browse(re.findall(r"http://\S+", self.server_command("connect"))[0])
        self.stage.expect(self.is_connected(), "`server connections` does not show the new connection")

    def sign_out(self) -> None:
        self.server_command("disconnect")

    def client(self) -> Client:
        return self.stage.client(self.port, "agent", "/mcp/s")

    def expect_ended(self) -> None:
        self.greeting()
        self.stage.expect(not self.is_connected(), "`server connections` shows a dead credential as connected")


def check(kind: str, way: type[Account], stage: Stage) -> None:
    server = Server(stage, kind)
    account = way(stage, server.url)
    account.sign_in()
    account.expect_call("the sign-in")
    if server.renews:
        # The second renewal needs the refresh token that the first one brought.
        for step in ("a renewal", "a second renewal"):
            stage.expect(browse(f"{server.origin}/expire") == "1", f"before {step} there was not exactly one access token")
            account.expect_call(step)
        server.forget()
        account.expect_ended()
        account.sign_in()
        account.expect_call("a renewal has met a forgotten registration")

    server.forget()
    try:
        account.sign_in()
    except Failed as problem:
        # A provider sends no browser back for a client that it does not know (RFC 6749, 4.1.2.1), so one link may be lost.
        stage.expect("/authorize:" in str(problem), str(problem))
        account.sign_in()
    account.expect_call("a sign-in has met a forgotten registration")

    account.sign_out()
    server.forget()
    account.sign_in()
    account.expect_call("signing out and a forgotten registration")
