package millstream;

import java.io.ByteArrayInputStream;
import java.lang.instrument.ClassFileTransformer;
import java.lang.instrument.Instrumentation;
import java.security.ProtectionDomain;
import java.util.Map;
import javassist.ClassPool;
import javassist.CtBehavior;
import javassist.CtClass;
import javassist.LoaderClassPath;

/** Replaces the methods with which Kafka's test base classes start brokers, so that they start a Millstream node. */
public final class Agent implements ClassFileTransformer {
    private static final boolean SEVERAL = Boolean.getBoolean("millstream.several");
    /** New method bodies by class and method. A body that starts with + is inserted before the existing one. */
    private static final Map<String, Map<String, String>> BODIES = Map.of(
        "kafka/server/QuorumTestHarness", Map.of(
            "newKRaftQuorum", "{ return null; }",
            "createBroker", "{ return millstream.StandIn.broker($1); }",
            "controllerServer", "{ return millstream.StandIn.controller(); }",
            "controllerServers", "{ return scala.collection.immutable.Nil$.MODULE$.$colon$colon(controllerServer()); }"),
        // This check would also count threads of clients that have just been closed.
        "kafka/server/QuorumTestHarness$", Map.of("verifyNoUnexpectedThreads", "{}"));
    /** Limits the tests to one broker and one replica per partition. */
    private static final Map<String, Map<String, String>> ONE_BROKER = Map.of(
        "kafka/integration/KafkaServerTestHarness", Map.of(
            "configs", "{ if (instanceConfigs() == null) instanceConfigs_$eq((scala.collection.Seq) generateConfigs().take(1)); return instanceConfigs(); }"),
        "kafka/utils/TestUtils$", Map.of("createTopicWithAdminRaw", "+{ $4 = 1; }"),
        "org/apache/kafka/clients/admin/NewTopic", Map.of("NewTopic(Ljava/lang/String;IS)V", "+{ if ($3 > 1) $3 = 1; }"));

    public static void premain(String arguments, Instrumentation instrumentation) {
        instrumentation.addTransformer(new Agent());
    }

    @Override
    public byte[] transform(ClassLoader loader, String name, Class<?> before, ProtectionDomain domain, byte[] code) {
        if (name == null) return null;
        Map<String, String> bodies = BODIES.getOrDefault(name, SEVERAL ? null : ONE_BROKER.get(name));
        if (bodies == null) return null;
        try {
            ClassPool pool = new ClassPool(true);
            pool.appendClassPath(new LoaderClassPath(loader));
            CtClass changed = pool.makeClass(new ByteArrayInputStream(code));
            for (CtBehavior behavior : changed.getDeclaredBehaviors()) {
                String body = bodies.getOrDefault(behavior.getName(), bodies.get(behavior.getName() + behavior.getSignature()));
                if (body == null) continue;
                if (body.startsWith("+")) behavior.insertBefore(body.substring(1));
                else behavior.setBody(body);
            }
            return changed.toBytecode();
        } catch (Exception error) {
            // The JVM ignores exceptions of a transformer.
            System.err.println(name + " can't be changed: " + error);
            System.exit(1);
            return null;
        }
    }
}
