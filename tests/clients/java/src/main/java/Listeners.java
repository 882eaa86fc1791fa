import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.NetworkException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Connects Kafka's own clients to listeners with TLS and SASL, see ../../../../README.md. */
public final class Listeners {
    static final ObjectMapper JSON = new ObjectMapper();
    static final int COUNT = 10;
    static final long PATIENCE_NS = 120_000_000_000L;

    static Properties config(JsonNode listener) {
        boolean ssl = listener.has("ca"), sasl = listener.has("mechanism");
        Properties made = new Properties();
        made.put("bootstrap.servers", listener.get("bootstrap").asText());
        made.put("security.protocol", (sasl ? "SASL_" : "") + (ssl ? "SSL" : "PLAINTEXT"));
        if (ssl) {
            made.put("ssl.truststore.type", "PEM");
            made.put("ssl.truststore.location", listener.get("ca").asText());
        }
        if (listener.has("certificate")) {
            made.put("ssl.keystore.type", "PEM");
            made.put("ssl.keystore.location", listener.get("certificate").asText());
        }
        if (sasl) {
            String mechanism = listener.get("mechanism").asText();
            String module = mechanism.equals("PLAIN") ? "plain.PlainLoginModule" : "scram.ScramLoginModule";
            made.put("sasl.mechanism", mechanism);
            made.put("sasl.jaas.config", "org.apache.kafka.common.security." + module + " required username=\""
                + listener.get("user").asText() + "\" password=\"" + listener.get("password").asText() + "\";");
        }
        return made;
    }

    static ArrayNode roundTrip(JsonNode listener) throws Exception {
        ArrayNode values = JSON.createArrayNode();
        String topic = listener.get("topic").asText();
        Properties config = config(listener);
        config.put("max.block.ms", "120000");
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; number < COUNT; number++) producer.send(new ProducerRecord<>(topic, 0, null, "java " + number)).get();
        } catch (Exception refused) {
            if (!listener.has("refused")) throw refused;
            Throwable cause = refused.getCause() == null ? refused : refused.getCause();
            return values.add(cause.getClass().getSimpleName() + ": " + cause.getMessage());
        }
        if (listener.has("reauthentications")) linger(listener, topic);
        TopicPartition partition = new TopicPartition(topic, 0);
        try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(config(listener), new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(partition));
            consumer.seekToBeginning(List.of(partition));
            long end = System.nanoTime() + PATIENCE_NS;
            while (values.size() < COUNT && System.nanoTime() < end) {
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(200))) {
                    if (record.value().startsWith("java ")) values.add(record.value());
                }
            }
        }
        return values;
    }

    /** Produces without retries until one producer has re-authenticated often enough and has had no error. */
    static void linger(JsonNode listener, String topic) throws Exception {
        Properties config = config(listener);
        config.put("retries", "0");
        long end = System.nanoTime() + PATIENCE_NS;
        while (System.nanoTime() < end) {
            try (KafkaProducer<String, String> producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
                while (System.nanoTime() < end) {
                    producer.send(new ProducerRecord<>(topic, 0, null, "lingers")).get();
                    if (reauthentications(producer) >= listener.get("reauthentications").asInt()) return;
                    Thread.sleep(20);
                }
            } catch (ExecutionException failed) {
                // On a busy machine a request can arrive after its session has ended, which closes the connection.
                if (!(failed.getCause() instanceof NetworkException)) throw failed;
            }
        }
        throw new IllegalStateException("no producer re-authenticated without losing its connection");
    }

    static double reauthentications(KafkaProducer<String, String> producer) {
        return producer.metrics().values().stream()
            .filter(metric -> metric.metricName().name().equals("successful-reauthentication-total"))
            .mapToDouble(metric -> (Double) metric.metricValue()).sum();
    }

    public static void main(String[] args) throws Exception {
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = lines.readLine()) != null; ) {
            JsonNode listener = JSON.readTree(line);
            ObjectNode result = JSON.createObjectNode().put("listener", listener.get("name").asText());
            result.set("values", roundTrip(listener));
            System.out.println(result);
            System.out.flush();
        }
    }
}
