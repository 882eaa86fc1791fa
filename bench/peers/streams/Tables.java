import static java.nio.charset.StandardCharsets.UTF_8;

import java.math.BigInteger;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.zip.CRC32;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The client of state.py: writes the topics orders and customers, and follows the committed rows of the topic joined.
 *
 *   Tables BOOTSTRAP ROWS
 *
 * It answers each line of standard input with one line. state.py has the same formulas for DuckDB.
 *
 *   create TOPIC...     creates compacted topics with one partition
 *   load                writes all rows
 *   update COUNT        writes the next updates
 *   steady RATE         writes this many updates a second in the background; with 0, stops and prints the number of all updates
 *   mark                changes the order and the customer with the id -1, and waits until their row has both changes
 *   digest              prints the number of rows and their checksum
 *   compacted TOPIC     estimates the bytes of the keys and values that compaction keeps
 */
public final class Tables {
    /** A prime. Multiplications modulo it make random keys without duplicates. */
    static final long PRIME = 4294967291L, IDS = 2654435761L, CUSTOMERS = 2246822519L, UPDATES = 3266489917L;
    static final long NUMBERS = BigInteger.valueOf(IDS).modInverse(BigInteger.valueOf(PRIME)).longValue();
    static final int SAMPLE = 64;

    static String bootstrap;
    static long updates, marks;
    /** Checksum of each order's row, or 0 without a row. */
    static int[] rows;
    static KafkaProducer<String, String> producer;
    static KafkaConsumer<byte[], byte[]> results;
    static Thread background;
    static volatile long rate;

    static String key(long id) {
        return "{\"id\":" + id + "}";
    }

    static void send(String topic, long id, String fields) {
        producer.send(new ProducerRecord<>(topic, key(id), fields == null ? null : "{\"id\":" + id + fields), (written, error) -> {
            if (error == null) return;
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
    }

    static void order(long id, long customer, long amount) {
        send("orders", id, ",\"customer_id\":" + customer + ",\"amount\":" + amount + ",\"status\":\"shipped\"}");
    }

    static void customer(long id, long level) {
        send("customers", id, ",\"name\":\"customer number " + id + "\",\"level\":" + level + "}");
    }

    /** Writes a row. Its version is 0, or the number of the update plus 1. */
    static void write(boolean isOrder, long row, long version) {
        long id = row * IDS % PRIME;
        if (version > 0 && version / 2 % 10 == 0) send(isOrder ? "orders" : "customers", id, null);
        else if (isOrder) order(id, (row + version) * CUSTOMERS % PRIME % rows.length * IDS % PRIME, (row + version) % 100000);
        else customer(id, version);
    }

    static void update() {
        updates++;
        write(updates % 2 == 0, updates * UPDATES % PRIME % rows.length, updates);
    }

    static void steady(long perSecond) throws InterruptedException {
        rate = perSecond;
        if (perSecond == 0) {
            background.join();
            return;
        }
        background = new Thread(() -> {
            long began = System.nanoTime(), first = updates;
            while (rate > 0) {
                while (updates - first < (System.nanoTime() - began) / 1e9 * rate) update();
                java.util.concurrent.locks.LockSupport.parkNanos(5_000_000);
            }
        });
        background.start();
    }

    /** Returns the number after the first occurrence of a field's name. Parsing whole rows would take CPU time from the engines. */
    static long field(String json, String name) {
        int start = json.indexOf(name) + name.length(), end = start + 1;
        while (Character.isDigit(json.charAt(end))) end++;
        return Long.parseLong(json, start, end, 10);
    }

    static void mark() {
        marks++;
        customer(-1, marks);
        order(-1, -1, marks);
        for (boolean isSeen = false; !isSeen;) {
            for (var record : results.poll(Duration.ofSeconds(1))) {
                long id = field(new String(record.key(), UTF_8), "\"id\":"), checksum = 0;
                if (record.value() != null) {
                    String row = new String(record.value(), UTF_8);
                    long amount = field(row, "\"amount\":"), level = field(row, "\"level\":");
                    isSeen |= id < 0 && amount == marks && level == marks;
                    checksum = 1 + (id + 3 * field(row, "customer number ") + 5 * amount + 7 * level) % 1000003;
                }
                if (id >= 0) rows[(int) Long.remainderUnsigned(id * NUMBERS, PRIME)] = (int) checksum;
            }
        }
    }

    static KafkaConsumer<byte[], byte[]> consumer(String topic) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "isolation.level", "read_committed", "auto.offset.reset", "earliest",
            "allow.auto.create.topics", false, "max.poll.records", 100_000);
        var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.assign(List.of(new TopicPartition(topic, 0)));
        return consumer;
    }

    static long compacted(String topic) {
        var partition = new TopicPartition(topic, 0);
        Map<String, Integer> sizes = new HashMap<>();
        try (var consumer = consumer(topic)) {
            long end = consumer.endOffsets(List.of(partition)).get(partition);
            while (consumer.position(partition) < end) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    CRC32 hash = new CRC32();
                    hash.update(record.key());
                    if (hash.getValue() % SAMPLE != 0) continue;
                    sizes.put(Arrays.toString(record.key()), record.value() == null ? 0 : record.key().length + record.value().length);
                }
            }
        }
        return SAMPLE * sizes.values().stream().mapToLong(size -> size).sum();
    }

    static Object run(String[] words) throws Exception {
        switch (words[0]) {
            case "create" -> {
                try (Admin admin = Admin.create(Map.<String, Object>of("bootstrap.servers", bootstrap))) {
                    var topics = Arrays.stream(words).skip(1).map(name -> new NewTopic(name, java.util.Optional.of(1), java.util.Optional.empty()));
                    admin.createTopics(topics.map(topic -> topic.configs(Map.of("cleanup.policy", "compact"))).toList()).all().get();
                }
            }
            case "load" -> {
                for (long row = 0; row < 2L * rows.length; row++) write(row % 2 == 1, row / 2, 0);
            }
            case "update" -> {
                for (long left = Long.parseLong(words[1]); left > 0; left--) update();
            }
            case "steady" -> steady(Long.parseLong(words[1]));
            case "mark" -> mark();
            case "digest" -> {
                return Arrays.stream(rows).filter(row -> row != 0).count() + " " + Arrays.stream(rows).asLongStream().sum();
            }
            case "compacted" -> {
                return compacted(words[1]);
            }
            default -> throw new IllegalArgumentException("no command named " + words[0]);
        }
        if (rate == 0) producer.flush();
        return updates;
    }

    public static void main(String[] args) throws Exception {
        bootstrap = args[0];
        rows = new int[Integer.parseInt(args[1])];
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "batch.size", 1 << 18, "linger.ms", 20);
        producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        results = consumer("joined");
        for (Scanner input = new Scanner(System.in); input.hasNextLine();) System.out.println(run(input.nextLine().split(" ")));
        System.exit(0);
    }
}
