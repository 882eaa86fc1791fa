"""with_azurite.py FOLDER COMMAND...: runs a command beside the Azurite that npm has installed in FOLDER.

The server has the empty container `cold`, and the command gets the variables with which `object_store` finds it.
"""
import base64
import email.utils
import hmac
import http.client
import os
import re
import subprocess
import sys
import tempfile

ACCOUNT = "test"
KEY = b"not a secret"


def create_container(address):
    headers = {"x-ms-date": email.utils.formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
    signed = "PUT" + "\n" * 12 + "".join(f"{name}:{value}\n" for name, value in headers.items()) + f"/{ACCOUNT}/{ACCOUNT}/cold\nrestype:container"
    signature = base64.b64encode(hmac.digest(KEY, signed.encode(), "sha256")).decode()
    connection = http.client.HTTPConnection(address)
    connection.request("PUT", f"/{ACCOUNT}/cold?restype=container", headers=headers | {"authorization": f"SharedKey {ACCOUNT}:{signature}"})
    response = connection.getresponse()
    assert response.status == 201, response.read()


def main(folder, *command):
    key = base64.b64encode(KEY).decode()
    options = "--blobHost 127.0.0.1 --blobPort 0 --inMemoryPersistence --disableTelemetry --silent".split()
    server = subprocess.Popen([f"{folder}/node_modules/.bin/azurite-blob", *options], stdout=subprocess.PIPE, text=True,
                              cwd=tempfile.gettempdir(), env=os.environ | {"AZURITE_ACCOUNTS": f"{ACCOUNT}:{key}"})
    try:
        address = next(found[1] for line in server.stdout if (found := re.search(r"listens on http://(\S+)", line)))
        create_container(address)
        variables = {"AZURITE_BLOB_STORAGE_URL": f"http://{address}", "AZURE_STORAGE_USE_EMULATOR": "true",
                     "AZURE_STORAGE_ACCOUNT_NAME": ACCOUNT, "AZURE_STORAGE_ACCOUNT_KEY": key}
        return subprocess.run(command, env=os.environ | variables).returncode
    finally:
        server.kill()


sys.exit(main(*sys.argv[1:]))
