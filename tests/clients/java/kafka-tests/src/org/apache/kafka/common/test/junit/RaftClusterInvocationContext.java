package org.apache.kafka.common.test.junit;

import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;
import kafka.server.ControllerServer;
import kafka.server.KafkaBroker;
import kafka.server.KafkaConfig;
import millstream.Node;
import millstream.StandIn;
import org.apache.kafka.clients.consumer.GroupProtocol;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.test.ClusterInstance;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.common.test.api.Type;
import org.apache.kafka.server.fault.FaultHandlerException;
import org.apache.kafka.test.TestUtils;
import org.junit.jupiter.api.Assumptions;
import org.junit.jupiter.api.extension.AfterTestExecutionCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.Extension;
import org.junit.jupiter.api.extension.TestTemplateInvocationContext;
import org.opentest4j.TestAbortedException;

/** Replaces Kafka's class of the same name, which starts a Kafka cluster for a test. This one starts Millstream nodes. */
public class RaftClusterInvocationContext implements TestTemplateInvocationContext {
    private final String name;
    private final ClusterConfig config;
    private final boolean isCombined;

    public RaftClusterInvocationContext(String name, ClusterConfig config, boolean isCombined) {
        this.name = name;
        this.config = config;
        this.isCombined = isCombined;
    }

    @Override
    public String getDisplayName(int index) {
        return name + " [" + index + "]";
    }

    @Override
    public List<Extension> getAdditionalExtensions() {
        Cluster cluster = new Cluster(config);
        BeforeEachCallback begins = context -> {
            boolean isRepeated = isCombined && config.clusterTypes().contains(Type.KRAFT);
            Assumptions.assumeFalse(isRepeated, "the same test once more, for a broker that is its own controller");
            Assumptions.assumeTrue(config.brokerSecurityProtocol() == SecurityProtocol.PLAINTEXT, "a listener that is not plain");
            if (config.isAutoStart()) cluster.start();
        };
        AfterTestExecutionCallback ends = context -> cluster.stop();
        return List.of(begins, ends, new ClusterInstanceParameterResolver(cluster));
    }

    private static final class Cluster implements ClusterInstance {
        private static final int ID = 0;
        /** Defaults that differ in a node, or that Kafka's build sets for the brokers of tests. */
        private static final Map<String, String> DEFAULTS = Map.of("group.consumer.assignment.interval.ms", "1000",
            "group.share.assignment.interval.ms", "1000", "group.initial.rebalance.delay.ms", "0");

        private final ClusterConfig config;
        private final TreeMap<Integer, Node> nodes = new TreeMap<>();
        private final Map<Integer, KafkaBroker> brokers = new TreeMap<>();
        private boolean started;
        private boolean stopped;

        Cluster(ClusterConfig config) {
            this.config = config;
            for (int id = ID; id < (Node.SEVERAL ? config.numBrokers() : 1); id++) add(id);
        }

        private void add(int id) {
            Map<String, String> options = new HashMap<>(DEFAULTS);
            options.putAll(config.serverProperties());
            options.putAll(config.perServerOverrideProperties().getOrDefault(id, Map.of()));
            String listener = config.brokerListenerName().value();
            nodes.put(id, new Node(id, listener, options, nodes.get(ID)));
            Map<String, String> whole = new HashMap<>(options);
            whole.putAll(Map.of("process.roles", "broker", "node.id", String.valueOf(id), "controller.quorum.voters", "3000@localhost:1",
                "controller.listener.names", "CONTROLLER", "listeners", listener + "://localhost:0", "inter.broker.listener.name", listener,
                "listener.security.protocol.map", "CONTROLLER:PLAINTEXT," + listener + ":PLAINTEXT"));
            brokers.put(id, StandIn.broker(nodes.get(id), new KafkaConfig(whole, false)));
        }

        @Override public String bootstrapServers() { return nodes.values().stream().map(Node::address).collect(Collectors.joining(",")); }
        @Override public String bootstrapControllers() { throw new TestAbortedException("asks controllers"); }
        @Override public ListenerName clientListener() { return config.brokerListenerName(); }
        @Override public ListenerName controllerListenerName() { return new ListenerName("CONTROLLER"); }
        @Override public String clusterId() { return brokers.get(ID).clusterId(); }
        @Override public Type type() { return Type.KRAFT; }
        @Override public ClusterConfig config() { return config; }
        @Override public Set<Integer> controllerIds() { return Set.of(ID); }
        @Override public Map<Integer, KafkaBroker> brokers() { return brokers; }
        @Override public Map<Integer, ControllerServer> controllers() { return Map.of(ID, StandIn.controller(() -> nodes.get(ID))); }
        @Override public List<Integer> brokerBoundPorts() { return nodes.values().stream().map(Node::port).toList(); }
        @Override public Set<GroupProtocol> supportedGroupProtocols() { return Set.of(GroupProtocol.CLASSIC, GroupProtocol.CONSUMER); }
        @Override public Optional<FaultHandlerException> firstFatalException() { return Optional.empty(); }
        @Override public Optional<FaultHandlerException> firstNonFatalException() { return Optional.empty(); }
        @Override public boolean started() { return started; }
        @Override public boolean stopped() { return stopped; }
        @Override public void shutdownBroker(int id) { nodes.get(id).stop(); }
        @Override public void startBroker(int id) { nodes.get(id).start(); }
        @Override public void waitForReadyBrokers() {}
        @Override public void ensureConsistentMetadata(Collection<KafkaBroker> brokers, Collection<ControllerServer> controllers) {}

        @Override
        public void waitTopicDeletion(String topic) throws InterruptedException {
            TestUtils.waitForCondition(() -> brokers.get(ID).metadataCache().numPartitions(topic).isEmpty(), "the topic is gone");
        }

        @Override
        public void start() {
            if (!started) nodes.values().forEach(Node::start);
            started = true;
        }

        @Override
        public void stop() {
            if (!stopped) nodes.descendingMap().values().forEach(Node::remove);
            stopped = true;
        }
    }
}
