"""A Flask application that answers each request with the method, host and path as Flask has read them."""

import logging
import sys

from flask import Flask, request

app = Flask(__name__)


@app.before_request
def echo() -> str:
    return f"{request.method} {request.host} {request.path}"


if __name__ == "__main__":
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    host, port = sys.argv[1].split(":")
    app.run(host, int(port), threaded=False)
