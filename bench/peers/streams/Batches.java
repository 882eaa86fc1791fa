import java.util.ArrayList;
import java.util.Arrays;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Writes batches of 100 small events, one at a time, to each topic in turn. For the second of two passes it prints a line per topic:
 * the broker's CPU microseconds per record, and the 99th percentile of a batch's latency in milliseconds.
 *
 *   Batches BOOTSTRAP BROKER_PID BATCHES TOPIC...
 */
public final class Batches {
    static final int RECORDS = 100;

    public static void main(String[] args) throws Exception {
        Events events = new Events("SMALL", 1);
        long pid = Long.parseLong(args[1]);
        long[] nanos = new long[Integer.parseInt(args[2])];
        var config = Events.properties("bootstrap.servers", args[0], "linger.ms", "1000", "batch.size", "65536");
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (int pass = 0; pass < 2; pass++) {
                for (String topic : Arrays.copyOfRange(args, 3, args.length)) {
                    double before = Transform.cpuSecondsOf(pid);
                    for (int batch = 0; batch < nanos.length; batch++) {
                        var sent = new ArrayList<Future<?>>();
                        for (int i = 0; i < RECORDS; i++) sent.add(producer.send(new ProducerRecord<>(topic, events.json(batch * RECORDS + i))));
                        long start = System.nanoTime();
                        producer.flush();
                        nanos[batch] = System.nanoTime() - start;
                        for (var record : sent) record.get();
                    }
                    double us = (Transform.cpuSecondsOf(pid) - before) * 1e6 / RECORDS / nanos.length;
                    Arrays.sort(nanos);
                    if (pass == 1) System.out.println(us + " " + nanos[nanos.length * 99 / 100] / 1e6);
                }
            }
        }
    }
}
