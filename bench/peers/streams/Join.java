import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.state.RocksDBConfigSetter;
import org.rocksdb.BlockBasedTableConfig;
import org.rocksdb.Cache;
import org.rocksdb.LRUCache;
import org.rocksdb.Options;
import org.rocksdb.WriteBufferManager;

/**
 * The view of state.py in Kafka Streams: a foreign-key join of two tables, exactly once. It runs until it is killed.
 *
 *   Join BOOTSTRAP STATE_DIR INSTANCE ROCKSDB_BYTES STANDBYS
 *
 * A restart does not wait for the old session, which has the shortest timeout that Kafka allows. Everything not named here is the default.
 */
public final class Join {
    public record Order(long id, long customer_id, long amount, String status) {}

    public record Customer(long id, String name, long level) {}

    public record Row(long id, long customer_id, long amount, String status, String name, long level) {}

    static final ObjectMapper MAPPER = new ObjectMapper();
    static Cache cache;
    static WriteBufferManager buffers;

    /** Gives all stores one limit, as Kafka's guide to memory management does. */
    public static final class Memory implements RocksDBConfigSetter {
        public void setConfig(String store, Options options, Map<String, Object> configs) {
            var table = (BlockBasedTableConfig) options.tableFormatConfig();
            table.setBlockCache(cache).setCacheIndexAndFilterBlocks(true).setCacheIndexAndFilterBlocksWithHighPriority(true);
            options.setWriteBufferManager(buffers).setTableFormatConfig(table);
        }

        public void close(String store, Options options) {}
    }

    static <T> T parse(byte[] json, Class<T> type) {
        try {
            return MAPPER.readValue(json, type);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    static String customerKey(byte[] order) {
        return Tables.key(parse(order, Order.class).customer_id);
    }

    static byte[] joined(byte[] left, byte[] right) {
        Order order = parse(left, Order.class);
        Customer customer = parse(right, Customer.class);
        try {
            return MAPPER.writeValueAsBytes(new Row(order.id, order.customer_id, order.amount, order.status, customer.name, customer.level));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    public static void main(String[] args) {
        org.rocksdb.RocksDB.loadLibrary();
        long bytes = Long.parseLong(args[3]);
        cache = new LRUCache(bytes, -1, false, 0.5);
        buffers = new WriteBufferManager(bytes / 2, cache);
        Properties config = new Properties();
        config.putAll(Map.of("application.id", "join", "bootstrap.servers", args[0], "state.dir", args[1], "group.instance.id", args[2],
            "num.standby.replicas", args[4], "processing.guarantee", "exactly_once_v2", "session.timeout.ms", 6000, "heartbeat.interval.ms", 1000,
            "rocksdb.config.setter", Memory.class));
        config.put("default.key.serde", Serdes.StringSerde.class);
        config.put("default.value.serde", Serdes.ByteArraySerde.class);
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, byte[]>table("orders")
            .join(builder.<String, byte[]>table("customers"), Join::customerKey, Join::joined)
            .toStream()
            .to("joined");
        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        streams.setStateListener((state, old) -> {
            if (state == KafkaStreams.State.ERROR) Runtime.getRuntime().halt(1);
        });
        streams.start();
    }
}
