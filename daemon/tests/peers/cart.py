"""A FastMCP server over HTTP that keeps a cart for each session, and asks for a name at the checkout.

Usage: PORT=8000 python cart.py
"""

import os

from fastmcp import Context, FastMCP

server = FastMCP("cart")


@server.tool
async def add(item: str, context: Context) -> str:
    cart = [*(await context.get_state("cart") or []), item]
    await context.set_state("cart", cart)
    return ",".join(cart)


@server.tool
async def checkout(context: Context) -> str:
    answer = await context.elicit("Name?", response_type=str)
    return f"{getattr(answer, 'data', None)} buys {','.join(await context.get_state('cart') or [])}"


server.run(transport="http", host="127.0.0.1", port=int(os.environ["PORT"]), show_banner=False, log_level="error")
