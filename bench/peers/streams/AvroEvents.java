import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.List;
import org.apache.avro.Schema;
import org.apache.avro.SchemaBuilder;
import org.apache.avro.generic.GenericData;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.EncoderFactory;

/**
 * The small events and the filter in Avro, as generic records in Confluent's wire format. No registry is asked: events have the schema
 * id 1, and results the id 2. As a program, it prints both schemas.
 */
public final class AvroEvents {
    static final int PREFIX_BYTES = 5;
    static final Schema EVENT = SchemaBuilder.record("Event").fields().requiredLong("id").requiredString("user").requiredString("kind")
        .requiredString("region").requiredDouble("amount").requiredLong("ts").requiredBoolean("ok").endRecord();
    static final Schema PASSED = SchemaBuilder.record("Passed").fields().requiredLong("id").requiredString("user").requiredString("kind")
        .requiredDouble("amount").requiredDouble("fee").endRecord();
    static final GenericDatumReader<GenericRecord> READER = new GenericDatumReader<>(EVENT);
    static final List<GenericDatumWriter<GenericRecord>> WRITERS = List.of(new GenericDatumWriter<>(EVENT), new GenericDatumWriter<>(PASSED));

    static byte[] encode(int id, Object... fields) throws IOException {
        var record = new GenericData.Record(id == 1 ? EVENT : PASSED);
        for (int i = 0; i < fields.length; i++) record.put(i, fields[i]);
        var out = new ByteArrayOutputStream(64);
        out.write(new byte[] {0, 0, 0, 0, (byte) id});
        WRITERS.get(id - 1).write(record, EncoderFactory.get().directBinaryEncoder(out, null));
        return out.toByteArray();
    }

    static byte[] event(Events events, long i) throws IOException {
        return encode(1, i, events.user(i), Events.KINDS[events.below(i, 1, 8)], Events.REGIONS[events.below(i, 4, 6)],
            events.below(i, 2, 100_000) / 100.0, events.ts(i), (events.draw(i, 3) & 1) == 1);
    }

    static byte[] filter(byte[] value) {
        try {
            var in = READER.read(null, DecoderFactory.get().binaryDecoder(value, PREFIX_BYTES, value.length - PREFIX_BYTES, null));
            double amount = (Double) in.get("amount");
            return amount < 500 ? null : encode(2, in.get("id"), in.get("user"), in.get("kind"), amount, Transform.fee(amount));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    public static void main(String[] args) {
        System.out.println(EVENT + "\n" + PASSED);
    }
}
