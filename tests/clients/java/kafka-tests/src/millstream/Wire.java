package millstream;

import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.time.LocalTime;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;

/** A proxy between clients and a node that records their traffic. */
final class Wire {
    private final int node;
    private final PrintStream log;

    private Wire(int node, PrintStream log) {
        this.node = node;
        this.log = log;
    }

    /** Starts a proxy for the port `node`, and returns the port for clients. */
    static int before(int node, String file) {
        try {
            Wire wire = new Wire(node, new PrintStream(new FileOutputStream(file, true), true));
            ServerSocket socket = new ServerSocket(0, 50, InetAddress.getLoopbackAddress());
            start(() -> wire.accept(socket));
            return socket.getLocalPort();
        } catch (IOException error) {
            throw new IllegalStateException(error);
        }
    }

    private void accept(ServerSocket socket) {
        while (true) {
            try {
                Socket client = socket.accept();
                client.setTcpNoDelay(true);
                start(() -> carry(client));
            } catch (IOException gone) {
                return;
            }
        }
    }

    private void carry(Socket client) {
        try (client; Socket broker = new Socket("127.0.0.1", node)) {
            broker.setTcpNoDelay(true);
            var headers = new ConcurrentHashMap<Integer, RequestHeader>();
            start(() -> copy(client, broker, headers, true));
            copy(broker, client, headers, false);
        } catch (IOException isDown) {
            // The client's connection is closed too.
        }
    }

    private static void start(Runnable act) {
        // Kafka's tests report unexpected threads unless they have such a name.
        Thread thread = new Thread(act, "executor-wire");
        thread.setDaemon(true);
        thread.start();
    }

    private void copy(Socket from, Socket to, ConcurrentHashMap<Integer, RequestHeader> headers, boolean isAsked) {
        try (from; to) {
            DataInputStream in = new DataInputStream(from.getInputStream());
            DataOutputStream out = new DataOutputStream(to.getOutputStream());
            while (true) {
                byte[] frame = new byte[in.readInt()];
                in.readFully(frame);
                tell(ByteBuffer.wrap(frame.clone()), headers, isAsked);
                ByteBuffer whole = ByteBuffer.allocate(frame.length + 4).putInt(frame.length).put(frame);
                out.write(whole.array());
            }
        } catch (IOException closed) {
            // One side has closed its connection.
        }
    }

    private void tell(ByteBuffer frame, ConcurrentHashMap<Integer, RequestHeader> headers, boolean isAsked) {
        try {
            String said;
            if (isAsked) {
                RequestHeader header = RequestHeader.parse(frame);
                headers.put(header.correlationId(), header);
                var request = AbstractRequest.parseRequest(header.apiKey(), header.apiVersion(), new ByteBufferAccessor(frame)).request;
                said = "-> " + header.apiKey() + " v" + header.apiVersion() + " " + request.data();
            } else {
                RequestHeader header = headers.remove(frame.getInt(0));
                said = "<- " + header.apiKey() + " " + AbstractResponse.parseResponse(frame, header).data();
            }
            log.println(LocalTime.now() + " " + said);
        } catch (RuntimeException error) {
            log.println("can't be read: " + error);
        }
    }
}
