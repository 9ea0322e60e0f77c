"""A TCP proxy on loopback that holds back what its clients send. Usage: delay.py LISTEN_PORT SERVER_PORT MILLISECONDS"""

import asyncio
import contextlib
import sys

CHUNK_BYTES = 1 << 20
CHUNKS_MAX = 256


async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter, delay_s: float) -> None:
    now = asyncio.get_running_loop().time
    chunks: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(CHUNKS_MAX)

    async def read() -> None:
        with contextlib.suppress(ConnectionError):
            while chunk := await source.read(CHUNK_BYTES):
                await chunks.put((now() + delay_s, chunk))
        await chunks.put((0, b""))

    reading = asyncio.create_task(read())
    with contextlib.closing(sink), contextlib.suppress(ConnectionError):
        while (item := await chunks.get())[1]:
            await asyncio.sleep(item[0] - now())
            sink.write(item[1])
            await sink.drain()
    reading.cancel()


async def main(listen_port: int, server_port: int, delay_ms: int) -> None:
    async def serve(from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        from_server, to_server = await asyncio.open_connection("127.0.0.1", server_port, limit=CHUNK_BYTES)
        await asyncio.gather(copy(from_client, to_server, delay_ms / 1000), copy(from_server, to_client, 0))

    server = await asyncio.start_server(serve, "127.0.0.1", listen_port, limit=CHUNK_BYTES)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(*map(int, sys.argv[1:])))
