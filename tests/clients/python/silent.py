"""silent.py ADDRESSES COUNT: keeps COUNT connections to each address, and sends nothing."""
import selectors
import socket
import sys

from lines import until_input_ends, write

RECONNECT_SECONDS = 0.5


def connect(address):
    connection = socket.socket()
    connection.setblocking(False)
    connection.connect_ex(address)
    selector.register(connection, selectors.EVENT_READ, address)


selector = selectors.DefaultSelector()
for host, port in (address.split(":") for address in sys.argv[1].split(",")):
    for _ in range(int(sys.argv[2])):
        connect((host, int(port)))
write(connected=True)
ended = until_input_ends()
while not ended.wait(RECONNECT_SECONDS):
    for closed, _ in selector.select(0):
        selector.unregister(closed.fileobj)
        closed.fileobj.close()
        connect(closed.data)
