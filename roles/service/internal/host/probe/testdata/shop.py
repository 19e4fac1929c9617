"""A gRPC server, which prints its address. With an address and messages, a client that prints the outcome of a call for each."""

import os
import sys
import threading
from concurrent import futures

import grpc


def answer(requests, context):
    """Does what the first message says, while the client's stream is still open."""
    for step in next(requests).decode().split():
        if step == "reply":
            yield b"reply"
        elif step == "die":
            os._exit(1)
        else:
            context.abort(grpc.StatusCode[step], "as asked")


def serve():
    server = grpc.server(futures.ThreadPoolExecutor(4))
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Shop", {"Do": grpc.stream_stream_rpc_method_handler(answer)})])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    print(f"127.0.0.1:{port}", flush=True)
    server.wait_for_termination()


def send_and_idle(message):
    yield message.encode()
    threading.Event().wait()


def call(address, messages):
    do = grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]).stream_stream("/Shop/Do")
    for message in messages:
        try:
            print(len(list(do(send_and_idle(message), timeout=60))), "OK", flush=True)
        except grpc.RpcError as error:
            print(error.code().name, flush=True)
    os._exit(0)


if len(sys.argv) == 1:
    serve()
else:
    call(sys.argv[1], sys.argv[2:])
