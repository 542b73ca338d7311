import static java.nio.file.StandardOpenOption.APPEND;
import static java.nio.file.StandardOpenOption.CREATE;
import static java.nio.file.StandardOpenOption.SYNC;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;

/** An HTTP server that answers with the number of its starts. It counts them in /tmp, which is in the writable layer and in no volume. */
public class Starts {
    public static void main(String[] arguments) throws IOException {
        // One attempt only, so the server exits if it is started before its database.
        String database = System.getenv("DATABASE_HOST");
        if (database != null) {
            new Socket(database, 5432).close();
        }

        Path file = Path.of("/tmp/starts");
        Files.write(file, new byte[] {'.'}, CREATE, APPEND, SYNC);
        try (FileChannel folder = FileChannel.open(file.getParent())) {
            folder.force(true);
        }
        String starts = "start " + Files.size(file) + "\n";

        HttpServer server = HttpServer.create(new InetSocketAddress(8080), 0);
        server.createContext("/", exchange -> {
            byte[] body = starts.getBytes();
            exchange.sendResponseHeaders(200, body.length);
            exchange.getResponseBody().write(body);
            exchange.close();
        });
        server.start();
        System.out.print(starts);
    }
}
