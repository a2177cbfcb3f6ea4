"""A TCP relay that makes a server on loopback seem 40 ms away. The end of a connection travels as slowly as its data."""

import asyncio
import contextlib
import time

ONE_WAY_SECONDS = 0.02


async def carry(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
    """Delays one direction of a connection. An empty piece stands for its end."""
    travelling = asyncio.Queue[tuple[float, bytes]]()

    async def receive() -> None:
        with contextlib.suppress(ConnectionError):
            while piece := await source.read(1 << 16):
                travelling.put_nowait((time.monotonic() + ONE_WAY_SECONDS, piece))
        travelling.put_nowait((time.monotonic() + ONE_WAY_SECONDS, b""))

    async def deliver() -> None:
        while not sink.is_closing():
            due, piece = await travelling.get()
            await asyncio.sleep(due - time.monotonic())
            if piece:
                sink.write(piece)
            else:
                sink.close()

    await asyncio.gather(receive(), deliver())


async def start(server_port: int) -> int:
    """Returns the port of a new relay, which ends with the event loop."""
    async def connect(client_reader: asyncio.StreamReader, client_writer: asyncio.StreamWriter) -> None:
        # Python 3.11 logs a handler that the end of the loop cancels.
        with contextlib.suppress(asyncio.CancelledError):
            # The handshake takes a round trip.
            await asyncio.sleep(2 * ONE_WAY_SECONDS)
            server_reader, server_writer = await asyncio.open_connection("127.0.0.1", server_port)
            await asyncio.gather(carry(client_reader, server_writer), carry(server_reader, client_writer))

    relay = await asyncio.start_server(connect, "127.0.0.1", 0)
    return int(relay.sockets[0].getsockname()[1])
