import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Failover BOOTSTRAP PARTITIONS PID PID PID: creates a topic that one of the nodes 1 to 3 leads, kills that node with SIGKILL, and prints the
 * seconds until a producer with default settings is acknowledged again on every partition.
 */
public final class Failover {
    private static final String TOPIC = "failover";

    public static void main(String[] args) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0]);
        int partitions = Integer.parseInt(args[1]);
        try (var admin = Admin.create(settings); var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            Map<Integer, List<Integer>> replicas = new HashMap<>();
            for (int partition = 0; partition < partitions; partition++) {
                replicas.put(partition, List.of(1, 2, 3));
            }
            admin.createTopics(List.of(new NewTopic(TOPIC, replicas).configs(Map.of("min.insync.replicas", "2")))).all().get();
            for (int round = 0; round < 10; round++) {
                writeToAll(producer, partitions);
            }
            var states = admin.describeTopics(List.of(TOPIC)).allTopicNames().get().get(TOPIC).partitions();
            int leader = states.get(0).leader().id();
            if (!states.stream().allMatch(state -> state.leader().id() == leader && state.isr().size() == 3)) {
                throw new IllegalStateException("expected one leader and three replicas in sync for all partitions");
            }
            long killed = System.nanoTime();
            ProcessHandle.of(Long.parseLong(args[1 + leader])).orElseThrow().destroyForcibly();
            writeToAll(producer, partitions);
            System.out.println((System.nanoTime() - killed) / 1e9);
        }
    }

    private static void writeToAll(KafkaProducer<String, String> producer, int partitions) throws Exception {
        List<Future<?>> sent = new ArrayList<>();
        for (int partition = 0; partition < partitions; partition++) {
            sent.add(producer.send(new ProducerRecord<>(TOPIC, partition, null, "value")));
        }
        for (Future<?> one : sent) {
            one.get();
        }
    }
}
