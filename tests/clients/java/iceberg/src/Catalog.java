import java.net.InetSocketAddress;
import java.util.Map;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.ee10.servlet.ServletHolder;
import org.eclipse.jetty.server.Server;

/** Apache Iceberg's own REST catalog: `Catalog S3_ENDPOINT DATABASE_FILE`. Prints its URI, and ends with its input. */
public class Catalog {
    public static void main(String[] args) throws Exception {
        JdbcCatalog catalog = new JdbcCatalog();
        catalog.initialize("outside", Map.of(
            "uri", "jdbc:sqlite:" + args[1],
            "clients", "1",
            "warehouse", "s3://cold/outside",
            "io-impl", "org.apache.iceberg.aws.s3.S3FileIO",
            "client.region", "us-east-1",
            "s3.endpoint", args[0],
            "s3.path-style-access", "true",
            "s3.access-key-id", "test",
            "s3.secret-access-key", "test"));
        ServletContextHandler handler = new ServletContextHandler();
        handler.addServlet(new ServletHolder(new RESTCatalogServlet(new RESTCatalogAdapter(catalog))), "/*");
        Server server = new Server(new InetSocketAddress("127.0.0.1", 0));
        server.setHandler(handler);
        server.start();
        System.out.println("{\"uri\": \"http://127.0.0.1:" + server.getURI().getPort() + "\"}");
        System.in.readAllBytes();
        server.stop();
    }
}
