import io.awspring.cloud.sqs.annotation.SqsListener;
import io.awspring.cloud.sqs.listener.SqsHeaders;
import io.awspring.cloud.sqs.listener.Visibility;
import io.awspring.cloud.sqs.operations.SqsTemplate;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.messaging.handler.annotation.Header;

/**
 * A Spring Boot application that sends three jobs and takes them with {@code @SqsListener}. The
 * arguments are Spring's properties. Prints each finished job with its header and its deliveries.
 */
@EnableAutoConfiguration
public class Listener {
    private static final String DELIVERIES = SqsHeaders.MessageSystemAttributes.SQS_APPROXIMATE_RECEIVE_COUNT;
    private static final BlockingQueue<String> FINISHED = new LinkedBlockingQueue<>();

    @SqsListener(value = "jobs", pollTimeoutSeconds = "1")
    void work(String job, @Header("amount") int amount, @Header(DELIVERIES) int deliveries, Visibility visibility) {
        if (job.equals("fails once") && deliveries == 1) {
            visibility.changeTo(0);
            throw new IllegalStateException("the first attempt fails");
        }
        FINISHED.add(job + "," + amount + "," + deliveries);
    }

    public static void main(String[] args) throws InterruptedException {
        try (var context = SpringApplication.run(Listener.class, args)) {
            SqsTemplate template = context.getBean(SqsTemplate.class);
            template.send(to -> to.queue("jobs").payload("plain").header("amount", 1));
            template.send(to -> to.queue("jobs").payload("fails once").header("amount", 2));
            template.send(to -> to.queue("jobs").payload("delayed").header("amount", 3).delaySeconds(1));
            for (int job = 0; job < 3; job++) {
                System.out.println("finished " + FINISHED.poll(60, TimeUnit.SECONDS));
            }
        }
    }
}
