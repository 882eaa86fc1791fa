package millstream;

import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.function.Supplier;
import kafka.coordinator.transaction.TransactionCoordinator;
import kafka.network.SocketServer;
import kafka.raft.KafkaRaftManager;
import kafka.server.BrokerServer;
import kafka.server.ControllerServer;
import kafka.server.KafkaApis;
import kafka.server.KafkaBroker;
import kafka.server.KafkaConfig;
import kafka.server.SharedServer;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.admin.TopicListing;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.image.loader.MetadataLoader;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.metadata.LeaderAndIsr;
import org.apache.kafka.raft.LogOffsetMetadata;
import org.apache.kafka.raft.RaftLog;
import org.mockito.Mockito;
import org.mockito.stubbing.Answer;
import org.opentest4j.TestAbortedException;

/**
 * Mocks of Kafka's broker and controller classes for tests that expect them in their own process. They return what a client can request from the
 * node. A test that accesses other internals is aborted with the name of the method.
 */
public final class StandIn {
    /** The first node of the most recent cluster, for tests that only use one cluster. */
    private static volatile Node latest;

    private StandIn() {}

    /** Creates a broker with this configuration without starting it. */
    public static KafkaBroker broker(KafkaConfig config) {
        var listener = config.effectiveAdvertisedBrokerListeners().head();
        if (listener.securityProtocol() != SecurityProtocol.PLAINTEXT) throw new TestAbortedException("a listener that is not plain");
        Map<String, String> options = new HashMap<>();
        config.originals().forEach((name, value) -> options.put(name, String.valueOf(value)));
        boolean joins = Node.SEVERAL && config.brokerId() > 0;
        Node node = new Node(config.brokerId(), listener.listener(), options, joins ? latest : null);
        if (!joins) latest = node;
        return broker(node, config);
    }

    public static KafkaBroker broker(Node node, KafkaConfig config) {
        KRaftMetadataCache cache = metadata(node);
        KafkaApis apis = only(KafkaApis.class, Map.of(
            "metadataCache", call -> cache,
            "isConsumerGroupProtocolEnabled", call -> true,
            "isShareGroupProtocolEnabled", call -> true));
        SocketServer sockets = only(SocketServer.class, Map.of("boundPort", call -> node.port()));
        GroupCoordinator groups = only(GroupCoordinator.class, Map.of("groupMetadataTopicConfigs", call -> new Properties()));
        TransactionCoordinator transactions = only(TransactionCoordinator.class, Map.of("transactionStateTopicConfigs", call -> new Properties()));
        // The node always knows all decisions of its controller.
        MetadataLoader loader = only(MetadataLoader.class, Map.of("lastAppliedOffset", call -> Long.MAX_VALUE));
        SharedServer shared = only(SharedServer.class, Map.of("loader", call -> loader));
        return only(BrokerServer.class, Map.ofEntries(
            Map.entry("config", call -> config),
            Map.entry("metadataCache", call -> cache),
            Map.entry("dataPlaneRequestProcessor", call -> apis),
            Map.entry("socketServer", call -> sockets),
            Map.entry("groupCoordinator", call -> groups),
            Map.entry("transactionCoordinator", call -> transactions),
            Map.entry("sharedServer", call -> shared),
            Map.entry("boundPort", call -> node.port()),
            Map.entry("clusterId", call -> ask(node, admin -> admin.describeCluster().clusterId().get())),
            Map.entry("brokerState", call -> node.isRunning() ? BrokerState.RUNNING : BrokerState.NOT_RUNNING),
            Map.entry("isShutdown", call -> !node.isRunning()),
            Map.entry("startup", call -> done(node::start)),
            Map.entry("shutdown", call -> done(node::stop)),
            Map.entry("awaitShutdown", call -> null)));
    }

    /** Returns the controller of the most recent node. */
    public static ControllerServer controller() {
        return controller(() -> latest);
    }

    public static ControllerServer controller(Supplier<Node> node) {
        RaftLog log = only(RaftLog.class, Map.of("endOffset", call -> new LogOffsetMetadata(0)));
        KafkaRaftManager<?> raft = only(KafkaRaftManager.class, Map.of("raftLog", call -> log));
        Controller controller = only(Controller.class, Map.of(
            "findAllTopicIds", call -> CompletableFuture.completedFuture(topics(node.get())),
            "findTopicIds", call -> {
                Map<String, Uuid> ids = topics(node.get());
                Map<String, ResultOrError<Uuid>> found = new HashMap<>();
                for (String name : call.<Collection<String>>getArgument(1)) found.put(name, new ResultOrError<>(ids.get(name)));
                return CompletableFuture.completedFuture(found);
            }));
        return only(ControllerServer.class, Map.of("raftManager", call -> raft, "controller", call -> controller));
    }

    private static KRaftMetadataCache metadata(Node node) {
        return only(KRaftMetadataCache.class, Map.of(
            "numPartitions", call -> describe(node, call.getArgument(0)).map(topic -> topic.partitions().size()),
            "contains", call -> call.getArgument(0) instanceof String topic && describe(node, topic).isPresent(),
            "getTopicId", call -> describe(node, call.getArgument(0)).map(TopicDescription::topicId).orElse(Uuid.ZERO_UUID),
            "getLeaderAndIsr", call -> {
                int partition = call.getArgument(1);
                var topic = describe(node, call.getArgument(0)).filter(found -> found.partitions().size() > partition);
                return topic.map(found -> found.partitions().get(partition)).map(state ->
                    new LeaderAndIsr(state.leader() == null ? -1 : state.leader().id(), state.isr().stream().map(replica -> replica.id()).toList()));
            },
            "topicNamesToIds", call -> topics(node),
            "getAllTopics", call -> topics(node).keySet(),
            "hasAliveBroker", call -> isAlive(node, call.getArgument(0))));
    }

    static boolean isAlive(Node observer, int id) {
        if (!Node.SEVERAL) return id == observer.id();
        return ask(observer, admin -> admin.describeCluster().nodes().get().stream().anyMatch(broker -> broker.id() == id));
    }

    /** Creates a mock that only supports these methods. */
    private static <T> T only(Class<T> type, Map<String, Answer<?>> answers) {
        return Mockito.mock(type, call -> {
            String method = call.getMethod().getName();
            if (method.equals("toString")) return "a stand-in for " + type.getSimpleName();
            Answer<?> answer = answers.get(method);
            if (answer == null) throw new TestAbortedException("looks into a broker: " + type.getSimpleName() + "." + method);
            return answer.answer(call);
        });
    }

    private static Object done(Runnable act) {
        act.run();
        return null;
    }

    private static Map<String, Uuid> topics(Node node) {
        return ask(node, admin -> {
            Map<String, Uuid> ids = new HashMap<>();
            for (TopicListing topic : admin.listTopics(new ListTopicsOptions().listInternal(true)).listings().get()) ids.put(topic.name(), topic.topicId());
            return ids;
        });
    }

    private static Optional<TopicDescription> describe(Node node, String topic) {
        return ask(node, admin -> {
            try {
                return Optional.of(admin.describeTopics(Set.of(topic)).allTopicNames().get().get(topic));
            } catch (ExecutionException unknown) {
                return Optional.empty();
            }
        });
    }

    private interface Question<T> {
        T ask(Admin admin) throws Exception;
    }

    private static <T> T ask(Node node, Question<T> question) {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", node.address()))) {
            return question.ask(admin);
        } catch (Exception error) {
            throw new IllegalStateException(error);
        }
    }
}
