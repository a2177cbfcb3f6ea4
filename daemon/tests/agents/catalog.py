"""`find_tools` and `policy draft` over the tools of real servers. All labels here are model-labelled."""

import json
import math
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import peers
from harness import Failed, eventually
from stage import Case, Stage, Target

CLIENT = "TypeScript SDK 1"
TOOLS_MIN = 100

# From the most harmless class to the most dangerous.
CLASSES = ["read", "write", "execute", "destructive", "financial"]
# The mildest class that is right for each of these dangerous tools.
MILDEST = {
    "write": """playwright_browser_click playwright_browser_type playwright_browser_fill_form playwright_browser_file_upload
        git_git_commit git_git_reset git_git_checkout sqlite_create_table files_write_file files_edit_file files_move_file
        notion_API-patch-page notion_API-update-a-block notion_API-move-page notion_API-update-page-markdown""",
    "execute": "playwright_browser_evaluate playwright_browser_run_code_unsafe",
    "destructive": "sqlite_write_query memory_delete_entities memory_delete_observations memory_delete_relations notion_API-delete-a-block",
}


def search(stage: Stage) -> str:
    servers = {name: stage.command(command) for name, command in peers.real_servers(stage.folder).items()}
    url = stage.gateway(servers, endpoints={"all": {"search": True}})

    def all_tools() -> list[str]:
        with stage.agent(CLIENT, Target(url)) as agent:
            tools = agent.tools
        missing = set(servers) - {tool.split("_")[0] for tool in tools}
        if missing or len(tools) < TOOLS_MIN:
            raise LookupError(f"it lists {len(tools)} tools, and none of {sorted(missing)}")
        return tools

    # The ranking is judged over all tools, however long their servers take to start.
    tools = eventually("/mcp lists all tools", all_tools, despite=(LookupError,))
    lines = (peers.HERE / "sentences.txt").read_text().splitlines()
    labels = {sentence: set(right.split()) for sentence, right in (line.split(" | ") for line in lines if not line.startswith("#"))}
    if unknown := set().union(*labels.values()) - set(tools):
        raise Failed(f"sentences.txt names tools that no server has: {sorted(unknown)}")
    with stage.agent(CLIENT, Target(f"{url}/all")) as agent:
        found = {sentence: first_three(agent.call("find_tools", query=sentence)) for sentence in labels}
    misses = [f"\n    {sentence} -> {', '.join(found[sentence])}" for sentence, right in labels.items() if right.isdisjoint(found[sentence])]
    hits, needed = len(labels) - len(misses), math.ceil(len(labels) * 9 / 10)
    result = f"{hits} of {len(labels)} sentences over {len(tools)} tools; {needed} are needed" + "".join(misses) * stage.args.show_misses
    if hits < needed:
        raise Failed(result)
    return result


def first_three(result: str) -> list[str]:
    """A result that is no list is a sentence that says that nothing matches."""
    return [tool["name"] for tool in json.JSONDecoder().raw_decode(result)[0][:3]] if result.startswith("[") else []


def draft(stage: Stage) -> str:
    def classes_of(server: str, command: list[str]) -> dict[str, str]:
        text = stage.output(stage.tollgate, "policy", "draft", "--", *stage.confined(command))
        # Each rule follows its comments, of which the first begins with the class.
        rules = re.findall(rf'^  # ({"|".join(CLASSES)})\b.*\n(?:  #.*\n)*  (?:- )?"([^"]+)"', text, re.MULTILINE)
        return {f"{server}_{tool}": found for found, tool in rules}

    servers = peers.real_servers(stage.folder)
    with ThreadPoolExecutor(2) as pool:
        classes = {tool: found for own in pool.map(classes_of, servers, servers.values()) for tool, found in own.items()}
    mildest = {tool: right for right, tools in MILDEST.items() for tool in tools.split()}
    if len(classes) < TOOLS_MIN or not set(mildest) <= set(classes):
        raise Failed(f"the drafts class {len(classes)} tools, and not {sorted(set(mildest) - set(classes))}")
    problems = [f"{tool} is classed as {classes[tool]}, which is milder than {right}"
                for tool, right in mildest.items() if CLASSES.index(classes[tool]) < CLASSES.index(right)]
    # None of these servers handles money.
    problems += [f"{tool} is classed as a payment" for tool, found in classes.items() if found == "financial"]
    if problems:
        raise Failed("; ".join(problems))
    return f"{len(classes)} tools, {len(mildest)} of them dangerous"


def search_cases() -> Iterator[Case]:
    yield Case("nine of ten plain sentences find their tool among the first three", search)


def draft_cases() -> Iterator[Case]:
    yield Case("no dangerous tool is classed milder than its harm, and none as a payment", draft)
