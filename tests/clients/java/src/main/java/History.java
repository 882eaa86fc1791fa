import com.fasterxml.jackson.databind.ObjectMapper;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Workload of the fault tests for Kafka's Java clients, see README.md of the clients. */
public record History(String bootstrap, String topic, Duration pause) implements ConsumerRebalanceListener {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static volatile boolean ended;

    public static void main(String[] args) throws Exception {
        // The clients warn about every retry.
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "error");
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> write(Map.of("error", thread.getName() + ": " + error + ", " + error.getCause())));
        History history = new History(args[0], args[1], Duration.ofMillis(Long.parseLong(args[2])));
        for (String mode : List.of("plain", "idempotent", "transactional")) {
            new Thread(() -> history.produce(mode), mode).start();
        }
        new Thread(history::consume, "consumer").start();
        System.in.readAllBytes();
        ended = true;
        Thread.sleep(300_000);
        System.exit(0);
    }

    private static void write(Map<String, Object> fields) {
        System.out.println(JSON.valueToTree(fields).toString());
    }

    private void produce(String mode) {
        boolean isTransactional = mode.equals("transactional");
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", bootstrap, "enable.idempotence", !mode.equals("plain")));
        if (isTransactional) {
            settings.put("transactional.id", topic);
        }
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        if (isTransactional) {
            producer.initTransactions();
        }
        int number = 0;
        for (; !ended; number++) {
            if (isTransactional) {
                transact(producer, mode + " " + number, number % 3 != 2);
            } else {
                send(producer, mode + " " + number);
            }
            LockSupport.parkNanos(pause.toNanos());
        }
        producer.flush();
        write(Map.of("done", mode, "rounds", number));
    }

    private void transact(KafkaProducer<String, String> producer, String value, boolean commits) {
        producer.beginTransaction();
        send(producer, value);
        if (commits) {
            producer.commitTransaction();
            write(Map.of("committed", value));
        } else {
            producer.flush();
            producer.abortTransaction();
        }
    }

    private void send(KafkaProducer<String, String> producer, String value) {
        for (int partition = 0; partition < 3; partition++) {
            producer.send(new ProducerRecord<>(topic, partition, null, value), (place, error) -> write(error == null
                ? Map.of("acked", value, "partition", place.partition(), "offset", place.offset())
                : Map.of("error", value + ": " + error)));
        }
    }

    private void consume() {
        Map<String, Object> settings =
            Map.of("bootstrap.servers", bootstrap, "group.id", topic, "auto.offset.reset", "earliest", "isolation.level", "read_committed");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic), this);
        while (true) {
            for (var one : consumer.poll(Duration.ofSeconds(1))) {
                write(Map.of("read", one.value(), "partition", one.partition(), "offset", one.offset()));
            }
        }
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        write(Map.of("assigned", true));
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}
}
