import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import software.amazon.event.ruler.Machine;

/**
 * Matches event patterns by Event Ruler. Each line of standard input is a JSON list of texts: a pattern, and the events to match with it.
 * Each line of standard output has a 1 or a 0 for each event, or "refused: " and the reason.
 */
public final class EventRuler {
    static String match(String[] texts) throws Exception {
        // The newer finder misses a value beside an array that has the same path ("a.b" beside "a": [{"b": ...}]); the older one finds it.
        Machine machine = Machine.builder().withOverridesForDuplicateRules(false).withStructuredMatching(false).build();
        try {
            machine.addRule("rule", texts[0]);
        } catch (IOException | RuntimeException error) {
            return "refused: " + String.valueOf(error.getMessage()).lines().findFirst().orElse("");
        }
        StringBuilder matches = new StringBuilder();
        for (int at = 1; at < texts.length; at++) matches.append(machine.rulesForJSONEvent(texts[at]).isEmpty() ? '0' : '1');
        return matches.toString();
    }

    public static void main(String[] args) throws Exception {
        ObjectMapper mapper = new ObjectMapper();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        PrintStream out = new PrintStream(System.out, false, StandardCharsets.UTF_8);
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            out.println(match(mapper.readValue(line, String[].class)));
        }
        out.flush();
    }
}
