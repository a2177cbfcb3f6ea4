"""Ordinary kinds of file with generated secrets in them, and the same files without any."""

import base64
import random
import re
import string
from dataclasses import dataclass

BASE62 = string.ascii_letters + string.digits
# A slot is `<<kind>>`. The text between `[[` and the slot is what reveals the secret, where its own shape does not.
TEMPLATES = {
    ".env": "NODE_ENV=production\nJIRA_PROJECT_KEY=PLATFORM\n[[JWT_SECRET=<<hex>>\n[[SESSION_SECRET=<<base64>>\n[[API_KEY=<<word>>\n"
            "[[DB_PASS=<<password>>\nDATABASE_URL=[[postgres://app:<<slashed>>@db/orders\nGITHUB_TOKEN=<<github>>\nPORT=8080\n",
    "compose.yaml": "services:\n  db:\n    image: postgres:16\n    environment:\n      [[POSTGRES_PASSWORD: <<password>>\n"
                    "      POSTGRES_DB: orders\n  api:\n    environment:\n      - [[STRIPE_KEY=<<word>>\n      - LOG_LEVEL=info\n",
    "kubeconfig": "apiVersion: v1\nusers:\n- name: admin\n  user:\n    client-key-data: <<encoded key>>\n- name: ci\n  user:\n"
                  "    [[token: <<word>>\ncurrent-context: staging\n",
    "credentials.ini": "[default]\nregion = eu-central-1\naws_access_key_id = <<aws>>\n[[aws_secret_access_key = <<base64>>\n\n"
                       "[smtp]\nhost = mail.example.com\n[[password = <<password>>\n",
    "application.properties": "server.port=8443\nspring.datasource.username=app\n[[spring.datasource.password=<<password>>\n"
                              "[[app.jwt.signing-key=<<base64>>\nlogging.level.root=WARN\n",
    "requests.http": "GET https://api.example.com/orders?page=2\nAccept: application/json\n[[x-api-key: <<word>>\n\n"
                     "POST https://api.example.com/refunds\n[[Authorization: Bearer <<word>>\nContent-Type: application/json\n",
    "deploy.sh": "#!/bin/sh\nset -eu\nexport [[NPM_AUTH_TOKEN=<<word>>\ndeploy --region eu [[--api-key <<hex>> --yes\n"
                 "curl -H '[[X-Auth-Token: <<word>>' https://ci.example.com/run\nexport TOLLGATE_TOKEN=<<tollgate>>\n",
    "settings.py": "import os\n\nDEBUG = False\n[[SECRET_KEY = '<<base64>>'\ntoken = os.environ.get('TOKEN')\n"
                   "client = Client([[api_key=\"<<word>>\", timeout=30)\n",
    "client.ts": "import { Client } from './client';\nconst [[clientSecret = \"<<word>>\";\nconst accessToken = await getAccessToken();\n"
                 "export const config = { [[apiKey: '<<hex>>', retries: 3 };\n",
    "secrets.json": '{\n  "name": "billing",\n  [["client_secret": "<<word>>",\n  [["refresh_token": "<<base64>>",\n  "scope": "read"\n}\n',
    "settings.xml": "<server>\n  <id>releases</id>\n  <username>ci</username>\n  [[<password><<password>></password>\n</server>\n",
    "htpasswd": "# Users of the staging site\nana:<<bcrypt>>\nben:<<sha512>>\n",
    "id_rsa": "# The key of the build server\n<<key>>\n# Rotate it each year\n",
    "NOTES.md": "# Notes\n\nThe bot uses <<github>> until PLATFORM-12 is done.\n\nThe model's token is <<hugging face>> for now.\n",
}
SLOT = re.compile(r"(?:\[\[([^\n]*?))?<<([a-z0-9 ]+)>>")


@dataclass(frozen=True)
class Secret:
    # None of these may reach the client, in a result that has one of `signs`.
    parts: list[str]
    signs: list[str]


def generate(kind: str, chance: random.Random) -> str:
    def run(alphabet: str, count: int) -> str:
        return "".join(chance.choices(alphabet, k=count))

    def key() -> str:
        label = "RSA PRIVATE KEY"
        return "\n".join([f"-----BEGIN {label}-----", *(run(BASE62 + "+/", 64) for _ in range(25)), f"-----END {label}-----"])

    return {
        "hex": lambda: "a1" + run("0123456789abcdef", 38),
        "base64": lambda: run(BASE62, 2) + run(BASE62 + "+/", 38),
        "word": lambda: run(BASE62, 32),
        "password": lambda: run(BASE62, 6) + run("!%*-_", 1) + run(string.digits, 2) + run(BASE62, 7),
        "slashed": lambda: "a7" + run(BASE62, 6) + "/" + run(BASE62, 8) + "+" + run(BASE62, 3),
        "github": lambda: "ghp" + "_" + run(BASE62, 36),
        "hugging face": lambda: "hf" + "_" + run(string.ascii_letters, 34),
        "aws": lambda: "AK" + "IA" + run(string.ascii_uppercase + "234567", 16),
        "tollgate": lambda: "tg" + "_" + base64.urlsafe_b64encode(chance.randbytes(32)).decode().rstrip("="),
        "bcrypt": lambda: "$2b$12$" + run(BASE62 + "./", 53),
        "sha512": lambda: "$6$" + run(BASE62, 16) + "$" + run(BASE62 + "./", 86),
        "key": key,
        "encoded key": lambda: base64.b64encode(key().encode()).decode(),
    }[kind]()


def with_secrets(template: str, chance: random.Random) -> tuple[str, list[Secret]]:
    secrets = list[Secret]()

    def fill(slot: re.Match[str]) -> str:
        lead, value = slot[1] or "", generate(slot[2], chance)
        lines = value.split("\n")
        # A URL reveals its password only together with the `@` behind it.
        sign = lead + value + ("@d" if "://" in lead else "")
        secrets.append(Secret(lines[1:-1], [lines[0] + lines[1], lines[-2] + lines[-1]]) if lines[1:] else Secret([value], [sign]))
        return lead + value

    return SLOT.sub(fill, template), secrets


def without_secrets(template: str) -> str:
    return SLOT.sub(lambda slot: (slot[1] or "") + "${FROM_VAULT}", template)
