package millstream;

import java.io.File;
import java.io.IOException;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/**
 * A Millstream node in its own process, with those broker options of a test that a node supports.
 *
 * <p>The property `millstream.binary` is the path of the program, and `millstream.log` that of the log file of all nodes. The optional property
 * `millstream.wire` is the path of a file that records the traffic between clients and nodes. Without the property `millstream.several`, every
 * test gets one node, however many brokers it asks for.
 */
public final class Node {
    public static final boolean SEVERAL = Boolean.getBoolean("millstream.several");
    /** Options for addresses and folders, which this class sets itself. */
    private static final Set<String> OWN = Set.of("node.id", "log.dir", "log.dirs", "listeners", "advertised.listeners", "listener.security.protocol.map");
    private static final String BINARY = System.getProperty("millstream.binary");
    private static final File LOG = new File(System.getProperty("millstream.log"));
    private static final Set<String> KNOWN = known();
    private static final long PATIENCE_S = 20;
    private static final int PORT_START = Integer.getInteger("millstream.port.start");
    private static final int PORT_COUNT = Integer.getInteger("millstream.port.count");
    private static int portsTaken;

    private final int id;
    private final String listener;
    private final Map<String, String> options = new TreeMap<>();
    private final Path folder;
    /** Port of the node, and the port for clients. */
    private final int inner;
    private final int port;
    private final String clusterAddress;
    /** Node that forms the cluster, or null for that node itself. */
    private final Node first;
    private Process process;

    public Node(int id, String listener, Map<String, String> options, Node first) {
        this.id = id;
        this.first = first;
        this.listener = listener;
        options.forEach((name, value) -> {
            if (KNOWN.contains(name) && !OWN.contains(name) && value != null) this.options.put(name, value);
        });
        try {
            folder = Files.createTempDirectory("millstream-kafka-tests");
            inner = nextPort();
            clusterAddress = "127.0.0.1:" + (SEVERAL ? nextPort() : 0);
        } catch (IOException error) {
            throw new IllegalStateException(error);
        }
        String wire = System.getProperty("millstream.wire");
        port = wire == null ? inner : Wire.before(inner, wire);
    }

    /** Counts through the ports of this process. The tests start more nodes than it has ports, and do not stop all of them. */
    private static synchronized int nextPort() {
        for (int tried = 0; tried < PORT_COUNT; tried++) {
            int port = PORT_START + portsTaken++ % PORT_COUNT;
            if (!listens(port)) return port;
        }
        throw new IllegalStateException("running nodes use all " + PORT_COUNT + " ports of this process");
    }

    private static Set<String> known() {
        try {
            Process asked = new ProcessBuilder(BINARY, "config").start();
            Stream<String> lines = new String(asked.getInputStream().readAllBytes()).lines().skip(1);
            return lines.map(line -> line.split(" ", 2)[0]).collect(Collectors.toSet());
        } catch (IOException error) {
            throw new IllegalStateException(error);
        }
    }

    public int id() {
        return id;
    }

    public int port() {
        return port;
    }

    public String address() {
        return "localhost:" + port;
    }

    /** Starts the node and waits until it listens. One of several nodes must also have joined. */
    public void start() {
        List<String> command = new ArrayList<>(List.of(BINARY, "serve", "--data-dir", folder.toString(), "--http", "127.0.0.1:0", "--node-id", String.valueOf(id)));
        Map<String, String> all = new TreeMap<>(options);
        // Kafka's share groups deliver a released record at once, and write no dead letters.
        all.put("group.share.retry.backoff.ms", "0");
        all.put("group.share.dead.letters.enable", "false");
        // Kafka's tests create users without logging in.
        all.put("allow.anonymous.clients", "true");
        all.put("listeners", listener + "://127.0.0.1:" + inner);
        all.put("advertised.listeners", listener + "://" + address());
        all.put("listener.security.protocol.map", listener + ":PLAINTEXT");
        all.put("cluster.listener", clusterAddress);
        if (first != null) all.put("cluster.join", first.clusterAddress);
        all.forEach((name, value) -> command.addAll(List.of("--set", name + "=" + value)));
        try {
            process = new ProcessBuilder(command).redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.appendTo(LOG)).start();
            // Some tests do not stop their brokers.
            Runtime.getRuntime().addShutdownHook(new Thread(process::destroyForcibly));
            long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE_S);
            while (!listens(inner) || SEVERAL && !StandIn.isAlive(this, id)) {
                if (!process.isAlive() || System.nanoTime() > end) throw new IllegalStateException("the node does not listen: see " + LOG);
                Thread.sleep(5);
            }
        } catch (IOException | InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }

    private static boolean listens(int port) {
        try (Socket ignored = new Socket("127.0.0.1", port)) {
            return true;
        } catch (IOException notYet) {
            return false;
        }
    }

    public boolean isRunning() {
        return process != null && process.isAlive();
    }

    public void stop() {
        if (process == null) return;
        process.destroy();
        try {
            if (!process.waitFor(PATIENCE_S, TimeUnit.SECONDS)) throw new IllegalStateException("the node does not stop");
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
        process = null;
    }

    /** Stops the node permanently. */
    public void remove() {
        stop();
        try (Stream<Path> files = Files.walk(folder)) {
            files.sorted((one, other) -> other.compareTo(one)).map(Path::toFile).forEach(File::delete);
        } catch (IOException error) {
            throw new IllegalStateException(error);
        }
    }
}
